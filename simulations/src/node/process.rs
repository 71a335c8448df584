//! A running node: carries out the events of its cores, as the data thread and the shadow thread do.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use outpost_actors::shadow_driver::{Action, ShadowDriver};
use outpost_actors::shard::{ConnId, Event, LogLevel, Service, Shard};
use outpost_membership::PeerFrame;
use outpost_model::Now;
use outpost_shadow::{Event as ShadowEvent, PeerError};
use outpost_store::Store;

use super::{Link, Wanted};
use crate::Mutant;
use crate::disk::Disk;
use crate::queued::Queued;

/// Rounds of a turn; more means that shard and shadow service keep each other busy for ever.
const ROUNDS_MAX: usize = 1_000;

#[derive(Debug)]
pub(super) struct Conn {
    pub(super) link: Link,
    /// Bytes the shard did not take yet.
    pub(super) input: Vec<u8>,
    pub(super) paused: bool,
    /// The client does not read.
    pub(super) is_slow: bool,
    pub(super) closing: bool,
    /// The client has closed it; noticed when all it sent is read.
    pub(super) ended: bool,
}

pub(super) struct Process {
    pub(super) shard: Shard,
    pub(super) shadows: ShadowDriver,
    pub(super) conns: BTreeMap<ConnId, Conn>,
    pub(super) by_link: BTreeMap<Link, ConnId>,
    /// In runs with I/O threads, which have all connections.
    pub(super) queued: Option<Queued>,
}

impl Process {
    pub(super) fn feed(&mut self, conn: ConnId, now: Now) {
        let Some(state) = self.conns.get_mut(&conn).filter(|state| !state.paused) else { return };
        let received = self.shard.receive(conn, &state.input, now);
        state.input.drain(..received.used);
        state.paused = received.paused;
        self.forget_ended(conn, now);
    }

    pub(super) fn forget_ended(&mut self, conn: ConnId, now: Now) {
        let Some(state) =
            self.conns.get(&conn).filter(|state| state.ended && state.input.is_empty())
        else {
            return;
        };
        self.by_link.remove(&state.link);
        self.conns.remove(&conn);
        self.shard.connection_lost(conn, now);
    }

    pub(super) fn end_turn(
        &mut self,
        disk: &Arc<Disk>,
        mutant: Option<Mutant>,
        now: Now,
        wanted: &mut VecDeque<Wanted>,
    ) {
        for _ in 0..ROUNDS_MAX {
            self.shard.end_turn(now);
            if mutant == Some(Mutant::AcksBeforeSync) {
                self.shard.synced(disk.last(), now);
            }
            let mut idle = true;
            while let Some(event) = self.shard.poll_event() {
                // Only a traced run has these lines, and must take the same rounds as the run that it replays.
                idle &= matches!(event, Event::Protocol(_));
                let queued = self.queued.as_mut();
                if !queued.is_some_and(|queued| queued.carry_out(&event, &mut self.shard, now)) {
                    self.carry_out(event, now, wanted);
                }
            }
            // A disk that is busy gets the rest at the end of the next turn.
            let _ = self.shadows.write(&**disk);
            let is_early = mutant == Some(Mutant::ShadowBeforeSync);
            self.shadows.release(if is_early { disk.last() } else { disk.synced() });
            idle &= !self.carry_out_actions(now, wanted);
            if idle {
                return;
            }
        }
        wanted.push_back(Wanted::Log("a turn does not end".to_owned()));
    }

    fn carry_out(&mut self, event: Event, now: Now, wanted: &mut VecDeque<Wanted>) {
        match event {
            Event::Flush(conn) => self.flush(conn, wanted),
            Event::Close(conn) => self.close(conn, now, wanted),
            Event::Resume(conn) => {
                if let Some(state) = self.conns.get_mut(&conn) {
                    state.paused = false;
                }
                self.feed(conn, now);
            }
            Event::Authenticate { .. } | Event::Step { .. } => {
                unreachable!("an open gate is never slow and offers no method")
            }
            Event::Peer(peer, frame) => wanted.push_back(Wanted::Frame(peer, frame)),
            Event::PeerFailed(peer, why) => wanted.push_back(Wanted::CloseLink(peer, why)),
            Event::Renewed(_) | Event::ClockCorrected => wanted.push_back(Wanted::Relink(None)),
            Event::Request { service: Service::Shadows, topic, payload, client, request_id } => {
                self.shadows.request(&topic, &payload, &client, request_id, now);
            }
            Event::Request { service: Service::Jobs, .. } => unreachable!("jobs are off"),
            Event::Forgotten(node) => self.shadows.service_mut().forget_peer(node, now),
            Event::Audit(_)
            | Event::AskLogin(..)
            | Event::AskAccess(..)
            | Event::DrainChanged
            | Event::Control(..)
            | Event::Published(..)
            | Event::Local(..)
            | Event::Feed(_)
            | Event::Traced(..)
            | Event::TraceEnded(_) => {}
            Event::Protocol(line) => wanted.push_back(Wanted::Log(line.to_string())),
            Event::Log(LogLevel::Info | LogLevel::Warn, text) => {
                wanted.push_back(Wanted::Log(text))
            }
        }
    }

    pub(super) fn flush(&mut self, conn: ConnId, wanted: &mut VecDeque<Wanted>) {
        let Some(state) = self.conns.get(&conn).filter(|state| !state.is_slow || state.closing)
        else {
            return;
        };
        let Some(out) = self.shard.out_buffer(conn) else { return };
        let bytes = out.take();
        if !bytes.is_empty() {
            wanted.push_back(Wanted::Bytes(state.link, bytes));
            self.shard.written(conn);
        }
    }

    fn close(&mut self, conn: ConnId, now: Now, wanted: &mut VecDeque<Wanted>) {
        if let Some(state) = self.conns.get_mut(&conn) {
            state.closing = true;
        }
        self.flush(conn, wanted);
        if let Some(state) = self.conns.remove(&conn) {
            self.by_link.remove(&state.link);
            wanted.push_back(Wanted::Close(state.link));
        }
        self.shard.connection_lost(conn, now);
    }

    /// Returns whether the shadow service had any.
    pub(super) fn carry_out_actions(&mut self, now: Now, wanted: &mut VecDeque<Wanted>) -> bool {
        let mut has_acted = false;
        while let Some(action) = self.shadows.poll_action() {
            has_acted = true;
            match action {
                Action::Publish(publish) => {
                    if publish.topic.ends_with("/update/documents") {
                        let document = publish.payload.to_vec();
                        wanted.push_back(Wanted::Documents(publish.topic.to_string(), document));
                    }
                    self.shard.publish(publish, 0, now);
                }
                Action::AckRequest { request_id, reason } => {
                    self.shard.ack_request(request_id, reason, now)
                }
                Action::HttpResponse { .. } => unreachable!("nothing is asked by HTTP here"),
                Action::ToPeer(peer, frame) => {
                    wanted.push_back(Wanted::Frame(peer, PeerFrame::Shadow(frame.into())));
                }
                // The clocks of honest nodes may be wrong here.
                Action::Refused(peer, PeerError::Clock { .. }) => {
                    wanted.push_back(Wanted::Relink(Some(peer)));
                }
                Action::Refused(peer, error) => {
                    wanted.push_back(Wanted::CloseLink(peer, error.to_string()));
                }
                Action::Event(ShadowEvent::Written { .. } | ShadowEvent::Merged { .. }) => {}
                Action::Event(ShadowEvent::CaughtUp { peer, number }) => {
                    self.shard.shadows_caught_up(peer, number, now);
                }
                Action::Event(ShadowEvent::SetBack { .. }) => {
                    wanted.push_back(Wanted::Relink(None))
                }
                Action::Event(ShadowEvent::QuarantineOver { peer }) => {
                    wanted.push_back(Wanted::Relink(Some(peer)));
                }
                Action::Event(event) => wanted.push_back(Wanted::Log(format!("{event:?}"))),
            }
        }
        has_acted
    }
}
