//! Replay of retained messages to new subscriptions. They are sent as the client and its queue have room.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use outpost_model::{Message, QoS, TopicFilter};
use outpost_mqtt::packet::PacketId;

use crate::session::SessionId;
use crate::shard::base::limits::SHED_DIVISOR;
use crate::shard::diagnostics::sys_topics::is_sys;
use crate::shard::routing::deliver::Outgoing;
use crate::shard::{Access, Connections, Replaying, Retained, Sessions, ShardConfig};

/// Retained messages sent to a session at once. More would not fit into the mailbox of its cell.
const RETAINED_AT_ONCE: usize = 64;

/// Topics that replays look at in vain before one of them pauses, so that the node serves other clients meanwhile.
const MISSES_AT_ONCE: usize = 8_192;

/// Retained messages that one subscription is still to get.
#[derive(Debug)]
pub(crate) struct Replay {
    filter: TopicFilter,
    qos: QoS,
    id: Option<u32>,
    /// The last topic looked at.
    after: String,
    /// The SUBSCRIBE, until its SUBACK was sent. Retained messages may come before the SUBACK (MQTT 5, §3.8.4), but not all
    /// clients expect that.
    unanswered: Option<PacketId>,
}

impl Replay {
    pub(crate) fn new(
        filter: TopicFilter,
        qos: QoS,
        id: Option<u32>,
        unanswered: Option<PacketId>,
    ) -> Self {
        Self { filter, qos, id, after: String::new(), unanswered }
    }
}

/// Replays of all sessions. A session without room is skipped until it may have room: there can be thousands of them.
#[derive(Debug, Default)]
pub(super) struct Replays {
    of_session: BTreeMap<SessionId, VecDeque<Replay>>,
    /// Sessions that may have room.
    ready: BTreeSet<SessionId>,
    /// Topics that were looked at in vain since the last pause.
    misses: usize,
    /// Sessions that pause until this monotonic time.
    paused: Option<(u64, BTreeSet<SessionId>)>,
}

/// The messages that a session gets in one step of a replay.
pub(crate) struct ReplayStep {
    pub(crate) session: SessionId,
    messages: Vec<Arc<Message>>,
    due: Replay,
    /// The topic after which the next step begins.
    last: Option<String>,
}

impl ReplayStep {
    pub(crate) fn deliveries(&self) -> impl Iterator<Item = Outgoing<'_>> {
        let qos = self.due.qos;
        let ids = self.due.id.as_slice();
        self.messages.iter().map(move |message| Outgoing {
            message,
            qos: qos.min(message.qos),
            retain: true,
            ids,
            waits: false,
        })
    }
}

impl Replays {
    /// Begins a replay for a subscription that has none.
    fn push(&mut self, session: SessionId, due: Replay) {
        let replays = self.of_session.entry(session).or_default();

        replays.push_back(due);
        self.ready.insert(session);
    }

    fn forget(&mut self, session: SessionId, filter: &str) {
        if let Some(replays) = self.of_session.get_mut(&session) {
            replays.retain(|due| due.filter.as_str() != filter);
        }
        self.forget_if_done(session);
    }

    fn forget_if_done(&mut self, session: SessionId) {
        if self.of_session.get(&session).is_some_and(VecDeque::is_empty) {
            self.forget_all(session);
        }
    }

    /// Begins the replay of a subscription again.
    fn replace(&mut self, session: SessionId, due: Replay) {
        self.forget(session, due.filter.as_str());
        self.push(session, due);
    }

    fn forget_all(&mut self, session: SessionId) {
        self.of_session.remove(&session);
        self.ready.remove(&session);
    }

    /// A session may have room now. True when it has replays and was not ready before.
    fn wake(&mut self, session: SessionId) -> bool {
        self.of_session.contains_key(&session) && self.ready.insert(session)
    }

    /// The SUBACK of a SUBSCRIBE was sent. `None`: the connection is gone, and with it all its SUBACKs.
    fn answered(&mut self, session: SessionId, packet_id: Option<PacketId>) {
        let Some(replays) = self.of_session.get_mut(&session) else { return };
        for due in replays.iter_mut() {
            if packet_id.is_none() || due.unanswered == packet_id {
                due.unanswered = None;
            }
        }
        self.ready.insert(session);
    }

    /// The next replay of the first session that `has_room`. Sessions without room wait for [`Replays::wake`].
    fn take(&mut self, has_room: impl Fn(SessionId) -> bool) -> Option<(SessionId, Replay)> {
        while let Some(session) = self.ready.first().copied() {
            let is_paused = self.paused.as_ref().is_some_and(|(_, all)| all.contains(&session));
            let replays =
                self.of_session.get_mut(&session).filter(|_| !is_paused && has_room(session));
            let is_answered = |due: &Replay| due.unanswered.is_none();
            let next =
                replays.and_then(|replays| replays.remove(replays.iter().position(is_answered)?));
            match next {
                Some(due) => return Some((session, due)),
                None => self.ready.remove(&session),
            };
        }
        None
    }

    fn count_misses(&mut self, session: SessionId, misses: usize, now_ms: u64) {
        self.misses += misses;
        if self.misses >= MISSES_AT_ONCE {
            self.misses = 0;
            self.paused.get_or_insert_with(|| (now_ms + 1, BTreeSet::new())).1.insert(session);
        }
    }

    pub(super) fn due_ms(&self) -> Option<u64> {
        self.paused.as_ref().map(|(until_ms, _)| *until_ms)
    }

    pub(super) fn handle_timeout(&mut self, now_ms: u64) {
        let over = self.paused.take_if(|(until_ms, _)| *until_ms <= now_ms);
        for session in over.into_iter().flat_map(|(_, sessions)| sessions) {
            self.wake(session);
        }
    }

    fn put_back(&mut self, session: SessionId, due: Replay) {
        self.of_session.entry(session).or_default().push_front(due);
    }

    #[cfg(debug_assertions)]
    pub(super) fn check(&self) {
        let mut ready = self.ready.iter().take(16);
        assert!(ready.all(|session| self.of_session.contains_key(session)), "ready for nothing");
        let mut replays = self.of_session.values().take(16);
        assert!(
            replays.all(|replays| !replays.is_empty()),
            "a session has an empty list of replays"
        );
    }
}

impl Retained {
    pub(crate) fn has_replays(&self) -> bool {
        !self.replays.of_session.is_empty()
    }

    pub(crate) fn is_replay_ready(&self) -> bool {
        !self.replays.ready.is_empty()
    }

    pub(crate) fn queue_replay(&mut self, session: SessionId, replay: Replay, is_new: bool) {
        if is_new {
            self.replays.push(session, replay);
        } else {
            self.replays.replace(session, replay);
        }
    }

    pub(crate) fn cancel_replay(&mut self, session: SessionId, filter: &str) {
        self.replays.forget(session, filter);
    }

    pub(crate) fn cancel_replays(&mut self, session: SessionId) {
        self.replays.forget_all(session);
    }

    pub(crate) fn wake_replays(&mut self, session: SessionId) -> bool {
        self.replays.wake(session)
    }

    /// The SUBACK of a SUBSCRIBE was sent, so its replays may follow. `None`: the connection is gone.
    pub(crate) fn suback_sent(&mut self, session: SessionId, packet_id: Option<PacketId>) {
        self.replays.answered(session, packet_id);
    }
}

impl Sessions {
    pub(crate) fn has_retained_turn(
        &self,
        session: SessionId,
        access: &Access,
        connections: &Connections,
        config: &ShardConfig,
    ) -> bool {
        self.get(session).is_none_or(|slot| {
            !slot.full
                && !access.holds_deliveries(session)
                && slot.conn.is_none_or(|c| connections.out_len(c) <= config.out_bytes_max / 4)
        })
    }
}

/// Number of messages that begin within `bytes_max`. Further ones of QoS 0 could find the write buffer full.
fn fitting(messages: &[Arc<Message>], bytes_max: usize) -> usize {
    let mut bytes = 0;
    let fills = |message: &Arc<Message>| {
        bytes += message.payload.len();
        bytes > bytes_max
    };
    messages.iter().position(fills).map_or(messages.len(), |last| last + 1)
}

impl Replaying<'_> {
    /// Some retained messages for a session that has replays and room.
    pub(crate) fn next_step(&mut self) -> Option<ReplayStep> {
        let mut replays = std::mem::take(&mut self.retained.replays);
        let taken = replays.take(|session| {
            self.sessions.has_retained_turn(session, self.access, self.connections, self.config)
        });
        self.retained.replays = replays;
        let (session, due) = taken?;
        let (mut messages, mut last) = if is_sys(due.filter.pattern()) {
            self.diagnostics.sys_messages(&due.filter, &due.after, RETAINED_AT_ONCE)
        } else {
            let found =
                self.retained.search(&due.filter, &due.after, RETAINED_AT_ONCE, MISSES_AT_ONCE);
            self.retained.replays.count_misses(session, found.misses, self.now.mono_ms);
            (found.messages, found.last)
        };
        let fitting = fitting(&messages, self.config.out_bytes_max / SHED_DIVISOR);
        if fitting < messages.len() {
            messages.truncate(fitting);
            last = messages.last().map(|message| message.topic.to_string());
        }
        let wall_ms = self.clocks.wall_now(self.now).wall_ms;
        messages.retain(|message| {
            message.expiry_left_s(wall_ms) != Some(0)
                && !self.clocks.is_from_the_future(message, self.now)
                && !self.ask_cluster().is_retained_outdated(&message.topic)
                && self.access.may_receive(session, &message.topic, self.sessions, self.gate)
        });
        messages.iter_mut().for_each(|message| *message = self.clocks.in_own_time(message));
        Some(ReplayStep { session, messages, due, last })
    }

    pub(crate) fn end_step(&mut self, ReplayStep { session, mut due, last, .. }: ReplayStep) {
        // A full queue may have closed the connection meanwhile, and the session may have ended with it.
        match last.filter(|_| self.sessions.contains(session)) {
            Some(last) => {
                due.after = last;
                self.retained.replays.put_back(session, due);
            }
            None => self.retained.replays.forget_if_done(session),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn due(filter: &str) -> Replay {
        let filter = TopicFilter::new(filter.to_owned()).expect("a filter");
        Replay::new(filter, QoS::AtMostOnce, None, None)
    }

    #[test]
    fn a_session_without_room_is_checked_again_after_a_change() {
        let mut replays = Replays::default();
        (0..1_000).for_each(|session| replays.push(SessionId::at(session), due("a")));
        let looked = std::cell::Cell::new(0);
        let no_room = |_| {
            looked.set(looked.get() + 1);
            false
        };
        assert!(replays.take(no_room).is_none() && replays.take(no_room).is_none());
        assert_eq!(looked.get(), 1_000, "each of them once");
        replays.wake(SessionId::at(7));
        replays.wake(SessionId::at(5_000));
        assert_eq!(replays.take(|_| true).map(|(session, _)| session), Some(SessionId::at(7)));
        assert!(replays.take(|_| true).is_none());
    }

    #[test]
    fn retained_messages_wait_for_their_suback() {
        let packet_id = PacketId::new(7);
        let mut replays = Replays::default();
        replays.push(SessionId::at(1), Replay { unanswered: packet_id, ..due("a") });
        replays.push(SessionId::at(1), due("b"));
        let took =
            |replays: &mut Replays| replays.take(|_| true).map(|(_, due)| due.filter.to_string());
        assert_eq!((took(&mut replays).as_deref(), took(&mut replays)), (Some("b"), None));
        replays.answered(SessionId::at(1), PacketId::new(8));
        assert_eq!(took(&mut replays), None);
        replays.answered(SessionId::at(1), packet_id);
        assert_eq!(took(&mut replays).as_deref(), Some("a"));
    }

    #[test]
    fn a_subscription_is_owed_everything_once() {
        let mut replays = Replays::default();
        for filter in ["a", "b", "a"] {
            replays.replace(SessionId::at(1), due(filter));
        }
        replays.forget(SessionId::at(1), "b");
        let (session, due) = replays.take(|_| true).expect("one is left");
        assert_eq!((session, due.filter.as_str()), (SessionId::at(1), "a"));
        replays.forget(SessionId::at(1), "a");
        assert!(replays.of_session.is_empty() && replays.ready.is_empty());
    }
}
