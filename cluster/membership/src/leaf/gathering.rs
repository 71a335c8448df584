//! The frames that wait at one end of a leaf's link, so that they share a packet. Each packet costs 55 bytes and an answer of 63.
//!
//! | end | waits | until |
//! |---|---|---|
//! | leaf | readings, if its [`Metering`] says so | their time is over |
//! | hub | the acknowledgements of a trickle of events | an event comes after their time |
//!
//! Any other frame takes the waiting ones along, and nothing waits for a while afterwards. So no exchange stands behind a timer.

use std::sync::Arc;

use bytes::Bytes;
use outpost_model::{Message, QoS, topic};

use super::{CopyNote, Leaf, Metering, Role};
use crate::{Lane, PeerFrame};

/// Nothing waits for this time after the start of a link, or after a frame that is neither an event nor its acknowledgement.
const PROMPT_MS: u64 = 5_000;

/// The events that follow an acknowledgement so soon have waited for room in the window.
const WINDOW_MS: u64 = 250;

/// The hub's acknowledgements wait so much longer for an event whose answer they can join.
const LAST_CHANCE_MS: u64 = 10_000;

/// The cost of the readings that gather at a leaf, and of the events whose acknowledgement waits at a hub. Both together fit
/// the smallest window of 64 KiB.
const GATHERED_BYTES: usize = 32 << 10;
const UNACKNOWLEDGED_BYTES: usize = 8 << 10;

#[derive(Debug)]
pub struct Gathering {
    row: Arc<Leaf>,
    is_hub: bool,
    frames: Vec<(Lane, Bytes)>,
    /// When the first of the frames began to wait.
    since_ms: u64,
    /// The cost of the events that the frames carry or acknowledge.
    cost_bytes: usize,
    prompt_until_ms: u64,
    /// At a hub: the last QoS 0 message that it has confirmed.
    qos0: u64,
}

impl Gathering {
    /// For a link that came up at time 0. `None`: no frame ever waits at this end.
    pub fn new(peer: &Role) -> Option<Self> {
        let is_hub = matches!(peer, Role::Leaf(_));
        let row = peer.leaf().filter(|row| is_hub || row.metering.gather_s > 0)?;
        Some(Self {
            row: Arc::clone(row),
            is_hub,
            frames: Vec::new(),
            since_ms: 0,
            cost_bytes: 0,
            prompt_until_ms: PROMPT_MS,
            qos0: 0,
        })
    }

    /// Takes a frame with its bytes. `false`: the frame does not wait; send it behind those of [`Gathering::take`].
    pub fn offer(&mut self, frame: &PeerFrame, bytes: &Bytes, now_ms: u64) -> bool {
        let may_wait = if self.is_hub { self.is_slow_ack(frame) } else { self.is_reading(frame) };
        if !is_of_events(frame) {
            self.hurry_for(PROMPT_MS, now_ms);
        }
        if !may_wait || now_ms < self.prompt_until_ms || self.is_full() {
            return false;
        }
        if self.frames.is_empty() {
            self.since_ms = now_ms;
        }
        if self.is_hub {
            // An acknowledgement covers the earlier ones of its type.
            self.frames.retain(|(_, earlier)| earlier[..2] != bytes[..2]);
        }
        self.frames.push((frame.lane(), bytes.clone()));
        true
    }

    /// Notes a frame of the peer. `true`: send the frames of [`Gathering::take`] now.
    pub fn handle_received(&mut self, frame: &PeerFrame, now_ms: u64) -> bool {
        match frame {
            PeerFrame::Event { message, .. } if self.is_hub => {
                self.cost_bytes += message.cost_bytes();
                return !self.frames.is_empty()
                    && now_ms >= self.since_ms + self.metering().ack_wait_ms();
            }
            // The message may be a command, and its answer may be on any topic.
            PeerFrame::Event { .. } | PeerFrame::EventAhead { .. } => {
                self.hurry_for(PROMPT_MS.max(self.metering().gather_ms()), now_ms);
            }
            frame if is_of_events(frame) && !self.is_hub => {
                self.hurry_for(WINDOW_MS, now_ms);
                return false;
            }
            _ => self.hurry_for(PROMPT_MS, now_ms),
        }
        true
    }

    /// A leaf that wants its acknowledgements pings. `true`: send the frames of [`Gathering::take`] now.
    pub fn handle_ping(&mut self, now_ms: u64) -> bool {
        if self.is_hub {
            self.hurry_for(PROMPT_MS, now_ms);
        }
        self.is_hub
    }

    /// No further frame waits.
    pub fn end(&mut self) {
        self.prompt_until_ms = u64::MAX;
    }

    /// The time at which the frames of [`Gathering::take`] must be sent.
    pub fn poll_timeout(&self) -> Option<u64> {
        let metering = self.metering();
        let added_ms = if self.is_hub { metering.ack_wait_ms() + LAST_CHANCE_MS } else { 0 };
        (!self.frames.is_empty()).then(|| self.since_ms + metering.gather_ms() + added_ms)
    }

    /// The waiting frames, in their order.
    pub fn take(&mut self) -> Vec<(Lane, Bytes)> {
        self.cost_bytes = 0;
        std::mem::take(&mut self.frames)
    }

    fn metering(&self) -> &Metering {
        &self.row.metering
    }

    fn hurry_for(&mut self, time_ms: u64, now_ms: u64) {
        self.prompt_until_ms = self.prompt_until_ms.max(now_ms + time_ms);
    }

    fn is_full(&self) -> bool {
        self.cost_bytes >= if self.is_hub { UNACKNOWLEDGED_BYTES } else { GATHERED_BYTES }
    }

    /// A hub that restarts cannot recognize a QoS 0 message, so the confirmation of those never waits.
    fn is_slow_ack(&mut self, frame: &PeerFrame) -> bool {
        match frame {
            PeerFrame::EventAck { .. } => true,
            PeerFrame::CopyNote(CopyNote::Released { qos0, .. }) => {
                std::mem::replace(&mut self.qos0, *qos0) == *qos0
            }
            _ => false,
        }
    }

    fn is_reading(&mut self, frame: &PeerFrame) -> bool {
        let PeerFrame::Event { message, .. } = frame else { return false };
        self.cost_bytes += message.cost_bytes();
        let is_urgent = |filter: &String| topic::pattern_matches(filter, &message.topic);
        let lasts = message.expiry_s.is_none_or(|it| it / 2 >= self.metering().gather_s);
        is_plain_publish(message) && lasts && !self.metering().urgent.iter().any(is_urgent)
    }
}

/// An event in its turn, or an acknowledgement of events.
fn is_of_events(frame: &PeerFrame) -> bool {
    matches!(
        frame,
        PeerFrame::Event { .. }
            | PeerFrame::EventAck { .. }
            | PeerFrame::CopyNote(CopyNote::Released { .. })
    )
}

/// Whether a client has published the message, and nothing marks it as a state, a request or an answer.
fn is_plain_publish(message: &Message) -> bool {
    let is_of_client = message.properties.as_deref().is_some_and(|it| {
        it.publisher.is_some() && it.response_topic.is_none() && it.correlation_data.is_none()
    });
    is_of_client
        && !message.retain
        && message.qos < QoS::ExactlyOnce
        && !message.topic.starts_with('$')
}

#[cfg(test)]
mod tests {
    use outpost_model::{MessageId, MessageProperties, NodeId};

    use super::*;
    use crate::leaf::tests::site;
    use crate::wire;

    const CALM_MS: u64 = 100_000;

    #[test]
    fn only_the_plain_readings_of_clients_wait() {
        let waits = |change: fn(&mut Message)| offer(&mut at_leaf(), &event(change), CALM_MS);
        assert!(waits(|_| ()) && waits(|it| it.qos = QoS::AtMostOnce));
        assert!(!waits(|it| it.topic = "site/door/alarm".into()));
        assert!(!waits(|it| it.topic = "$events/device_alarm".into()));
        assert!(!waits(|it| it.retain = true) && !waits(|it| it.qos = QoS::ExactlyOnce));
        assert!(!waits(|it| it.expiry_s = Some(119)) && waits(|it| it.expiry_s = Some(120)));
        assert!(!waits(|it| it.properties = None), "the result of a rule");
        assert!(!waits(|it| it.properties.as_mut().unwrap().correlation_data = Some("7".into())));
    }

    #[test]
    fn readings_wait_from_the_first_one_and_until_they_fill_their_room() {
        let mut leaf = at_leaf();
        let reading = event(|_| ());
        assert!(!offer(&mut leaf, &reading, 0), "a link begins with its backlog");
        assert!(offer(&mut leaf, &reading, CALM_MS) && offer(&mut leaf, &reading, CALM_MS + 9));
        assert_eq!(leaf.poll_timeout(), Some(CALM_MS + 60_000));
        assert_eq!((leaf.take().len(), leaf.poll_timeout()), (2, None));
        let large = event(|it| it.payload = vec![0; GATHERED_BYTES / 2].into());
        assert_eq!([(); 2].map(|()| offer(&mut leaf, &large, CALM_MS)), [true, false]);
    }

    #[test]
    fn nothing_waits_for_a_whole_period_after_a_message_from_the_hub() {
        let mut leaf = at_leaf();
        let message = event(|_| ());
        assert!(leaf.handle_received(&message, CALM_MS));
        assert!(!offer(&mut leaf, &message, CALM_MS + 59_999));
        assert!(offer(&mut leaf, &message, CALM_MS + 60_000));
    }

    #[test]
    fn a_hub_answers_every_third_reading_of_a_trickle_with_its_last_acknowledgement() {
        let mut hub = Gathering::new(&Role::Leaf(Arc::new(site("site")))).unwrap();
        let mut sent = Vec::new();
        for seq in 1..=7 {
            let now_ms = CALM_MS + seq * 10_000;
            if hub.handle_received(&event(|_| ()), now_ms) {
                sent.extend(hub.take().into_iter().map(|(_, bytes)| bytes));
            }
            assert!(offer(&mut hub, &PeerFrame::EventAck { seq }, now_ms));
        }
        assert_eq!(sent, [3, 6].map(|seq| wire::encode(&PeerFrame::EventAck { seq }).unwrap()));
        assert_eq!(hub.poll_timeout(), Some(CALM_MS + 105_000));
    }

    #[test]
    fn a_hub_acknowledges_at_once_for_many_bytes_for_qos_0_and_after_a_ping() {
        let hub = || Gathering::new(&Role::Leaf(Arc::new(site("site")))).unwrap();
        let ack = PeerFrame::EventAck { seq: 1 };
        let mut busy = hub();
        let large = event(|it| it.payload = vec![0; UNACKNOWLEDGED_BYTES].into());
        busy.handle_received(&large, CALM_MS);
        assert!(!offer(&mut busy, &ack, CALM_MS));
        let mut pinged = hub();
        assert!(pinged.handle_ping(CALM_MS) && !offer(&mut pinged, &ack, CALM_MS));
        let released = |qos0| PeerFrame::CopyNote(CopyNote::Released { seq: 1, qos0 });
        assert_eq!([0, 5].map(|qos0| offer(&mut hub(), &released(qos0), CALM_MS)), [true, false]);
    }

    fn at_leaf() -> Gathering {
        let metering = Metering { gather_s: 60, urgent: vec!["+/+/alarm".into()], budget_bytes: 0 };
        Gathering::new(&Role::Hub(Arc::new(Leaf { metering, ..site("site") }))).unwrap()
    }

    fn offer(end: &mut Gathering, frame: &PeerFrame, now_ms: u64) -> bool {
        end.offer(frame, &wire::encode(frame).unwrap(), now_ms)
    }

    fn event(change: fn(&mut Message)) -> PeerFrame {
        let publisher = Some("meter".into());
        let mut message = Message {
            id: MessageId { node: NodeId(1), seq: 2 },
            topic: "site/meter/data".into(),
            payload: "21".into(),
            qos: QoS::AtLeastOnce,
            retain: false,
            properties: Some(Box::new(MessageProperties { publisher, ..Default::default() })),
            accepted_wall_ms: 3,
            expiry_s: None,
        };
        change(&mut message);
        PeerFrame::Event { seq: 2, message: Arc::new(message), target: None }
    }
}
