//! The replicated, durable map for credentials and settings. All rows are in memory, so reads never wait for the disk.
//!
//! ```text
//!  write ──────┬─▶ store (`registry/` in `Space::Meta`)
//!  peer's rows ┴─▶ table ─▶ watchers, other peers
//! ```
//! A row enters the table once the store has accepted it. Writers and peers get their answer after the sync.

mod link;
mod stored;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use outpost_model::{Meter, NodeId, Observe};
use outpost_registry::{LagOf, Peers, Row, RowError, Table, Update, WriteKind};
use outpost_store::{Lsn, ReadError, Store, StoreEvent, SubmitError};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tracing::warn;

use crate::system::{allocator, clock};

pub use link::site;
pub use outpost_registry::{Down, KEY_BYTES_MAX, Keys, Side, Site, Up, VALUE_BYTES_MAX};
pub use stored::salvage;

/// Bytes of registry rows above which a node refuses writes that remove nothing (`outpost_registry_refused_total`).
/// Lower: a large fleet does not fit; higher: a runaway script can fill the memory of every node.
pub const REGISTRY_BYTES_MAX: usize = 512 << 20;

/// Wait for the disk in a write to the registry. Shorter: writes fail on a slow card; longer: a caller waits that long
/// for the error of a full disk.
pub const REGISTRY_WAIT_MAX: Duration = Duration::from_secs(8);

/// A key with its new value. `None` removes the key.
pub type Change = (String, Option<Bytes>);

/// Takes a leaf, and something that the leaf has sent outside its share.
pub type OutsideShare = Arc<dyn Fn(NodeId, &str) + Send + Sync>;

/// Takes the key and value of a member's row, and returns the value of an update to it. Must be short, and must not call the registry.
pub type Amend = Box<dyn Fn(&str, &[u8]) -> Option<Vec<u8>> + Send + Sync>;

type Follower = Box<dyn Fn(&str) + Send + Sync>;

/// Whose changes a follower gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writers {
    Peers,
    All,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RegistryError {
    #[error("{0}; nothing was changed")]
    Row(#[from] RowError),
    #[error(
        "the registry is full at {REGISTRY_BYTES_MAX} bytes (REGISTRY_BYTES_MAX); nothing was changed"
    )]
    Full,
    #[error(transparent)]
    Store(#[from] SubmitError),
    #[error(
        "the disk did not confirm the change; it may be in force, and may be lost at a restart. Check the disk and repeat the change"
    )]
    NotDurable,
    #[error("the entry exists; nothing was changed")]
    Exists,
}

/// A change at a leaf to something that its hub has sent. The field names that thing.
#[derive(Debug, thiserror::Error)]
#[error("{0} comes from the hub of this site; change it there. Nothing was changed")]
pub struct OfHub(pub String);

/// The registry of a node. Clones share it.
#[derive(Clone)]
pub struct Registry(Arc<Inner>);

struct Inner {
    /// Weak, so that no clone keeps the store of a stopped node open.
    store: Option<Weak<dyn Store>>,
    synced: watch::Sender<Lsn>,
    /// Locked before `table`, and for the whole of each change.
    writer: Mutex<Writer>,
    table: RwLock<Table>,
    watchers: Mutex<BTreeMap<&'static str, watch::Sender<u64>>>,
    followers: Mutex<Vec<(&'static str, Writers, Follower)>>,
    outside: OnceLock<OutsideShare>,
    amend: OnceLock<Amend>,
    refused: AtomicU64,
    frames_sent: AtomicU64,
}

#[derive(Default)]
struct Writer {
    peers: Peers,
    inboxes: BTreeMap<NodeId, link::Inbox>,
    /// The whole table is durable once this batch is.
    submitted: Lsn,
}

impl Registry {
    /// Loads the rows of a store. Blocks.
    pub fn open<S: Store>(store: &Arc<S>) -> Result<Self, ReadError> {
        let weak: Weak<S> = Arc::downgrade(store);
        let registry = Self::with(Some(weak), stored::load_table(&**store)?);
        allocator::give_back();
        let synced = registry.0.synced.clone();
        store.listen(Arc::new(move |event| {
            if let StoreEvent::Synced(lsn) = event {
                synced.send_replace(lsn);
            }
        }));
        Ok(registry)
    }

    /// An empty registry without a store, for tests and for checks of a configuration.
    pub fn in_memory() -> Self {
        Self::with(None, Table::new(Vec::new()))
    }

    /// Sets whether this node is a leaf, before the first link and before the shadows start. The first link of a former
    /// member then drops all rows that the hub does not send. Blocks.
    pub fn set_leaf(&self, store: &dyn Store, own: Option<&Site>) -> Result<(), String> {
        let mut writer = self.0.writer.lock();
        let change = self.read(|table| stored::change_role(store, table, own.is_some()));
        if let Some((update, batch)) = change.map_err(|why| why.to_string())? {
            writer.submitted = store.submit(batch).map_err(|why| why.to_string())?;
            self.apply(update, false);
        }
        Ok(())
    }

    /// Lists rows that a hub sends to its leaves. Call this before the first link.
    pub fn send_down(&self, down: Down) {
        self.0.writer.lock().peers.send_down(down);
    }

    /// See [`Peers::keep_while_hub_lags`].
    pub fn keep_while_hub_lags(&self, this_node: NodeId, lag_of: LagOf) {
        self.0.writer.lock().peers.keep_while_hub_lags(this_node, lag_of);
    }

    /// Lists rows that a leaf sends to its hub. Call this before the first link, on every node.
    pub fn take_up(&self, up: Up) {
        self.0.writer.lock().peers.take_up(up);
    }

    /// Sets the receiver of what leaves send outside their share.
    pub fn on_outside(&self, note: OutsideShare) {
        self.0.outside.get_or_init(|| note);
    }

    /// Sets the updates that are stored in place of arriving rows, so that no crash comes between the two.
    pub fn amend_with(&self, amend: Amend) {
        self.0.amend.get_or_init(|| amend);
    }

    pub fn get(&self, key: &str) -> Option<Bytes> {
        self.read(|table| table.get(key).map(Bytes::copy_from_slice))
    }

    /// Up to `limit` rows with this prefix, in key order. `after` and the returned keys include the prefix.
    pub fn scan(&self, prefix: &str, after: Option<&str>, limit: usize) -> Vec<(String, Bytes)> {
        self.read(|table| {
            let rows = table.scan(prefix, after).take(limit);
            rows.map(|(key, value)| (key.to_owned(), Bytes::copy_from_slice(value))).collect()
        })
    }

    /// Reads without copies. `read` must be short and must not call the registry.
    pub fn read<T>(&self, read: impl FnOnce(&Table) -> T) -> T {
        read(&self.0.table.read())
    }

    /// Whether this node is a leaf, and has the value of this key from its hub.
    pub fn is_of_hub(&self, key: &str) -> bool {
        self.read(|table| table.is_copy(key) && table.get(key).is_some())
    }

    /// Refuses changes to the values of a hub, which would go on showing them. Each route that writes rows of a [`Down`] asks
    /// this first.
    pub fn check_own(&self, changes: &[Change], what: impl Display) -> Result<(), OfHub> {
        if changes.iter().any(|(key, _)| self.is_of_hub(key)) {
            return Err(OfHub(what.to_string()));
        }
        Ok(())
    }

    /// Applies the changes atomically on this node, and returns when they are durable. Peers merge each key by itself.
    /// The update of a key loses to its concurrent removal or replacement.
    pub async fn write(&self, changes: Vec<Change>) -> Result<(), RegistryError> {
        self.write_as(WriteKind::Update, changes).await
    }

    /// Like [`Registry::write`], for values with a new secret. They win over concurrent updates of the old value.
    pub async fn replace(&self, changes: Vec<Change>) -> Result<(), RegistryError> {
        self.write_as(WriteKind::Replace, changes).await
    }

    /// Like [`Registry::replace`], but fails with [`RegistryError::Exists`] if the key has a value.
    pub async fn create(&self, key: String, value: Bytes) -> Result<(), RegistryError> {
        let changes = BTreeMap::from([(key.clone(), Some(value))]);
        self.write_rows(|table| match table.get(&key) {
            Some(_) => Err(RegistryError::Exists),
            None => new_rows(table, &changes, WriteKind::Replace),
        })
        .await
    }

    /// Like [`Registry::write`], for changes that were decided from the values in `seen`. Skips each key whose value has changed since.
    pub async fn write_if_unchanged(
        &self,
        changes: Vec<Change>,
        seen: &BTreeMap<String, Bytes>,
    ) -> Result<(), RegistryError> {
        self.write_rows(|table| {
            let is_unchanged = |key: &str| table.get(key) == seen.get(key).map(|value| &value[..]);
            let due = changes.iter().filter(|(key, _)| is_unchanged(key)).cloned().collect();
            new_rows(table, &due, WriteKind::Update)
        })
        .await
    }

    /// A number that grows with each local or replicated change of a key with this prefix.
    pub fn watch(&self, prefix: &'static str) -> watch::Receiver<u64> {
        self.notifier(prefix).subscribe()
    }

    /// Passes on each key with this prefix that is changed or withdrawn. `follower` must be short and must not call the registry.
    pub fn follow(&self, prefix: &'static str, writers: Writers, follower: Follower) {
        self.0.followers.lock().push((prefix, writers, follower));
    }

    pub(crate) fn notifier(&self, prefix: &'static str) -> watch::Sender<u64> {
        self.0.watchers.lock().entry(prefix).or_default().clone()
    }

    fn with(store: Option<Weak<dyn Store>>, table: Table) -> Self {
        Self(Arc::new(Inner {
            store,
            synced: watch::Sender::default(),
            writer: Mutex::default(),
            table: RwLock::new(table),
            watchers: Mutex::default(),
            followers: Mutex::default(),
            outside: OnceLock::new(),
            amend: OnceLock::new(),
            refused: AtomicU64::new(0),
            frames_sent: AtomicU64::new(0),
        }))
    }

    async fn write_as(&self, kind: WriteKind, changes: Vec<Change>) -> Result<(), RegistryError> {
        let changes: BTreeMap<_, _> = changes.into_iter().collect();
        self.write_rows(|table| new_rows(table, &changes, kind)).await
    }

    async fn write_rows(
        &self,
        rows: impl Fn(&Table) -> Result<Vec<Row>, RegistryError>,
    ) -> Result<(), RegistryError> {
        let durable = async {
            let lsn = self.commit(None, |table| rows(table).map(Update::of_rows)).await?;
            self.synced(lsn).await;
            Ok(())
        };
        let written = tokio::time::timeout(REGISTRY_WAIT_MAX, durable).await;
        written.unwrap_or(Err(RegistryError::NotDurable)).inspect_err(|why| {
            if *why != RegistryError::Exists {
                self.0.refused.fetch_add(1, Ordering::Relaxed);
                warn!("registry: {why}");
            }
        })
    }

    /// Stores and applies rows that win over those of the table. Waits while the store's backlog is full.
    async fn commit(
        &self,
        source: Option<NodeId>,
        update: impl Fn(&Table) -> Result<Update, RegistryError>,
    ) -> Result<Lsn, RegistryError> {
        let mut synced = self.0.synced.subscribe();
        loop {
            match self.try_commit(source, &update) {
                Err(RegistryError::Store(SubmitError::Busy { .. })) => _ = synced.changed().await,
                done => return done,
            }
        }
    }

    pub(crate) fn try_commit(
        &self,
        source: Option<NodeId>,
        update: &dyn Fn(&Table) -> Result<Update, RegistryError>,
    ) -> Result<Lsn, RegistryError> {
        let mut writer = self.0.writer.lock();
        let mut update = self.read(update)?;
        if update.is_empty() {
            return Ok(writer.submitted);
        }
        let is_from_member = source.is_some() && update.copies.is_empty();
        let amended = if is_from_member { self.amend(&mut update.rows) } else { Vec::new() };
        if let Some(store) = &self.0.store {
            let store =
                store.upgrade().ok_or_else(|| SubmitError::Failed("it is closed".into()))?;
            writer.submitted = store.submit(stored::batch(&update))?;
        }
        writer.peers.handle_changes(&update.rows, source);
        if !amended.is_empty() {
            writer.peers.handle_changes(&amended, None);
        }
        self.apply(update, source.is_some());
        for peer in writer.peers.take_woken() {
            writer.inboxes.get(&peer).into_iter().for_each(link::Inbox::wake);
        }
        Ok(writer.submitted)
    }

    /// Returns the rows that it has changed.
    fn amend(&self, rows: &mut [Row]) -> Vec<Row> {
        let amend = |row: &mut Row| {
            let value = self.0.amend.get()?(row.key(), row.value()?)?;
            *row = Row::after(Some(row), row.key(), Some(&value), WriteKind::Update, 0).ok()?;
            Some(row.clone())
        };
        rows.iter_mut().filter_map(amend).collect()
    }

    fn apply(&self, update: Update, is_from_peer: bool) {
        let watchers = self.0.watchers.lock();
        let is_touched = |prefix: &str| update.keys().any(|key| key.starts_with(prefix));
        let touched: Vec<_> = watchers.iter().filter(|(prefix, _)| is_touched(prefix)).collect();
        let mut table = self.0.table.write();
        // Under the table's lock, so that a follower's next read finds the new value.
        for (prefix, writers, follower) in self.0.followers.lock().iter() {
            if is_from_peer || *writers == Writers::All {
                update.keys().filter(|key| key.starts_with(prefix)).for_each(follower);
            }
        }
        table.apply(update);
        drop(table);
        touched.iter().for_each(|(_, watcher)| watcher.send_modify(|count| *count += 1));
    }

    async fn synced(&self, lsn: Lsn) {
        let mut synced = self.0.synced.subscribe();
        synced.wait_for(|synced| *synced >= lsn).await.expect("the registry holds the sender");
    }
}

impl Observe for Registry {
    fn observe(&self, meter: &mut dyn Meter) {
        let writer = self.0.writer.lock();
        meter.set("registry.rows", self.read(Table::live_rows));
        meter.set("registry.tombstones", self.read(Table::tombstones));
        meter.set("registry.bytes", self.read(Table::bytes));
        meter.set("registry.peers_behind", writer.peers.behind());
        meter.set("registry.overflows_total", writer.peers.overflows());
        meter.set("registry.outside_share_total", writer.peers.outside_rows());
        meter.set("registry.refused_total", self.0.refused.load(Ordering::Relaxed));
        meter.set("registry.frames_sent_total", self.0.frames_sent.load(Ordering::Relaxed));
    }
}

fn new_rows(
    table: &Table,
    changes: &BTreeMap<String, Option<Bytes>>,
    kind: WriteKind,
) -> Result<Vec<Row>, RegistryError> {
    if table.bytes() >= REGISTRY_BYTES_MAX && changes.values().all(Option::is_some) {
        return Err(RegistryError::Full);
    }
    let wall_ms = clock::now().wall_ms;
    let rows = changes.iter();
    rows.map(|(key, value)| Ok(Row::after(table.row(key), key, value.as_deref(), kind, wall_ms)?))
        .collect()
}
