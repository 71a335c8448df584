//! Reports links and circuits to the node, one at a time for each peer, and delivers their frames.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use outpost_membership::Lane;
use outpost_membership::leaf::{Role, crosses};
use outpost_membership::wire::{self, FrameError, Header};
use outpost_model::NodeId;
use tokio::sync::OwnedMutexGuard;

use crate::cluster::Context;
use crate::leaf::link::note_dropped;
use crate::sink::LinkHandle;

/// A lock for each peer that is up, or about to be.
#[derive(Default)]
pub(crate) struct PeerLocks(Mutex<BTreeMap<NodeId, Arc<tokio::sync::Mutex<()>>>>);

/// The peer is up for the node until this is dropped, also by a panic.
pub(crate) struct PeerUp {
    context: Arc<Context>,
    handle: LinkHandle,
    _lock: OwnedMutexGuard<()>,
}

impl PeerUp {
    /// Waits until the former link or circuit to the peer has delivered its last frame.
    pub(crate) async fn begin(context: &Arc<Context>, handle: &LinkHandle) -> Self {
        let lock = context.peer_locks.of(handle.peer().id).lock_owned().await;
        let up = Self { context: Arc::clone(context), handle: handle.clone(), _lock: lock };
        if !matches!(handle.peer().role, Role::Leaf(_)) {
            context.members.note_return(handle.peer().id);
        }
        context.sink.peer_up(handle.peer().clone(), handle.clone());
        up
    }
}

impl Drop for PeerUp {
    fn drop(&mut self) {
        let (sink, peer) = (&self.context.sink, self.handle.peer());
        if std::panic::catch_unwind(AssertUnwindSafe(|| sink.peer_down(peer.id))).is_err() {
            tracing::error!(peer = %peer.name, "the node panicked while handling the end of a link");
        }
    }
}

impl PeerLocks {
    fn of(&self, peer: NodeId) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        Arc::clone(locks.entry(peer).or_default())
    }
}

/// Decodes a frame and passes it to the node.
pub(crate) async fn deliver(
    context: &Context,
    handle: &LinkHandle,
    lane: Lane,
    header: Header,
    body: &Bytes,
) -> Result<(), FrameError> {
    let peer = handle.peer();
    match wire::decode_body(header, body)? {
        frame if !peer.role.is_member() && !frame.as_ref().is_some_and(crosses) => {
            note_dropped(context, handle, &format!("a frame of type {}", header.kind));
        }
        Some(frame) if frame.lane().on_link(peer.legacy) == lane => {
            context.sink.frame(peer.id, frame).await
        }
        Some(_) => return Err(FrameError::Invalid { kind: header.kind, field: "lane" }),
        None => {
            tracing::debug!(peer = %peer.name, kind = header.kind, "skipped a frame newer than this node")
        }
    }
    Ok(())
}
