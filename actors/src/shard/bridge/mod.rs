//! Bridges: sessions of other brokers' bridges, and of this node's own bridges, which connect through memory.
//!
//! A message that leaves over a bridge carries its path ([`outpost_bridge::path`]). A message that was at this node before, or
//! came by another way already, is dropped, counted, and acknowledged once its first copy is on disk.

pub(crate) mod loop_detection;

use std::collections::BTreeMap;

use bytes::Bytes;
use bytestring::ByteString;
use outpost_bridge::age::{self, Flush};
use outpost_bridge::path::{self, Arrival, BRIDGE_PROPERTY, PathCheck, SeenEvents};
use outpost_membership::timeline::property as time_property;
use outpost_model::{Message, MessageProperties, Now, QoS};
use outpost_mqtt::packet::{Connect, PacketId, Publish, ReasonCode, SubscribeOptions, Version};

use crate::ledger::DropReason;
use crate::ports::ACTOR_CLIENTS;
use crate::session::SessionId;
use crate::shard::bridge::loop_detection::LoopDetection;
use crate::shard::connection::Connection;
use crate::shard::durability::after_sync::AckTo;
use crate::shard::{Clocks, ConnId, Connections, Events, QueueRows, Sessions, Shard, ShardConfig};

/// Bridges of other brokers whose state is kept for the `$SYS` tree. Lower: some bridges are missing there; higher: clients
/// that claim to be bridges take more memory.
pub const BRIDGE_STATES_MAX: usize = 256;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Kind {
    /// A device, a program.
    #[default]
    Client,
    /// The bridge of another broker.
    Foreign,
    /// A bridge of this node, or the mailbox of an actor.
    Own,
}

#[derive(Debug, Default)]
pub(crate) struct Bridges {
    seen: SeenEvents,
    /// Bridges of this node by name, and whether they are up. No client can change these.
    own_states: BTreeMap<String, bool>,
    /// The states that bridges of other brokers have announced.
    states: BTreeMap<String, bool>,
    loops: LoopDetection,
    /// The connected bridges of other brokers, by session.
    flushes: BTreeMap<SessionId, Flush>,
}

/// Topic of a bridge's state, before and after the bridge's name.
const STATES: &str = "$SYS/broker/connection/";
const STATE: &str = "/state";

/// Name of the bridge whose state is published on this topic.
fn bridge_of(topic: &str) -> Option<&str> {
    let name = topic.strip_prefix(STATES)?.strip_suffix(STATE)?;
    (!name.is_empty() && !name.contains('/')).then_some(name)
}

/// Whether a message from a client is accepted, by the path that it has come.
pub(crate) enum Taken {
    /// The message came over no bridge.
    Plain,
    /// The message came over a bridge, with a path.
    Event(Arrival),
    /// The message came over one of two links to the same broker, and has no path. Topic and payload identify it.
    Noted((ByteString, Bytes)),
    /// The message was here before.
    Not,
}

/// Summary of a session, for operators and this node's bridges.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SessionView {
    pub client_id: ByteString,
    pub connected: bool,
    pub filters: Vec<ByteString>,
    /// QoS 1 and 2 deliveries in the queue.
    pub queued: u32,
    pub queued_bytes: u64,
    pub full: bool,
    /// When the oldest delivery in memory was accepted, milliseconds since 1970.
    pub oldest_wall_ms: Option<u64>,
    /// Packet ids of received QoS 2 messages that the client has not released.
    pub received: Vec<PacketId>,
}

impl Bridges {
    pub(crate) fn bridge_states(&self) -> impl Iterator<Item = (String, String)> + '_ {
        let states = self.own_states.iter().chain(&self.states);
        states.map(|(name, is_up)| (format!("{STATES}{name}{STATE}"), u8::from(*is_up).to_string()))
    }

    /// Notes in a command how long it may have waited before it reached this node.
    pub(crate) fn note_command_age(
        &mut self,
        session: SessionId,
        publish: &mut Publish,
        sessions: &Sessions,
        now: Now,
    ) {
        let Some(slot) = sessions.get(session) else { return };
        match slot.kind {
            // The client has sent it before, on a connection that ended at an unknown time.
            Kind::Client if publish.dup => {
                age::add(&publish.topic, &mut publish.properties, age::UNKNOWN)
            }
            Kind::Foreign => {
                if let Some(flush) = self.flushes.get_mut(&session) {
                    flush.handle_publish(publish, &slot.client_id, now.mono_ms);
                }
            }
            Kind::Client | Kind::Own => {}
        }
    }

    /// Whether a message from a client is new here. `again`: the message was checked before and had to wait for room.
    pub(crate) fn judge_path(
        &mut self,
        session: SessionId,
        publish: &mut Publish,
        again: bool,
        sessions: &Sessions,
        config: &ShardConfig,
        now: Now,
    ) -> Taken {
        let kind = sessions.get(session).map_or(Kind::Client, |slot| slot.kind);
        if publish.properties.is_none() && kind == Kind::Client {
            return Taken::Plain;
        }
        publish.properties.as_deref_mut().map(MessageProperties::remove_via);
        publish.properties.as_deref_mut().map(time_property::remove);
        match path::check_path(publish.properties.as_deref(), &config.broker_name()) {
            PathCheck::Loop => Taken::Not,
            // A client that publishes a received message again, with its properties, has sent a new message.
            PathCheck::New(_) | PathCheck::TooManyHops if kind == Kind::Client => {
                publish.properties.as_deref_mut().map(path::strip);
                publish.properties.take_if(|left| **left == MessageProperties::default());
                Taken::Plain
            }
            PathCheck::NoPath if kind == Kind::Client => Taken::Plain,
            PathCheck::NoPath
                if !again && !publish.dup && self.seen_on_other_link(session, publish, now) =>
            {
                Taken::Not
            }
            PathCheck::NoPath => match self.note_of(session, publish) {
                Some(note) => Taken::Noted(note),
                None => Taken::Plain,
            },
            PathCheck::TooManyHops => Taken::Not,
            PathCheck::New(event) => {
                let arrival = Arrival::new(&event, publish);
                if self.seen.contains(arrival) { Taken::Not } else { Taken::Event(arrival) }
            }
        }
    }

    /// Remembers an accepted event, so that other copies are dropped.
    pub(crate) fn remember_event(&mut self, arrival: Arrival) {
        self.seen.insert(arrival);
    }

    /// Panics when the state of bridges contradicts the sessions there are.
    #[cfg(debug_assertions)]
    pub(crate) fn check_bridges(&self, sessions: &Sessions) {
        assert!(self.states.len() <= BRIDGE_STATES_MAX);
        for session in self.loops.sessions() {
            let slot = sessions.get(session).expect("a bridge that is linked has a session");
            assert!(slot.kind != Kind::Client, "{:?} is no bridge", slot.client_id);
        }
    }
}

impl Sessions {
    /// Subscription options of a bridge. MQTT 3.1.1 has none, so they are implied.
    pub(crate) fn options_of_bridge(
        &self,
        session: SessionId,
        options: SubscribeOptions,
        connections: &Connections,
    ) -> SubscribeOptions {
        let Some(slot) = self.get(session) else { return options };
        let version = slot.conn.and_then(|conn| connections.get(conn)).map(Connection::version);
        if slot.kind == Kind::Client || version == Some(Version::V5) {
            return options;
        }
        SubscribeOptions { no_local: true, retain_as_published: true, ..options }
    }

    /// The properties of a message for a bridge, with the message's path. `None` when the receiver is no bridge.
    pub(crate) fn with_path(
        &self,
        session: SessionId,
        message: &Message,
        clocks: &Clocks,
        config: &ShardConfig,
        now: Now,
    ) -> Option<MessageProperties> {
        let slot = self.get(session)?;
        if slot.kind == Kind::Client || slot.client_id.starts_with(ACTOR_CLIENTS) {
            return None;
        }
        let own = config.broker_name();
        let event = || path::event_of(&own, message.id);
        let mut properties = path::extended(message.properties.as_deref(), &own, event);
        if age::is_command(&message.topic) {
            age::set(&mut properties, clocks.command_age_ms(message, now), &slot.client_id);
        }
        Some(properties)
    }
}

impl Connections {
    pub(crate) fn kind_of(&self, conn: ConnId, connect: &Connect) -> Kind {
        let own = self.is_own(conn);
        // Bridges of mosquitto that use MQTT 5 are recognized by their wills only.
        let will = connect.will.as_ref().and_then(|will| bridge_of(&will.topic));
        let is_declared = connect.user.iter().any(|(key, _)| key == BRIDGE_PROPERTY)
            || will == Some(&*connect.client_id);
        match (own, connect.bridge || is_declared) {
            (true, _) => Kind::Own,
            (false, true) => Kind::Foreign,
            (false, false) => Kind::Client,
        }
    }

    /// Removes a will that only announces the end of another broker's bridge. The node publishes that itself.
    pub(crate) fn take_bridge_will(&self, conn: ConnId, connect: &mut Connect) {
        let is_notice = connect.will.as_ref().is_some_and(|will| bridge_of(&will.topic).is_some());
        if is_notice && self.kind_of(conn, connect) == Kind::Foreign {
            connect.user.push((BRIDGE_PROPERTY.into(), "1".into())); // without its will it would not be recognized as a bridge
            connect.will = None;
        }
        let kind = self.kind_of(conn, connect);
        connect.bridge |= kind == Kind::Foreign;
        if let Some(will) = &mut connect.will {
            will.properties.remove_via();
            time_property::remove(&mut will.properties);
            if kind == Kind::Client {
                path::strip(&mut will.properties);
            }
        }
    }
}

impl Shard {
    /// The sessions whose client id begins with `prefix`.
    pub fn sessions(&self, prefix: &str) -> Vec<SessionView> {
        let matching = self.sessions.iter().filter(|(_, slot)| slot.client_id.starts_with(prefix));
        matching
            .map(|(_, slot)| {
                let mut view = SessionView {
                    client_id: slot.client_id(),
                    connected: slot.conn.is_some(),
                    filters: slot
                        .subscriptions
                        .iter()
                        .map(|(filter, _)| (**filter).into())
                        .collect(),
                    queued: slot.queued,
                    queued_bytes: slot.queued_bytes,
                    full: slot.full,
                    ..SessionView::default()
                };
                if let Some(session) = self.scheduler.session(slot.cell) {
                    view.received = session.received().collect();
                    let oldest_ms = session.outbound.oldest_ms().or_else(|| {
                        let first = session.outbound.first()?;
                        // The delivery logs a row that cannot be read.
                        let Self { journal, clocks, config, now, .. } = self;
                        QueueRows {
                            events: &mut Events::default(),
                            journal,
                            clocks,
                            config,
                            now: *now,
                        }
                        .first_accepted_ms(slot.number, first)
                    });
                    view.oldest_wall_ms = oldest_ms.map(|ms| self.clocks.to_wall(ms));
                }
                view
            })
            .collect()
    }

    /// Notes whether a bridge is up, and publishes that below `$SYS/broker/connection`, as mosquitto does.
    pub fn set_bridge_state(&mut self, name: &str, is_up: bool, now: Now) {
        self.set_now(now);
        self.bridges.states.remove(name);
        if self.bridges.own_states.insert(name.to_owned(), is_up) != Some(is_up) {
            self.publish_sys_now(&format!("{STATES}{name}{STATE}"));
        }
        self.settle();
    }

    /// Takes a notice of another broker's bridge that it is up or down. The notice is not forwarded.
    pub(crate) fn take_notice(
        &mut self,
        session: SessionId,
        publish: &Publish,
        ack_to: AckTo,
    ) -> bool {
        let Some(name) = bridge_of(&publish.topic) else { return false };
        let Some(slot) = self.sessions.get(session) else { return false };
        if slot.kind != Kind::Foreign {
            return false;
        }
        if *slot.client_id == *name {
            self.bridge_state(name, publish.payload.first() == Some(&b'1'));
        }
        self.answer(ack_to, ReasonCode::Success);
        true
    }

    pub(crate) fn bridge_left(&mut self, session: SessionId) {
        self.bridges.unwatch_bridge(session);
        let Some(slot) = self.sessions.get(session) else { return };
        let client_id = slot.client_id();
        if slot.kind == Kind::Foreign && self.bridges.states.contains_key(&*client_id) {
            self.bridge_state(&client_id, false);
        }
    }

    fn bridge_state(&mut self, name: &str, is_up: bool) {
        let Bridges { states, own_states, .. } = &mut self.bridges;
        let has_room = states.len() < BRIDGE_STATES_MAX || states.contains_key(name);
        if has_room && !own_states.contains_key(name) {
            let before = states.insert(name.to_owned(), is_up);
            if before != Some(is_up) {
                self.publish_sys_now(&format!("{STATES}{name}{STATE}"));
            }
        }
    }

    /// The message retained on a topic, with its path, for a bridge. `None` when the message has expired.
    pub fn retained_for_bridge(&self, topic: &str, now: Now) -> Option<Message> {
        let mut message = self.retained.retained_message(topic, now)?;
        let own = self.config.broker_name();
        let event = || path::event_of(&own, message.id);
        let mut properties = path::extended(message.properties.as_deref(), &own, event);
        if age::is_command(topic) {
            // It has changed at some time while the link was down.
            age::set(&mut properties, age::UNKNOWN, "");
        }
        message.expiry_s = message.expiry_left_s(now.wall_ms);
        message.properties = Some(Box::new(properties));
        Some(message)
    }

    /// This node's name in the paths of messages.
    pub fn name_in_paths(&self) -> String {
        self.config.broker_name()
    }

    /// Drops a message that was here before, and acknowledges it once the first copy is on disk.
    pub(crate) fn drop_copy(&mut self, ack_to: AckTo) {
        self.ledger.drop_unqueued(DropReason::Looped, 1);
        if let AckTo::Client { session, id, qos: QoS::ExactlyOnce, .. } = ack_to {
            self.sessions.write_received(session, id, true, &self.scheduler, &mut self.journal);
        }
        match ack_to {
            AckTo::None => {}
            _ if self.journal.is_settled() => self.settle_ack(ack_to, ReasonCode::Success),
            _ => self.sessions.hold_ack(ack_to, ReasonCode::Success, &mut self.journal),
        }
    }

    fn publish_sys_now(&mut self, topic: &str) {
        if let Some(message) = self.sys_tree().take_value(topic) {
            self.publish_sys(&message);
        }
    }
}
