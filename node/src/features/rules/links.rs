//! Passes the links and the frames of shared rules to the engine, and sends its frames.

use bytes::Bytes;
use outpost_model::NodeId;
use outpost_rule_engine::{Engine, FRAME_NAMES, Frame};

use super::Shared;
use crate::cluster::jobs::JobListener;

pub(super) enum Event {
    Link(NodeId, bool),
    Frame(Frame),
}

impl JobListener for Shared {
    fn handle_link(&self, peer: NodeId, is_up: bool) {
        let mut events = self.events.lock();
        // An engine that cannot open needs only the last link of each peer.
        events.retain(|(Event::Link(id, _) | Event::Frame(Frame { peer: id, .. }))| *id != peer);
        events.push(Event::Link(peer, is_up));
        self.signal.notify_one();
    }

    fn handle_frame(&self, peer: NodeId, job: &str, frame: &Bytes) {
        if job.starts_with(FRAME_NAMES) {
            let frame = Frame { peer, name: job.into(), bytes: frame.clone() };
            self.events.lock().push(Event::Frame(frame));
            self.signal.notify_one();
        }
    }
}

impl Shared {
    pub(super) fn pass_events(&self, engine: &mut Engine) {
        let events = std::mem::take(&mut *self.events.lock());
        for event in events {
            match event {
                Event::Link(peer, is_up) => engine.handle_link(peer, is_up),
                Event::Frame(frame) => {
                    engine.handle_frame(frame, self.data_thread.clock().time().stamp.ms());
                }
            }
        }
    }

    /// Lets the engine greet all members again.
    pub(super) fn begin_links(&self) {
        let mut events = self.events.lock();
        let peers = self.links.peers().into_iter();
        events.extend(peers.map(|peer| Event::Link(peer, true)));
    }

    pub(super) fn send(&self, frames: impl IntoIterator<Item = Frame>) {
        frames.into_iter().for_each(|frame| self.links.send(frame.peer, &frame.name, &frame.bytes));
    }
}
