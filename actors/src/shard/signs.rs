//! Signs of life, for the one reader in the process that judges the health of devices.
//!
//! A connection and a sensor's topic each give about one sign a second, however many messages they carry. All other messages
//! cost one comparison. The shard does not know which clients are devices.

use std::sync::Arc;

use bytestring::ByteString;
use outpost_model::topic::pattern_matches;
use outpost_model::{Message, Now};

use crate::ports::Identity;
use crate::shard::{ConnId, Connections, Event, Events, Sessions, Shard};

/// The name of the [`Event::Feed`] that wakes the reader.
pub const SIGNS_SIGNAL: &str = "$signs";

/// Bytes of signs of life that wait for the judge of health. Beyond that the judge restarts, and gives each device a full
/// limit (`outpost_fleet_signs_lost_total`).
pub const SIGNS_BYTES_MAX: usize = 32 << 20;

/// Below a second, so that each message of a device that sends once a second counts.
pub(crate) const SIGN_EVERY_MS: u64 = 800;

/// A longer message of a sensor is a sign without its payload.
const PAYLOAD_BYTES: usize = 4_096;

/// The cost of a sign with names, beside their length.
const NAMED_SIGN_BYTES: usize = 160;

/// Connections are named by their index. Times are milliseconds of the monotonic clock.
#[derive(Debug)]
pub enum Sign {
    Opened(Box<Attendee>),
    /// A PUBLISH. Pings and wills are no data.
    Data {
        connection: u32,
        at_ms: u64,
    },
    Closed {
        connection: u32,
        at_ms: u64,
        parting: Parting,
    },
    Quarantined {
        connection: u32,
        cause: Box<String>,
    },
    Sensor(Box<SensorMessage>),
}

/// A connected client.
#[derive(Debug)]
pub struct Attendee {
    pub connection: u32,
    pub identity: Identity,
    /// The transport of a client of another protocol.
    pub gateway: Option<&'static str>,
    /// A certificate has named the user.
    pub is_certified: bool,
    pub opened_ms: u64,
}

#[derive(Debug)]
pub struct SensorMessage {
    pub topic: String,
    pub payload: Vec<u8>,
    /// `None`: the message came by HTTP, from a driver or from a rule.
    pub publisher: Option<Attendee>,
    pub at_ms: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Parting {
    /// The client has sent DISCONNECT.
    Goodbye,
    Broken,
    /// Another connection has the client id now.
    Replaced,
    /// The client goes on at another node.
    Moved,
    /// An operator, a stop or an ended admission.
    #[default]
    ByNode,
}

#[derive(Debug, Default)]
pub struct Signs {
    pub signs: Vec<Sign>,
    /// The shard waits for its disk, and reads no messages.
    pub is_deaf: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Collector {
    /// `None` without a reader, and after an overflow.
    waiting: Option<Vec<Sign>>,
    bytes: usize,
    sensor_filters: Vec<String>,
    /// Of the connection that ends next.
    parting: Parting,
}

impl Collector {
    #[inline]
    pub(crate) fn has_sensors(&self) -> bool {
        !self.sensor_filters.is_empty()
    }

    pub(crate) fn is_of_sensor(&self, topic: &str) -> bool {
        self.sensor_filters.iter().any(|filter| pattern_matches(filter, topic))
    }

    /// `reason` is the name of a reason code.
    pub(crate) fn expect_parting(&mut self, reason: &str) {
        self.parting = match reason {
            "Success" => Parting::Goodbye,
            "SessionTakenOver" => Parting::Replaced,
            "UseAnotherServer" | "ServerMoved" => Parting::Moved,
            "ConnectionLost"
            | "KeepAliveTimeout"
            | "MalformedPacket"
            | "ProtocolError"
            | "PacketTooLarge"
            | "ReceiveMaximumExceeded"
            | "TopicAliasInvalid"
            | "PayloadFormatInvalid" => Parting::Broken,
            _ => Parting::ByNode,
        };
    }

    pub(crate) fn sign_opened(
        &mut self,
        session: u32,
        conn: ConnId,
        sessions: &Sessions,
        connections: &Connections,
        events: &mut Events,
    ) {
        if self.waiting.is_some()
            && let Some(attendee) = sessions.attendee(session, conn, connections)
        {
            let bytes = NAMED_SIGN_BYTES + attendee.identity.client_id.len();
            self.sign(Sign::Opened(attendee.into()), bytes, events);
        }
    }

    #[inline(never)]
    pub(crate) fn sign_data(&mut self, conn: ConnId, events: &mut Events, now: Now) {
        self.sign(Sign::Data { connection: conn.index(), at_ms: now.mono_ms }, 0, events);
    }

    pub(crate) fn sign_quarantined(
        &mut self,
        session: u32,
        cause: &str,
        sessions: &Sessions,
        events: &mut Events,
    ) {
        if let Some(conn) = sessions.get(session).and_then(|slot| slot.conn) {
            let sign =
                Sign::Quarantined { connection: conn.index(), cause: cause.to_owned().into() };
            self.sign(sign, cause.len(), events);
        }
    }

    fn sign(&mut self, sign: Sign, bytes: usize, events: &mut Events) {
        let Some(waiting) = &mut self.waiting else { return };
        if waiting.is_empty() {
            events.push_back(Event::Feed(Arc::from(SIGNS_SIGNAL)));
        }
        waiting.push(sign);
        self.bytes += size_of::<Sign>() + bytes;
        if self.bytes > SIGNS_BYTES_MAX {
            self.waiting = None;
        }
    }
}

impl Sessions {
    fn attendee(&self, session: u32, conn: ConnId, connections: &Connections) -> Option<Attendee> {
        let connection = connections.get(conn)?;
        let (gateway, is_certified) = connections.entrance(connection);
        Some(Attendee {
            connection: conn.index(),
            identity: self.get(session)?.identity(),
            gateway,
            is_certified,
            opened_ms: connection.traffic().moments_ms().0,
        })
    }
}

impl Shard {
    /// Collects signs from now on, beginning with the connected clients. Messages on the topics of these filters are signs of
    /// sensors. Earlier signs stay, and a connection may be reported twice.
    pub fn collect_signs(&mut self, sensor_filters: Vec<String>, now: Now) {
        self.set_now(now);
        if sensor_filters != self.signs.sensor_filters {
            self.signs.sensor_filters = sensor_filters;
            self.router.receivers_changed();
        }
        let connected =
            self.sessions.iter().filter_map(|(session, slot)| Some((session, slot.conn?)));
        let attendees = connected
            .filter_map(|(session, conn)| self.sessions.attendee(session, conn, &self.connections));
        // They are as many as the sessions, which have their own limit.
        let opened: Vec<Sign> = attendees.map(|attendee| Sign::Opened(attendee.into())).collect();
        self.signs.waiting.get_or_insert_default().extend(opened);
        self.events.push_back(Event::Feed(Arc::from(SIGNS_SIGNAL)));
    }

    /// Reports the connections of these client ids again, because they have become devices.
    pub fn repeat_signs(&mut self, client_ids: &[ByteString]) {
        for client_id in client_ids {
            if let Some(session) = self.sessions.of_client(client_id)
                && let Some(conn) = self.sessions[session].conn
            {
                self.signs.sign_opened(
                    session,
                    conn,
                    &self.sessions,
                    &self.connections,
                    &mut self.events,
                );
            }
        }
    }

    /// The signs since the last call. `None`: signs are lost, so call [`Shard::collect_signs`] again.
    pub fn take_signs(&mut self) -> Option<Signs> {
        self.signs.bytes = 0;
        let signs = std::mem::take(self.signs.waiting.as_mut()?);
        Some(Signs { signs, is_deaf: self.journal.is_busy() })
    }

    pub(crate) fn sign_closed(&mut self, session: u32, conn: ConnId) {
        let mut parting = std::mem::take(&mut self.signs.parting);
        if parting == Parting::Replaced {
            let place = self.node_of(&self.sessions[session].client_id);
            if place.is_some_and(|node| node != self.config.node) {
                parting = Parting::Moved;
            }
        }
        self.signs.sign(
            Sign::Closed { connection: conn.index(), at_ms: self.now.mono_ms, parting },
            0,
            &mut self.events,
        );
    }

    /// This node has accepted a message. An empty one only clears a retained message.
    pub(crate) fn sign_sensor(&mut self, message: &Message, from: Option<u32>) {
        if message.payload.is_empty()
            || !self.router.take_sensor_turn(&message.topic, &mut self.scheduler, self.now)
        {
            return;
        }
        let publisher = from.and_then(|from| {
            self.sessions.attendee(from, self.sessions.get(from)?.conn?, &self.connections)
        });
        let fits = message.payload.len() <= PAYLOAD_BYTES;
        let payload = if fits { message.payload.to_vec() } else { Vec::new() };
        let bytes = NAMED_SIGN_BYTES + message.topic.len() + payload.len();
        let (topic, at_ms) = (message.topic.to_string(), self.now.mono_ms);
        self.signs.sign(
            Sign::Sensor(SensorMessage { topic, payload, publisher, at_ms }.into()),
            bytes,
            &mut self.events,
        );
    }
}
