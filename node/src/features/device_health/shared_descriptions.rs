//! Sends the changes of descriptions to the other members of the pool, and takes theirs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::join_all;
use outpost_cluster::PeerInfo;
use outpost_pool::{OFFER_ROWS, Pool};
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::Notify;

use super::Supervisor;
use super::links::{Question, SUBJECT};
use crate::system::clock;

const PAGE_BYTES: usize = 100_000;

const RETRY_PAUSE: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct Sharing {
    /// For each member: the last change that it has taken over its present link.
    sent: Mutex<BTreeMap<String, Arc<AtomicU64>>>,
    last_change: AtomicU64,
    wake: Notify,
}

impl Sharing {
    /// Each link begins with all descriptions, because the peer may have lost some.
    pub(super) fn handle_link(&self, peer: &PeerInfo) {
        if peer.role.is_member() {
            self.sent.lock().insert(peer.name.clone(), Arc::default());
            self.wake.notify_one();
        }
    }

    pub(super) fn handle_round(&self, last_change: u64) {
        if self.last_change.swap(last_change, Relaxed) != last_change {
            self.wake.notify_one();
        }
    }
}

impl Supervisor {
    pub(super) async fn share_descriptions(&self) {
        let mut pool_rows = self.registry.watch(OFFER_ROWS);
        loop {
            let pool = self.registry.read(Pool::read);
            let mut members = self.sharing.sent.lock().clone();
            members.retain(|name, _| pool.contains(name) && self.peers.is_linked(name));
            let sent = members.iter().map(|(name, sent)| self.send_descriptions(name, sent));
            let has_failed = join_all(sent.collect::<Vec<_>>()).await.contains(&false);
            tokio::select! {
                () = self.sharing.wake.notified() => {}
                Ok(()) = pool_rows.changed() => {}
                () = tokio::time::sleep(RETRY_PAUSE), if has_failed => {}
            }
        }
    }

    /// `page` is in hexadecimal.
    pub(super) fn take_descriptions(&self, page: &str) -> Option<()> {
        let page = hex::decode(page).ok()?;
        let watches = self.watches();
        let mut health = self.health();
        let now_ms = clock::now().mono_ms;
        self.listener.lock().handle_changes(&mut health, &page, now_ms, &self.around(&watches));
        self.things.wake();
        Some(())
    }

    /// Returns whether the member has all changes.
    async fn send_descriptions(&self, member: &str, sent: &AtomicU64) -> bool {
        loop {
            let next = self.listener.lock().changes_after(sent.load(Relaxed), PAGE_BYTES);
            let Some((page, last)) = next else { return true };
            let question = json!(Question::Described(hex::encode(page)));
            let answers = self.peers.ask([member.to_owned()].into(), SUBJECT, &question).await;
            if answers.iter().any(|(_, answer)| answer.is_null()) {
                return false;
            }
            sent.store(last, Relaxed);
        }
    }
}
