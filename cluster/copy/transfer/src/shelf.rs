//! The copies on this member's disk. Each is a store of its own, in a folder that has the name of its fill.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use outpost_backup::COPIES_FOLDER;
use outpost_copy::wire::Offer;
use outpost_store::disk::private::create_private;
use outpost_store::{DiskStore, Options, Space, Store as _};
use parking_lot::Mutex;
use tokio::sync::{MutexGuard, OnceCell, OwnedRwLockReadGuard, RwLock, watch};
use tracing::{error, warn};

use crate::blocking;
use crate::label::Label;

/// The count of the messages in a copy ends here, so that it takes no longer than a query may.
pub const COUNTED_MESSAGES_MAX: usize = 100_000;

/// A folder gets this extension before it is deleted. Half of a store could otherwise pass for a copy.
const DISCARDED: &str = "discarded";

/// A holder syncs a copy so often, and whenever a megabyte waits.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// Frames that wait for the holder's disk. Beyond this, they wait at the owner.
const BACKLOG_BYTES: usize = 4 << 20;

/// Keeps the store of a copy open.
pub(crate) type Open = Arc<OwnedRwLockReadGuard<Option<DiskStore>, DiskStore>>;

pub struct Shelf {
    folder: PathBuf,
    all: OnceCell<Mutex<Vec<Arc<Held>>>>,
    /// One folder is made or deleted at a time. An owner whose connection has ended offers the same fill again, and that names the same folder.
    /// The thread that does the work has the guard, because that thread outlasts a task that is ended.
    changing: Arc<tokio::sync::Mutex<()>>,
}

/// One copy.
pub struct Held {
    folder: PathBuf,
    store: Arc<RwLock<Option<DiskStore>>>,
    /// As the disk has it.
    label: Mutex<Label>,
    /// One stream or fetch runs at a time.
    turn: tokio::sync::Mutex<()>,
    /// Changes when the running stream or fetch has to end.
    interrupts: watch::Sender<()>,
    /// Changes with each event of the store.
    pub(crate) events: watch::Sender<()>,
    /// The count of messages, with the frames at that time.
    counted: Mutex<Option<(u64, usize)>>,
}

/// The right to write or send a copy.
pub(crate) struct Turn<'a> {
    pub store: Open,
    pub interrupts: watch::Receiver<()>,
    _guard: MutexGuard<'a, ()>,
}

impl Shelf {
    pub fn new(data_dir: &Path) -> Self {
        Self {
            folder: data_dir.join(COPIES_FOLDER),
            all: OnceCell::new(),
            changing: Arc::default(),
        }
    }

    /// The first call opens the copies.
    pub async fn all(&self) -> Vec<Arc<Held>> {
        self.list().await.lock().clone()
    }

    pub async fn of(&self, owner: &str) -> Vec<Arc<Held>> {
        self.all().await.into_iter().filter(|held| held.owner() == owner).collect()
    }

    /// Ends the stream or fetch of a copy, and deletes the copy.
    pub async fn discard(&self, held: &Arc<Held>) {
        let changing = Arc::clone(&self.changing).lock_owned().await;
        self.list().await.lock().retain(|other| !Arc::ptr_eq(other, held));
        let Some(store) = held.take_store().await else { return };
        let folder = held.folder.clone();
        blocking(move || {
            drop(store);
            delete(&folder);
            drop(changing);
        })
        .await;
    }

    /// A node that starts on the same directory afterwards finds the copies free.
    pub async fn close(&self) {
        let _changing = self.changing.lock().await;
        let all = self.all.get().map_or_default(|all| std::mem::take(&mut *all.lock()));
        for held in all {
            let store = held.take_store().await;
            blocking(move || drop(store)).await;
        }
    }

    /// Makes an empty copy, unless an earlier offer of this fill has just made it.
    pub(crate) async fn begin(&self, owner: &str, offer: &Offer) -> Result<Arc<Held>, String> {
        let changing = Arc::clone(&self.changing).lock_owned().await;
        let list = self.list().await;
        let folder = self.folder.join(format!("{:016x}", offer.fill));
        if let Some(held) = list.lock().iter().find(|held| held.folder == folder) {
            let label = held.label();
            let is_same = (&*label.owner, label.origin) == (owner, offer.origin);
            return is_same.then(|| Arc::clone(held)).ok_or("another copy has that number".into());
        }
        let label = Label {
            owner: owner.to_owned(),
            origin: offer.origin,
            fill: offer.fill,
            generation: list.lock().iter().map(|it| it.label().generation + 1).max().unwrap_or(0),
            ..Label::default()
        };
        let held = blocking(move || {
            delete(&folder);
            create_private(&folder).map_err(|why| format!("{}: {why}", folder.display()))?;
            let store = open_store(&folder)?;
            let held = Held::new(folder, Label { store_id: store.store_id(), ..label }, store);
            Ok::<_, String>((held, changing))
        });
        let (held, _changing) = held.await?;
        list.lock().push(Arc::clone(&held));
        Ok(held)
    }

    async fn list(&self) -> &Mutex<Vec<Arc<Held>>> {
        let folder = self.folder.clone();
        self.all.get_or_init(|| blocking(move || Mutex::new(load(&folder)))).await
    }
}

impl Held {
    fn new(folder: PathBuf, label: Label, store: DiskStore) -> Arc<Self> {
        let events = watch::Sender::new(());
        let listener = events.clone();
        store.listen(Arc::new(move |_| listener.send_replace(())));
        Arc::new(Self {
            folder,
            store: Arc::new(RwLock::new(Some(store))),
            label: Mutex::new(label),
            turn: tokio::sync::Mutex::new(()),
            interrupts: watch::Sender::new(()),
            events,
            counted: Mutex::default(),
        })
    }

    pub fn owner(&self) -> String {
        self.label.lock().owner.clone()
    }

    /// The id by which peers know the owner's store.
    pub fn store(&self) -> u64 {
        self.label.lock().origin.store
    }

    pub fn is_complete(&self) -> bool {
        self.label.lock().is_complete
    }

    /// Whether the owner sends to this copy now, or fetches it.
    pub fn is_in_use(&self) -> bool {
        self.turn.try_lock().is_err()
    }

    /// The waiting messages, up to [`COUNTED_MESSAGES_MAX`]. `None`: the copy cannot be read.
    pub async fn messages(&self) -> Option<usize> {
        let frames = self.label().frames;
        if let Some((_, count)) = self.counted.lock().filter(|it| it.0 == frames) {
            return Some(count);
        }
        let store = self.open().await?;
        let keys = move || store.scan_keys(Space::Messages, &[], &[], COUNTED_MESSAGES_MAX);
        let count = blocking(keys).await.ok()?.len();
        *self.counted.lock() = Some((frames, count));
        Some(count)
    }

    pub(crate) fn label(&self) -> Label {
        self.label.lock().clone()
    }

    /// Reads the label again after a sync.
    pub(crate) async fn refresh(&self, store: &Open) -> Result<Label, String> {
        let store = Arc::clone(store);
        let stored =
            blocking(move || match store.stall().map(|it| it.cause).or(store.losses().pop()) {
                Some(why) => Err(why),
                None => Label::read(&**store),
            });
        if let Some(label) = stored.await? {
            *self.label.lock() = label;
        }
        Ok(self.label())
    }

    /// Ends the running stream or fetch, and waits for the turn. `None`: the copy was discarded.
    pub(crate) async fn take_turn(&self) -> Option<Turn<'_>> {
        self.interrupts.send_replace(());
        let interrupts = self.interrupts.subscribe();
        let turn = self.turn.lock().await;
        Some(Turn { store: self.open().await?, interrupts, _guard: turn })
    }

    async fn open(&self) -> Option<Open> {
        let guard = Arc::clone(&self.store).read_owned().await;
        OwnedRwLockReadGuard::try_map(guard, Option::as_ref).ok().map(Arc::new)
    }

    async fn take_store(&self) -> Option<DiskStore> {
        self.interrupts.send_replace(());
        self.store.write().await.take()
    }
}

fn load(folder: &Path) -> Vec<Arc<Held>> {
    let load_one = |folder: PathBuf| {
        let opened = folder.extension().is_none().then(|| load_copy(&folder));
        match opened.transpose().map(Option::flatten) {
            Ok(Some((label, store))) => return Some(Held::new(folder, label, store)),
            Ok(None) => delete(&folder),
            Err(why) => error!("cannot open the copy in {}: {why}", folder.display()),
        }
        None
    };
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter_map(|entry| load_one(entry.path())).collect()
}

/// `None`: the folder has no complete copy. The owner of a partial copy fills a new one.
fn load_copy(folder: &Path) -> Result<Option<(Label, DiskStore)>, String> {
    let store = open_store(folder)?;
    let Some(label) = Label::read(&store)?.filter(|it| it.is_complete) else { return Ok(None) };
    if label.store_id != store.store_id() {
        warn!("copy.damaged: the copy of {} has lost rows, and is deleted", label.owner);
        return Ok(None);
    }
    Ok(Some((label, store)))
}

fn open_store(folder: &Path) -> Result<DiskStore, String> {
    let options = Options {
        backlog_bytes_max: BACKLOG_BYTES,
        sync_interval: SYNC_INTERVAL,
        // The holder gives a copy up long before the disk is full.
        reserve_bytes: 0,
        quarantines_max: 0,
        ..Options::default()
    };
    DiskStore::open(folder, options).map_err(|why| why.to_string())
}

fn delete(folder: &Path) {
    let discarded = folder.with_extension(DISCARDED);
    let deleted = fs::rename(folder, &discarded).and_then(|()| fs::remove_dir_all(&discarded));
    if let Err(why) = deleted
        && why.kind() != std::io::ErrorKind::NotFound
    {
        error!("cannot delete the copy in {}: {why}", folder.display());
    }
}

#[cfg(test)]
mod tests {
    use outpost_copy::wire::Origin;

    use super::*;

    #[tokio::test]
    async fn two_offers_of_one_fill_share_a_copy_and_another_owner_cannot_take_it() {
        let folder = tempfile::tempdir().unwrap();
        let shelf = Shelf::new(folder.path());
        let offer =
            Offer { origin: Origin::default(), fill: 7, is_new: true, bytes: 0, fetched: None };
        let (first, second) = tokio::join!(shelf.begin("a", &offer), shelf.begin("a", &offer));
        assert!(Arc::ptr_eq(&first.unwrap(), &second.unwrap()));
        assert!(shelf.begin("b", &offer).await.is_err());
        assert_eq!(shelf.all().await.len(), 1);
    }
}
