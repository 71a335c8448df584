//! Carries the frames of jobs, which are kinds of entities and shared rules, over the links between members.
//!
//! A frame travels as the length of its job's name, that name, and its bytes. It goes in pieces, each behind a byte that marks the last
//! one. A frame without bytes says that the sender's job has stopped.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use bytes::Bytes;
use outpost_cluster::{LinkFull, LinkHandle};
use outpost_keyed::Seat;
use outpost_membership::{Lane, PeerFrame};
use outpost_model::NodeId;
use parking_lot::Mutex;
use tokio::sync::mpsc::{self, error::TrySendError};
use tracing::warn;

use super::links::LinkPart;
use crate::config::Config;
use crate::leaves::Leaves;

const PIECE_BYTES: usize = 64 << 10;

/// Frames that wait for one link. Each job has only a few of them on their way.
const WAITING_FRAMES: usize = 16_384;

/// The lane also carries shadows and health, whose senders close a link that is full.
const LANE_BYTES: usize = 1 << 20;
const LANE_PAUSE: Duration = Duration::from_millis(2);

/// Bytes of one frame of a job, which is above the largest message of MQTT. The link is then closed.
const KEYED_FRAME_BYTES_MAX: usize = 300 << 20;

#[derive(Default)]
pub(crate) struct JobLinks {
    links: Mutex<BTreeMap<NodeId, Link>>,
    listeners: Mutex<Vec<Weak<dyn JobListener>>>,
}

/// A feature with jobs. The calls must not wait.
pub(crate) trait JobListener: Send + Sync {
    fn handle_link(&self, peer: NodeId, is_up: bool);

    /// Each listener gets the frames of all jobs.
    fn handle_frame(&self, peer: NodeId, job: &str, frame: &Bytes);
}

pub(crate) fn seat(config: &Config, leaves: &Leaves) -> Seat {
    match &config.cluster {
        None => Seat::Lone,
        Some(_) if leaves.is_leaf() => Seat::Leaf,
        Some(cluster) if cluster.advertise.is_some() => Seat::Pool,
        Some(_) => Seat::Site,
    }
}

struct Link {
    handle: LinkHandle,
    /// Starts with the first frame, so a cluster without jobs has no task here.
    sender: Option<mpsc::Sender<Vec<u8>>>,
    /// The pieces of the frame that is arriving.
    arriving: Vec<u8>,
}

impl JobLinks {
    pub(crate) fn add_listener(&self, listener: Weak<dyn JobListener>) {
        self.listeners.lock().push(listener);
    }

    pub(crate) fn peers(&self) -> Vec<NodeId> {
        self.links.lock().keys().copied().collect()
    }

    /// A frame without a link is dropped. The next link begins anew.
    pub(crate) fn send(&self, peer: NodeId, job: &str, frame: &[u8]) {
        let mut links = self.links.lock();
        let Some(link) = links.get_mut(&peer) else { return };
        let sender = link.sender.get_or_insert_with(|| {
            let (sender, frames) = mpsc::channel(WAITING_FRAMES);
            tokio::spawn(send_pieces(link.handle.clone(), frames));
            sender
        });
        let whole = [&[job.len() as u8], job.as_bytes(), frame].concat();
        if let Err(TrySendError::Full(_)) = sender.try_send(whole) {
            warn!(
                "closing the link to {}: it takes no frames of entities and rules",
                link.handle.peer().name
            );
            link.handle.close("the queue is full");
        }
    }

    pub(crate) fn say_stopped(&self, job: &str) {
        self.peers().into_iter().for_each(|peer| self.send(peer, job, &[]));
    }

    fn tell(&self, call: impl Fn(&dyn JobListener)) {
        self.listeners.lock().iter().filter_map(Weak::upgrade).for_each(|it| call(&*it));
    }

    /// Returns the frame that this piece completes.
    fn receive(&self, peer: NodeId, piece: &[u8]) -> Option<Bytes> {
        let mut links = self.links.lock();
        let link = links.get_mut(&peer)?;
        let (is_last, bytes) = piece.split_first()?;
        if link.arriving.len() + bytes.len() > KEYED_FRAME_BYTES_MAX {
            let name = &link.handle.peer().name;
            warn!("closing the link to {name}: a frame is above KEYED_FRAME_BYTES_MAX");
            links.remove(&peer)?.handle.close("a frame is too large");
            return None;
        }
        link.arriving.extend_from_slice(bytes);
        (*is_last != 0).then(|| std::mem::take(&mut link.arriving).into())
    }
}

async fn send_pieces(link: LinkHandle, mut frames: mpsc::Receiver<Vec<u8>>) {
    while let Some(frame) = frames.recv().await {
        let mut pieces = frame.chunks(PIECE_BYTES).peekable();
        while let Some(bytes) = pieces.next() {
            let piece = Bytes::from([&[u8::from(pieces.peek().is_none())], bytes].concat());
            loop {
                let has_room = link.queued_bytes(Lane::Sync) < LANE_BYTES;
                match has_room.then(|| link.try_send(PeerFrame::Keyed(piece.clone()))) {
                    Some(Ok(())) => break,
                    None | Some(Err(LinkFull::Full(_))) if !frames.is_closed() => {
                        tokio::time::sleep(LANE_PAUSE).await;
                    }
                    _ => return,
                }
            }
        }
    }
}

impl LinkPart for JobLinks {
    fn peer_up(&self, link: &LinkHandle) {
        let peer = link.peer().id;
        let new = Link { handle: link.clone(), sender: None, arriving: Vec::new() };
        self.links.lock().insert(peer, new);
        self.tell(|listener| listener.handle_link(peer, true));
    }

    fn peer_down(&self, peer: NodeId) {
        self.links.lock().remove(&peer);
        self.tell(|listener| listener.handle_link(peer, false));
    }

    fn take_frame(&self, peer: NodeId, frame: &PeerFrame) -> bool {
        let PeerFrame::Keyed(piece) = frame else { return false };
        let deliver = |whole: Bytes| {
            let end = 1 + usize::from(*whole.first()?);
            let job = str::from_utf8(whole.get(1..end)?).ok()?;
            self.tell(|listener| listener.handle_frame(peer, job, &whole.slice(end..)));
            Some(())
        };
        self.receive(peer, piece).and_then(deliver);
        true
    }
}
