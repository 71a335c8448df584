//! The session as its client sees it: CONNECTs, subscriptions and new beginnings, with their record for the judge.

use outpost_chaos::record::{Connection, Subscription};
use outpost_mqtt::packet::Suback;

use super::{Client, Operation};
use crate::clock::Micros;
use crate::history::{History, Subscribed};
use crate::profile::Role;

impl Client {
    /// Whether its last CONNECT was answered.
    pub fn has_answer(&self) -> bool {
        let asked = |all: &[Connection]| all.last().map(|it| it.asked);
        asked(&self.record.attempts) <= asked(&self.record.connections)
    }

    /// Whether two nodes or disks may have had its session, so that an exchange of QoS 2 may never end.
    pub fn may_hold_ids(&self, history: &History) -> bool {
        history.has_lost_disk() || (self.roaming.has_moved && history.has_accident)
    }

    /// Whether a node has refused the SUBSCRIBE of a filter, which the client repeats only after the faults.
    pub fn was_refused(&self, filter: &str, history: &History) -> bool {
        self.refused.iter().any(|it| {
            matches!(it, Operation::Subscribe(index) if history.subscriptions[*index].filter == filter)
        })
    }

    pub fn repeat_refused(&mut self) {
        self.operations.extend(self.refused.drain(..));
    }

    pub(super) fn note_connect(&mut self, is_clean: bool, at: Micros) {
        let node = self.profile.node;
        self.roaming.has_moved |= node != self.record.node;
        self.record.attempts.push(Connection {
            node,
            asked: at,
            opened: at,
            is_clean,
            ..Connection::default()
        });
    }

    /// Without its session, a client gives up the exchanges in flight (MQTT-3.2.2-5).
    pub(super) fn note_connack(&mut self, session_present: bool, at: Micros, history: &History) {
        let attempt = self.record.attempts.pop().expect("a CONNECT was sent");
        self.record.connections.push(Connection { opened: at, session_present, ..attempt });
        if session_present || !self.confirmed {
            return;
        }
        self.received.clear();
        for outgoing in std::mem::take(&mut self.outgoing).into_iter().rev() {
            if !matches!(outgoing.operation, Operation::Publish { .. }) {
                self.operations.push_front(outgoing.operation);
            }
        }
        for (index, it) in history.subscriptions.iter().enumerate() {
            if self.subscribes_again
                && it.client == self.profile.index
                && it.granted.is_some()
                && it.ended.is_none()
            {
                self.operations.push_front(Operation::Subscribe(index));
            }
        }
    }

    /// After a clean start, a worker leaves out some of its filters. Their messages must not come any more.
    pub(super) fn forget_session(&mut self, at: Micros, history: &mut History) {
        self.session += 1;
        self.confirmed = false;
        self.received.clear();
        self.outgoing.clear();
        self.refused.clear();
        for index in (0..history.subscriptions.len()).rev() {
            let old = &mut history.subscriptions[index];
            if old.client != self.profile.index || old.ended.is_some() || old.asked > at {
                continue;
            }
            let next = Subscribed { asked: Micros::MAX, granted: None, ..old.clone() };
            old.ended = Some(at);
            if self.profile.role != Role::Worker || !self.profile.durable || index % 4 != 0 {
                self.operations.push_front(Operation::Subscribe(history.subscriptions.len()));
                history.subscriptions.push(next);
            }
        }
    }

    /// A request is sent for the first time.
    pub(super) fn note_request(&mut self, operation: &Operation, at: Micros, history: &History) {
        match *operation {
            Operation::Publish { .. } => {}
            Operation::Subscribe(index) => {
                let Subscribed { filter, qos, .. } = &history.subscriptions[index];
                history.print(at, || {
                    format!("{} subscribes to {filter} with QoS {}", self.name(), *qos as u8)
                });
                self.record.subscriptions.push(Subscription {
                    filter: filter.clone(),
                    qos: *qos as u8,
                    asked: at,
                    ..Subscription::default()
                });
            }
            Operation::Unsubscribe(index) => {
                let filter = &history.subscriptions[index].filter;
                history.print(at, || format!("{} unsubscribes from {filter}", self.name()));
                self.recorded(filter, |it| it.is_clean)
                    .for_each(|it| _ = it.unsubscribed.get_or_insert(at));
            }
        }
    }

    pub(super) fn suback(&mut self, suback: &Suback, at: Micros, history: &mut History) {
        let outgoing = self.outgoing.iter().find(|out| out.id == suback.packet_id);
        match outgoing.map(|out| out.operation.clone()) {
            Some(operation) if suback.reasons.iter().any(|it| it.is_error()) => {
                self.refused.push(operation)
            }
            Some(Operation::Subscribe(index)) => {
                let Subscribed { filter, granted, .. } = &mut history.subscriptions[index];
                granted.get_or_insert(at);
                let open =
                    self.recorded(filter, |it| !it.session_present).find(|it| it.granted.is_none());
                open.into_iter().for_each(|it| it.granted = Some(at));
            }
            Some(Operation::Unsubscribe(index)) => {
                let all = self.recorded(&history.subscriptions[index].filter, |it| it.is_clean);
                all.filter(|it| it.unsubscribed.is_some())
                    .for_each(|it| _ = it.removed.get_or_insert(at));
            }
            _ => {}
        }
        self.forget_outgoing(suback.packet_id);
    }

    /// The subscriptions to a filter since the last connection that `begins` a session.
    fn recorded(
        &mut self,
        filter: &str,
        begins: fn(&Connection) -> bool,
    ) -> impl Iterator<Item = &mut Subscription> {
        let since = self.record.connections.iter().rfind(|it| begins(it)).map_or(0, |it| it.opened);
        self.record
            .subscriptions
            .iter_mut()
            .filter(move |it| it.asked >= since && it.filter == filter)
    }
}
