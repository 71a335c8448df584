//! The protocol state of one client, for MQTT 3.1.1 and 5: takes packets and deliveries, returns effects.
//!
//! ```text
//!   connection ──Packet──▶ Session ──Effect::Publish──▶ shard routes, stores
//!                             ▲                             │ handle_accepted (durable)
//!   connection ◀──Send/Deliver┘ ◀── Outbound ◀── push ◀─────┘
//! ```
//! A session never waits. The shard delays `Effect::SendDurable` until all earlier writes of the session are on disk.

use bytestring::ByteString;
use outpost_model::{Now, QoS};

use crate::packet::{
    Ack, Connack, Connect, Disconnect, Packet, PacketId, Publish, ReasonCode, Suback, Subscribe,
    Unsubscribe, Version,
};
use crate::received::{Novelty, Received, ReceivedId};
pub use crate::session_limits::SessionLimits;
use crate::window::{Delivery, Outbound, Transmit};
use crate::wire::VARINT_MAX;

/// An acknowledgement of the wrong QoS, or out of order (§4.3).
const WRONG_ANSWER: Effect =
    Effect::Fail(ReasonCode::ProtocolError, "an acknowledgement that does not fit what was sent");

/// Actions for the shard, in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send at once.
    Send(Packet),
    /// Send once all earlier writes of this session are durable.
    SendDurable(Packet),
    Deliver {
        delivery: Delivery,
        /// Present for QoS 1 and 2.
        id: Option<PacketId>,
        dup: bool,
    },
    /// Route a message of the client. With a packet id, answer with [`Session::handle_accepted`]. The packet id of a
    /// QoS 2 message is recorded in the same batch as the message.
    Publish(Box<Publish>),
    /// Count a message of the client as refused. With a packet id, answer with [`Session::handle_accepted`].
    Refuse(Box<Publish>, ReasonCode),
    /// The client has exceeded the receive maximum at QoS 2, for the first time on this connection. Its messages are accepted.
    ExceededReceiveMax,
    /// Subscribe; answer with [`Session::handle_subscribed`].
    Subscribe(Subscribe),
    /// Unsubscribe; answer with [`Session::handle_unsubscribed`].
    Unsubscribe(Unsubscribe),
    /// Record that the client owns this QoS 2 delivery.
    Released(Delivery),
    /// A delivery is complete; delete it from disk.
    Done { delivery: Delivery, end: End },
    /// Record that this QoS 2 packet id of the client is free again.
    Forgotten(PacketId),
    /// Load deliveries from disk: from this sequence number, at most this many.
    Load(u64, usize),
    /// The client disconnects.
    Disconnected {
        /// Publish the will.
        will: bool,
        /// The new session expiry, if the client changed it.
        session_expiry_s: Option<u32>,
    },
    /// The client violated the protocol or a limit: send the reason (5 only) and close.
    Fail(ReasonCode, &'static str),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum End {
    /// The client acknowledged it.
    Delivered,
    /// The message expired before it was sent.
    Expired,
    /// The client refused it with a reason code.
    Refused,
    /// Too large for the client (MQTT-3.1.2-25).
    TooLarge,
}

/// State of the current connection.
#[derive(Debug, Clone)]
struct Link {
    version: Version,
    /// An excess over the receive maximum is not reported: 3.1.1 has none, mosquitto's bridges ignore it, or it was reported before.
    may_exceed: bool,
    /// The window at the start, and the size up to which it may grow.
    window_min: u16,
    window_max: u16,
    /// Boxed: few clients use aliases.
    #[allow(clippy::box_collection, reason = "one word instead of three in every session")]
    aliases: Option<Box<Vec<ByteString>>>,
    /// Unacknowledged publishes of this connection; those of earlier ones do not count (MQTT 5, §4.9).
    unacked: u16,
}

impl Link {
    /// The window for a message of so many bytes, or else for the next one in the queue.
    fn window(&self, outbound: &Outbound, bytes: Option<usize>, now_ms: u64) -> u16 {
        outbound.grown(bytes, now_ms).clamp(self.window_min.into(), self.window_max.into()) as u16
    }

    /// Enough of [`Link::window`] to decide on one more delivery. Most windows are nearly empty.
    #[inline]
    fn next_window(&self, outbound: &Outbound, bytes: Option<usize>, now_ms: u64) -> u16 {
        if outbound.in_flight() < usize::from(self.window_min) {
            return self.window_min;
        }
        self.window(outbound, bytes, now_ms)
    }

    fn settle_one(&mut self) {
        self.unacked = self.unacked.saturating_sub(1);
    }
}

/// The protocol state of one client. Lives as long as the MQTT session.
#[derive(Debug, Clone, Default)]
pub struct Session {
    link: Option<Link>,
    received: Received,
    pub outbound: Outbound,
}

impl Session {
    /// Restores a session: QoS 2 packet ids in use, and deliveries still to be loaded.
    pub fn from_disk(received: impl IntoIterator<Item = ReceivedId>, outbound: Outbound) -> Self {
        Self { link: None, received: Received::from_disk(received), outbound }
    }

    /// Packet ids of the client's half-finished QoS 2 messages.
    pub fn received(&self) -> impl Iterator<Item = PacketId> + '_ {
        self.received.ids()
    }

    /// One of these packet ids, as it is to be stored.
    pub fn received_id(&self, id: PacketId) -> ReceivedId {
        ReceivedId { id, checksum: self.received.checksum(id) }
    }

    /// Removes and returns these packet ids: the client no longer uses them.
    pub fn forget_received(&mut self) -> Vec<PacketId> {
        std::mem::take(&mut self.received).ids().collect()
    }

    /// The client may have begun a session at another node, and may use these packet ids for new messages.
    pub fn doubt_received(&mut self) {
        self.received.doubt();
    }

    pub fn is_connected(&self) -> bool {
        self.link.is_some()
    }

    /// Whether another QoS 1 or 2 message of the client is no new excess over the receive maximum.
    pub fn takes_publish(&self, limits: &SessionLimits) -> bool {
        self.link.as_ref().is_some_and(|link| link.unacked < limits.receive_max || link.may_exceed)
    }

    /// Whether a QoS 1 delivery with this sequence number would be sent at once.
    pub fn takes_at_once(&self, seq: u64, bytes: usize, now: Now) -> bool {
        self.link.as_ref().is_some_and(|link| {
            let window = link.next_window(&self.outbound, Some(bytes), now.mono_ms);
            self.outbound.takes_at_once(seq, window)
        })
    }

    /// The deliveries of this size that the client may have unacknowledged now. 0 while it is away.
    pub fn window(&self, bytes: usize, now: Now) -> u16 {
        self.link.as_ref().map_or(0, |link| link.window(&self.outbound, Some(bytes), now.mono_ms))
    }

    /// The client has completed so many deliveries. They count only if the window was at least half full.
    #[inline]
    pub fn handle_acks(&mut self, count: usize, limits: &SessionLimits, now: Now) {
        let was_in_flight = self.outbound.in_flight() + count;
        if let Some(link) = &self.link
            && was_in_flight > usize::from(link.window_min / 2)
            && link.window_min < link.window_max
        {
            self.outbound.grow(count as u32, limits.grown_bytes_max.unwrap_or(0), now.mono_ms);
        }
    }

    /// Whether a packet is the next step of a QoS 2 exchange. A client can send only three such packets for each message.
    pub fn awaits(&self, packet: &Packet) -> bool {
        match packet {
            Packet::Pubrec(ack) => self.outbound.awaits_pubrec(ack.packet_id),
            Packet::Pubrel(ack) => self.received.is_answered(ack.packet_id) == Some(true),
            Packet::Pubcomp(ack) => self.outbound.awaits_pubcomp(ack.packet_id),
            _ => false,
        }
    }

    /// Starts a connection; the content of the CONNACK is durable. `connack` holds the fields only the node knows:
    /// session present, assigned client id, expiry. Nothing may be sent before it (MQTT-3.2.0-1).
    pub fn handle_connect(
        &mut self,
        connect: &Connect,
        mut connack: Connack,
        limits: &SessionLimits,
        fx: &mut Vec<Effect>,
    ) {
        let five = connect.version == Version::V5;
        self.received.begin_connection();
        self.link = Some(Link {
            version: connect.version,
            may_exceed: !five || connect.bridge,
            window_min: limits.window_max(connect).min(limits.in_flight_max),
            window_max: limits.window_max(connect),
            aliases: None,
            unacked: 0,
        });
        if five {
            connack.receive_max = Some(limits.receive_max);
            connack.packet_max =
                (limits.packet_bytes_max < VARINT_MAX).then_some(limits.packet_bytes_max);
            connack.topic_alias_max =
                (limits.topic_alias_max > 0).then_some(limits.topic_alias_max);
            connack.server_keep_alive_s = keep_alive_override(connect.keep_alive_s, limits);
        }
        // MQTT 3.1 has no session present flag: the byte is reserved.
        connack.session_present &= connect.version != Version::V3;
        fx.push(Effect::Send(Packet::Connack(Box::new(connack))));
        self.outbound.restart();
    }

    /// Ends the connection; the session remains.
    pub fn handle_connection_lost(&mut self) {
        self.link = None;
        self.outbound.free_unused();
        self.received.free_unused();
    }

    /// Handles a packet of the client after CONNECT.
    pub fn handle_packet(
        &mut self,
        packet: Packet,
        limits: &SessionLimits,
        now: Now,
        fx: &mut Vec<Effect>,
    ) {
        match packet {
            Packet::Publish(publish) => self.handle_publish(publish, None, limits, fx),
            Packet::Puback(ack) => self.handle_puback(&ack, limits, now, fx),
            Packet::Pubrec(ack) => self.handle_pubrec(&ack, fx),
            Packet::Pubrel(ack) => self.handle_pubrel(&ack, fx),
            Packet::Pubcomp(ack) => self.handle_pubcomp(&ack, limits, now, fx),
            Packet::Subscribe(subscribe) => fx.push(Effect::Subscribe(subscribe)),
            Packet::Unsubscribe(unsubscribe) => fx.push(Effect::Unsubscribe(unsubscribe)),
            Packet::Pingreq => {
                // A client that pings has been idle: free unused memory.
                self.outbound.free_unused();
                self.received.free_unused();
                fx.push(Effect::Send(Packet::Pingresp));
            }
            Packet::Disconnect(disconnect) => fx.push(Effect::Disconnected {
                will: disconnect.reason != ReasonCode::Success,
                session_expiry_s: disconnect.session_expiry_s,
            }),
            Packet::Connect(_) => {
                fx.push(Effect::Fail(ReasonCode::ProtocolError, "a second CONNECT (MQTT-3.1.0-2)"))
            }
            Packet::Auth(_) => {
                fx.push(Effect::Fail(
                    ReasonCode::ProtocolError,
                    "AUTH without an authentication method (MQTT-4.12.0-1)",
                ));
            }
            Packet::Connack(_) | Packet::Suback(_) | Packet::Unsuback(_) | Packet::Pingresp => {
                fx.push(Effect::Fail(ReasonCode::ProtocolError, "a packet only a server may send"));
            }
        }
        self.transmit(now, fx);
    }

    /// `durable`: its row is written, and the delivery may stay on disk only. `waits`: it is not
    /// sent before [`Session::handle_rows_synced`].
    pub fn handle_delivery(
        &mut self,
        delivery: Delivery,
        durable: bool,
        waits: bool,
        now: Now,
        fx: &mut Vec<Effect>,
    ) {
        if delivery.qos == QoS::AtMostOnce {
            if self.link.is_some() {
                fx.push(Effect::Deliver { delivery, id: None, dup: false });
            }
            return;
        }
        self.outbound.push(delivery, durable, waits);
        self.transmit(now, fx);
    }

    /// A QoS 1 or 2 message of the client is durable, or was refused. `same_link`: it came over the current
    /// connection.
    pub fn handle_accepted(
        &mut self,
        id: PacketId,
        qos: QoS,
        reason: ReasonCode,
        same_link: bool,
        fx: &mut Vec<Effect>,
    ) {
        // Only a DISCONNECT has a code for the size (MQTT 5, §2.4).
        let code = match reason {
            ReasonCode::PacketTooLarge => ReasonCode::ImplementationSpecificError,
            other => other,
        };
        match qos {
            QoS::AtMostOnce => {}
            QoS::AtLeastOnce => {
                if let (Some(link), true) = (self.link.as_mut(), same_link) {
                    link.settle_one();
                    fx.push(Effect::Send(Packet::Puback(Ack::new(id, code))));
                }
            }
            QoS::ExactlyOnce => {
                // On a later connection too: the client has repeated the packet id and waits.
                if reason.is_error() {
                    self.received.remove(id);
                    self.link.iter_mut().for_each(Link::settle_one);
                    fx.push(Effect::Forgotten(id));
                } else {
                    self.received.answer(id);
                }
                // In 3.1.1 a PUBREC has no reason, and the client would not send the message again.
                let says = |link: &Link| link.version == Version::V5 || !reason.is_transient();
                if self.link.as_ref().is_some_and(says) {
                    fx.push(Effect::Send(Packet::Pubrec(Ack::new(id, code))));
                }
            }
        }
    }

    /// The rows of all deliveries below `upto` are durable.
    pub fn handle_rows_synced(&mut self, upto: u64, now: Now, fx: &mut Vec<Effect>) {
        self.outbound.handle_synced(upto);
        self.transmit(now, fx);
    }

    pub fn handle_subscribed(
        &mut self,
        packet_id: PacketId,
        reasons: Vec<ReasonCode>,
        fx: &mut Vec<Effect>,
    ) {
        let suback = Suback { packet_id, reasons, reason_string: None, user: Vec::new() };
        fx.push(Effect::SendDurable(Packet::Suback(suback)));
    }

    pub fn handle_unsubscribed(
        &mut self,
        packet_id: PacketId,
        reasons: Vec<ReasonCode>,
        fx: &mut Vec<Effect>,
    ) {
        let unsuback = Suback { packet_id, reasons, reason_string: None, user: Vec::new() };
        fx.push(Effect::SendDurable(Packet::Unsuback(unsuback)));
    }

    /// Sends as many deliveries as the client accepts, and loads more from disk when memory has room.
    pub fn transmit(&mut self, now: Now, fx: &mut Vec<Effect>) {
        let Some(link) = self.link.as_ref() else { return };
        while let window = link.next_window(&self.outbound, None, now.mono_ms)
            && let Some(next) = self.outbound.poll_transmit(window, now.wall_ms)
        {
            fx.push(match next {
                Transmit::Publish { delivery, id, dup } => {
                    Effect::Deliver { delivery, id: Some(id), dup }
                }
                Transmit::Pubrel(id) => {
                    Effect::Send(Packet::Pubrel(Ack::new(id, ReasonCode::Success)))
                }
                Transmit::Expired(delivery) => Effect::Done { delivery, end: End::Expired },
            });
        }
        if let Some((from, count)) = self.outbound.wants_load_ahead(now.mono_ms) {
            fx.push(Effect::Load(from, count));
        }
    }

    /// Completes a delivery that could not be sent to the client.
    pub fn skip(&mut self, id: PacketId, qos: QoS, end: End, fx: &mut Vec<Effect>) {
        if let Some(delivery) = self.outbound.handle_done(id, qos) {
            fx.push(Effect::Done { delivery, end });
        }
    }

    /// Handles a PUBLISH. With a `refusal` it is not routed, but its topic alias and packet id count.
    #[inline]
    pub fn handle_publish(
        &mut self,
        mut publish: Box<Publish>,
        refusal: Option<ReasonCode>,
        limits: &SessionLimits,
        fx: &mut Vec<Effect>,
    ) {
        let Some(link) = self.link.as_mut() else { return };
        if let Err((reason, text)) = resolve_alias(link, &mut publish, limits) {
            fx.push(Effect::Fail(reason, text));
            return;
        }
        if publish.qos == QoS::ExactlyOnce
            && let Some(id) = publish.packet_id
        {
            match self.received.novelty(id, &publish.payload, publish.dup) {
                Novelty::New => {}
                Novelty::Unanswered => return, // its PUBREC is on its way
                Novelty::Answered => {
                    let pubrec = Packet::Pubrec(Ack::new(id, ReasonCode::Success));
                    return fx.push(Effect::SendDurable(pubrec));
                }
            }
        }
        // Paho and MQTT.js send their whole backlog at once, and would do so again after a DISCONNECT. As in 3.1.1, the number of
        // packet ids bounds the state.
        if publish.qos == QoS::ExactlyOnce && !self.takes_publish(limits) {
            self.link.iter_mut().for_each(|link| link.may_exceed = true);
            fx.push(Effect::ExceededReceiveMax);
        }
        if publish.qos > QoS::AtMostOnce
            && let Some(link) = &mut self.link
        {
            link.unacked = link.unacked.saturating_add(1);
        }
        if publish.qos == QoS::ExactlyOnce
            && let Some(id) = publish.packet_id
        {
            self.received.begin(id, &publish.payload);
        }
        fx.push(match refusal {
            None => Effect::Publish(publish),
            Some(reason) => Effect::Refuse(publish, reason),
        });
    }

    fn handle_puback(&mut self, ack: &Ack, limits: &SessionLimits, now: Now, fx: &mut Vec<Effect>) {
        if self.outbound.contradicts(ack.packet_id, QoS::AtLeastOnce) {
            return fx.push(WRONG_ANSWER);
        }
        if let Some(delivery) = self.outbound.handle_done(ack.packet_id, QoS::AtLeastOnce) {
            let end = if ack.reason.is_error() { End::Refused } else { End::Delivered };
            fx.push(Effect::Done { delivery, end });
            self.handle_acks(1, limits, now);
        }
    }

    fn handle_pubrec(&mut self, ack: &Ack, fx: &mut Vec<Effect>) {
        if self.outbound.contradicts(ack.packet_id, QoS::ExactlyOnce) {
            return fx.push(WRONG_ANSWER);
        }
        if ack.reason.is_error() {
            if let Some(delivery) = self.outbound.handle_done(ack.packet_id, QoS::ExactlyOnce) {
                fx.push(Effect::Done { delivery, end: End::Refused });
            }
            return;
        }
        let pubrel = Packet::Pubrel(Ack::new(ack.packet_id, ReasonCode::Success));
        if let Some(delivery) = self.outbound.handle_pubrec(ack.packet_id) {
            fx.push(Effect::Released(delivery));
            fx.push(Effect::SendDurable(pubrel));
        } else {
            fx.push(Effect::Send(pubrel));
        }
    }

    fn handle_pubrel(&mut self, ack: &Ack, fx: &mut Vec<Effect>) {
        let id = ack.packet_id;
        if self.received.is_answered(id) == Some(false) {
            fx.push(Effect::Fail(
                ReasonCode::ProtocolError,
                "PUBREL before PUBREC was sent (MQTT-4.3.3-4)",
            ));
            return;
        }
        if self.received.remove(id) {
            self.link.iter_mut().for_each(Link::settle_one);
            fx.push(Effect::Forgotten(id));
        }
        fx.push(Effect::SendDurable(Packet::Pubcomp(Ack::new(id, ReasonCode::Success))));
    }

    fn handle_pubcomp(
        &mut self,
        ack: &Ack,
        limits: &SessionLimits,
        now: Now,
        fx: &mut Vec<Effect>,
    ) {
        let id = ack.packet_id;
        if self.outbound.contradicts(id, QoS::ExactlyOnce) || self.outbound.awaits_pubrec(id) {
            return fx.push(WRONG_ANSWER);
        }
        if let Some((delivery, end)) = self.outbound.handle_pubcomp(ack.packet_id) {
            fx.push(Effect::Done { delivery, end });
            self.handle_acks(1, limits, now);
        }
    }
}

/// The server's keep alive for a client whose own exceeds the limit (MQTT 5, §3.2.2.3.14).
pub fn keep_alive_override(asked_s: u16, limits: &SessionLimits) -> Option<u16> {
    let max = limits.keep_alive_s_max;
    (max > 0 && (asked_s == 0 || asked_s > max)).then_some(max)
}

/// The DISCONNECT for a client of version 5. A reason string is included only where the code is ambiguous; others are
/// in the log, and clients compare these few bytes with what they expect.
pub fn disconnect(reason: ReasonCode, text: &'static str) -> Packet {
    let vague = matches!(
        reason,
        ReasonCode::UnspecifiedError
            | ReasonCode::ImplementationSpecificError
            | ReasonCode::AdministrativeAction
    );
    Packet::Disconnect(Box::new(Disconnect {
        reason,
        reason_string: (vague && !text.is_empty()).then(|| ByteString::from_static(text)),
        ..Disconnect::default()
    }))
}

fn resolve_alias(
    link: &mut Link,
    publish: &mut Publish,
    limits: &SessionLimits,
) -> Result<(), (ReasonCode, &'static str)> {
    let Some(alias) = publish.topic_alias.take() else {
        return Ok(());
    };
    if alias == 0 || alias > limits.topic_alias_max {
        return Err((
            ReasonCode::TopicAliasInvalid, // unambiguous: above the maximum of the CONNACK (MQTT-3.3.2-9)
            "",
        ));
    }
    let index = usize::from(alias) - 1;
    if publish.topic.is_empty() {
        match link.aliases.as_deref().and_then(|aliases| aliases.get(index)) {
            Some(topic) if !topic.is_empty() => publish.topic = topic.clone(),
            _ => {
                return Err((
                    ReasonCode::ProtocolError,
                    "a topic alias that was never set (MQTT-3.3.4)",
                ));
            }
        }
    } else {
        let aliases = link.aliases.get_or_insert_default();
        if aliases.len() <= index {
            aliases.resize(index + 1, ByteString::new());
        }
        // Copied, so that the topic does not keep its packet in memory.
        aliases[index] = ByteString::from(publish.topic.to_string());
    }
    Ok(())
}
