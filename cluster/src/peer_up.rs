//! Reports links and circuits to the node, one at a time for each peer, and delivers their frames.

use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use outpost_membership::leaf::{Role, crosses};
use outpost_membership::wire::{self, FrameError, Header};
use outpost_membership::{Lane, PeerFrame};
use outpost_model::NodeId;
use tokio::sync::OwnedMutexGuard;

use crate::cluster::Context;
use crate::leaf::link::note_dropped;
use crate::sink::LinkHandle;

/// Frames that the node gets in one call. Lower: more wake-ups of the data thread; higher: its clients wait behind more frames.
pub const FRAMES_AT_ONCE_MAX: usize = 64;
/// Bytes after which the node gets its frames at once. Higher: more memory for each lane.
const BYTES_AT_ONCE_MAX: usize = 64 * 1024;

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
        context.older_peers.remove(handle.peer().id);
        context.sink.peer_up(handle.peer().clone(), handle.clone());
        up
    }
}

impl Drop for PeerUp {
    fn drop(&mut self) {
        let sink = &self.context.sink;
        let peer = self.handle.peer();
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

/// Received frames of one lane. They go to the node together, so that they cost one wake-up and share one sync.
pub(crate) struct Arrivals<'a> {
    context: &'a Context,
    handle: &'a LinkHandle,
    lane: Lane,
    frames: Vec<PeerFrame>,
    bytes: usize,
}

impl<'a> Arrivals<'a> {
    pub(crate) fn new(context: &'a Context, handle: &'a LinkHandle, lane: Lane) -> Self {
        Self { context, handle, lane, frames: Vec::new(), bytes: 0 }
    }

    /// Decodes a frame. Call [`Arrivals::deliver`] before waiting for the next one.
    pub(crate) async fn add(&mut self, header: Header, body: &Bytes) -> Result<(), FrameError> {
        let peer = self.handle.peer();
        match wire::decode_body(header, body)? {
            frame if !peer.role.is_member() && !frame.as_ref().is_some_and(crosses) => {
                note_dropped(
                    self.context,
                    self.handle,
                    &format!("a frame of type {}", header.kind),
                );
            }
            Some(frame) if frame.lane() == self.lane => {
                crate::leaf::gathering::handle_received(self.handle, &frame);
                self.frames.push(frame);
                self.bytes += body.len();
            }
            Some(_) => return Err(FrameError::Invalid { kind: header.kind, field: "lane" }),
            None => {
                tracing::debug!(peer = %peer.name, kind = header.kind, "skipped a frame newer than this node")
            }
        }
        if self.frames.len() >= FRAMES_AT_ONCE_MAX || self.bytes >= BYTES_AT_ONCE_MAX {
            self.deliver().await;
        }
        Ok(())
    }

    /// Passes the frames to the node.
    pub(crate) async fn deliver(&mut self) {
        if !self.frames.is_empty() {
            self.bytes = 0;
            self.context.sink.frames(self.handle.peer().id, std::mem::take(&mut self.frames)).await;
        }
    }
}
