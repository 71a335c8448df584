//! Commands to the shadow service, and the handle that sends them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};

use bytes::Bytes;
use outpost_model::{NodeId, Share};
use outpost_shadow::{
    Entry, Home, Policies, Reason, RequestKind, ShadowConfig, ShadowKey, ShadowStats, ShadowsLeft,
};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::changes::{Changes, Glance, Look};
use super::reading::Reader;
use crate::leaves::LeafTable;
use crate::mqtt::data_thread::{NewLink, Request};
use crate::registry::OutsideShare;

/// The answer to an HTTP request: status and body.
pub type HttpResponse = (u16, Vec<u8>);

/// The shadow may exist, but has not reached this node.
#[derive(Debug, Clone, Copy)]
pub struct NotKnownYet;

/// A peer whose shadow frames are ignored for a while.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuarantinedPeer {
    pub peer: NodeId,
    /// The protocol violation.
    pub reason: String,
    /// Seconds until its frames are accepted again.
    pub left_s: u64,
}

/// The leaves that a node has to know.
#[derive(Debug)]
pub enum Sites {
    /// This node is a member, and these are the leaves of all hubs.
    Member(Arc<LeafTable>),
    /// This node is a leaf of this hub, whose policies come before its own.
    Leaf(NodeId, Share, Policies),
}

/// Settings that outlive the shadow service's thread.
#[derive(Default)]
struct SiteSettings {
    sites: Option<Arc<Sites>>,
    outside: Option<OutsideShare>,
}

impl std::fmt::Debug for SiteSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SiteSettings").field("sites", &self.sites).finish_non_exhaustive()
    }
}

#[derive(Debug)]
pub enum ShadowCommand {
    /// From the data thread: a device published a request.
    Request(Request),
    /// From HTTP: a request for a shadow.
    HttpRequest {
        key: ShadowKey,
        kind: RequestKind,
        payload: Bytes,
        reply: oneshot::Sender<HttpResponse>,
    },
    /// From a rule: the local replica of a shadow. Unlike a request, this publishes nothing.
    Document(ShadowKey, oneshot::Sender<Result<Option<Vec<u8>>, NotKnownYet>>),
    /// From HTTP: whether the first sync may still bring shadows of this key's thing.
    IsAwaited(ShadowKey, oneshot::Sender<bool>),
    /// From a rule: an update, with the name for the shadow's history.
    Update { client: String, key: ShadowKey, payload: Bytes, reply: oneshot::Sender<HttpResponse> },
    /// From a removal: see [`ShadowService::clear_thing`](outpost_shadow::ShadowService::clear_thing).
    ClearThings { things: Vec<String>, only_own: bool },
    /// From the health of devices: the states and deltas of shadows.
    Look(Look, oneshot::Sender<Vec<Glance>>),
    /// From [`ShadowHandle::read`].
    Read(Reader),
    /// From HTTP: list shadows.
    List {
        prefix: String,
        after: Option<ShadowKey>,
        limit: usize,
        reply: oneshot::Sender<Vec<(ShadowKey, u64)>>,
    },
    /// From HTTP: the history of a shadow.
    History { key: ShadowKey, limit: usize, reply: oneshot::Sender<Vec<Entry>> },
    /// From HTTP: the origin of the values below a path.
    Why { key: ShadowKey, path: Vec<String>, limit: usize, reply: oneshot::Sender<Vec<Reason>> },
    /// From HTTP: make this node the home of a shadow. With `gone` the old home is not asked.
    Move { key: ShadowKey, gone: bool, reply: oneshot::Sender<Option<Home>> },
    /// From HTTP: the service's figures.
    Stats(oneshot::Sender<ShadowStats>),
    /// The shadows that peers keep sending although nobody writes to them.
    EndlessExchanges(oneshot::Sender<Vec<ShadowKey>>),
    /// From the node itself: the service's time, milliseconds since 1970.
    Time(oneshot::Sender<u64>),
    /// From HTTP: the peers whose frames are ignored.
    Quarantined(oneshot::Sender<Vec<QuarantinedPeer>>),
    /// From links: a link is up. The number names the link.
    PeerUp(NodeId, NewLink),
    /// From links: a link to a leaf is up. A leaf that [`ShadowHandle::set_sites`] has not named gets nothing.
    LeafUp(NodeId, NewLink),
    /// From [`ShadowHandle::set_sites`]: wakes the thread.
    SitesChanged,
    /// From links: a peer's time, milliseconds since 1970.
    PeerClock(NodeId, u64),
    /// From a reload: new limits and policies.
    Reconfigure(Box<ShadowConfig>, oneshot::Sender<()>),
    /// From the node itself: the wall clock was set.
    ClockSet,
    /// From links: a link is down.
    PeerDown(NodeId),
    /// From HTTP: the peer is gone for good.
    ForgetPeer(NodeId),
    /// From a drain: see [`ShadowHandle::leave`].
    Leave(Option<NodeId>, oneshot::Sender<ShadowsLeft>),
    /// From links: a frame arrived.
    PeerFrame(NodeId, Bytes),
    /// From the store: batches became durable.
    Synced,
    /// From the store: it stopped, with this cause.
    StoreFailed(String),
    /// From the supervisor: end the thread.
    Stop(oneshot::Sender<()>),
}

/// Sends commands to the service. The handle survives restarts of the service.
#[derive(Debug, Clone, Default)]
pub struct ShadowHandle {
    /// The queue of the service that runs now.
    commands: Arc<Mutex<Option<mpsc::Sender<ShadowCommand>>>>,
    bytes: Arc<AtomicUsize>,
    changes: Arc<Changes>,
    memory_is_short: Arc<AtomicBool>,
    awaits_sync: Arc<AtomicBool>,
    /// The id by which peers know this node's store.
    store_id: Arc<AtomicU64>,
    sites: Arc<Mutex<SiteSettings>>,
}

impl ShadowHandle {
    pub(super) fn connect(&self, commands: mpsc::Sender<ShadowCommand>) {
        *self.commands.lock() = Some(commands);
    }

    pub(super) fn was_connected(&self) -> bool {
        self.commands.lock().is_some()
    }

    pub(super) fn set_bytes(&self, bytes: usize) {
        self.bytes.store(bytes, Ordering::Relaxed);
    }

    pub(super) fn set_awaits_sync(&self, awaits: bool) {
        self.awaits_sync.store(awaits, Ordering::Release);
    }

    /// Whether the service waits for the store. Most syncs concern messages only, and need not wake the shadow service's thread.
    pub fn awaits_sync(&self) -> bool {
        self.awaits_sync.load(Ordering::Acquire)
    }

    pub(super) fn is_memory_short(&self) -> bool {
        self.memory_is_short.load(Ordering::Relaxed)
    }

    pub(crate) fn store_id(&self) -> u64 {
        self.store_id.load(Ordering::Relaxed)
    }

    pub(super) fn sites(&self) -> Option<Arc<Sites>> {
        self.sites.lock().sites.clone()
    }

    pub(super) fn note_outside(&self, leaf: NodeId, what: &str) {
        let note = self.sites.lock().outside.clone();
        note.into_iter().for_each(|note| note(leaf, what));
    }

    /// Sets the leaves, or the hub of this leaf. This takes effect before any later command, and again after a restart.
    pub fn set_sites(&self, sites: Sites) {
        self.sites.lock().sites = Some(Arc::new(sites));
        // A full queue has other commands that wake the thread.
        self.try_send(ShadowCommand::SitesChanged);
    }

    /// Sets the receiver of what leaves send outside their share.
    pub fn on_outside(&self, note: OutsideShare) {
        self.sites.lock().outside = Some(note);
    }

    /// The shadows that have changed here or by a merge.
    pub fn changes(&self) -> &Changes {
        &self.changes
    }

    /// Bytes that the shadows occupy in memory, as last measured.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Sets whether memory is short. Then every shadow that is on disk leaves memory.
    pub fn memory_is_short(&self, is: bool) {
        self.memory_is_short.store(is, Ordering::Relaxed);
    }

    /// Sets the id by which peers know this node's store, for the next links.
    pub fn set_store_id(&self, store_id: u64) {
        self.store_id.store(store_id, Ordering::Relaxed);
    }

    /// Hands this node's homes to the node `to`, which needs a direct link. With `None` this node stays after all. Call this
    /// repeatedly until nothing is left. Returns `None` when the service is down.
    pub async fn leave(&self, to: Option<NodeId>) -> Option<ShadowsLeft> {
        self.ask(|reply| ShadowCommand::Leave(to, reply)).await
    }

    /// Sends a command if the queue has room.
    pub fn try_send(&self, command: ShadowCommand) -> bool {
        let sender = self.commands.lock().clone();
        sender.is_some_and(|sender| sender.try_send(command).is_ok())
    }

    /// Sends a command, and waits for room in the queue. `false`: the service is down.
    pub async fn send(&self, command: ShadowCommand) -> bool {
        let sender = self.commands.lock().clone();
        match sender {
            Some(sender) => sender.send(command).await.is_ok(),
            None => false,
        }
    }

    /// Sends a question and waits for the answer. `None` when the service is down.
    pub async fn ask<T>(
        &self,
        question: impl FnOnce(oneshot::Sender<T>) -> ShadowCommand,
    ) -> Option<T> {
        let (sender, answer) = oneshot::channel();
        self.send(question(sender)).await.then_some(())?;
        answer.await.ok()
    }
}
