//! One copy at its owner: joins a [`Sender`] to the store.

use std::sync::Arc;

use outpost_copy::Sender;
use outpost_store::ReadError;
use outpost_store::changes::{self, Original, Pages, Tap};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::now_ms;

/// Takes the store's changes until it is dropped.
pub(crate) struct Fill {
    pub(crate) id: u64,
    shared: Arc<Shared>,
    pages: Mutex<Pages>,
    _tap: Arc<Tap>,
}

struct Shared {
    sender: Mutex<Sender>,
    news: Notify,
    overflow: Notify,
}

impl Fill {
    pub(crate) fn begin(store: &dyn Original, id: u64, buffer_bytes_max: usize) -> Self {
        let sender = Mutex::new(Sender::new(buffer_bytes_max));
        let shared = Arc::new(Shared { sender, news: Notify::new(), overflow: Notify::new() });
        let tapped = Arc::clone(&shared);
        let tap: Arc<Tap> = Arc::new(move |last, batches| {
            let mut sender = tapped.sender.lock();
            if sender.handle_group(last.0, now_ms(), |out| changes::encode(out, batches)) {
                let waiter = if sender.has_overflowed() { &tapped.overflow } else { &tapped.news };
                waiter.notify_one();
            }
        });
        let synced = store.set_tap(Arc::downgrade(&tap));
        shared.sender.lock().handle_start(synced.0);
        Self { id, shared, pages: Mutex::default(), _tap: tap }
    }

    pub(crate) fn sender(&self) -> MutexGuard<'_, Sender> {
        self.shared.sender.lock()
    }

    /// Reads the next page, if the sender wants one. Blocks. After an error, the fill is useless.
    pub(crate) fn read_page(&self, store: &dyn Original, bytes: usize) -> Result<(), ReadError> {
        let mut pages = self.pages.lock();
        let Some(mut page) = self.sender().begin_page() else { return Ok(()) };
        pages.read(store, bytes, &mut page)?;
        let last_accepted = pages.have_ended().then(|| store.flush().0);
        self.sender().end_page(page, last_accepted, now_ms());
        self.wake();
        Ok(())
    }

    pub(crate) fn wake(&self) {
        self.shared.news.notify_one();
    }

    /// Returns when the sender may have a new frame, timer or room.
    pub(crate) async fn news(&self) {
        self.shared.news.notified().await;
    }

    pub(crate) async fn overflow(&self) {
        while !self.sender().has_overflowed() {
            self.shared.overflow.notified().await;
        }
    }
}
