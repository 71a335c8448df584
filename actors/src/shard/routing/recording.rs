//! Copies of the accepted messages on chosen topics, for the history.
//!
//! The recording is no subscriber. It changes no reason code, draws no message from a peer, and makes nothing wait for the
//! disk. Its reader takes it in batches, and what does not fit meanwhile is counted.

use std::collections::BTreeMap;

use outpost_flow::Pressure;
use outpost_flow::shedding::Step;
use outpost_membership::timeline::property::StatedTime;
use outpost_model::{Message, QoS};
use outpost_mqtt::packet::Version;
use outpost_mqtt::plain::PlainRun;

use crate::cell::CellId;
use crate::channel::RecordedSenders;
use crate::held::Pace;
use crate::session::SessionId;
use crate::shard::{Event, History, Router, Scheduler, ShardConfig};

/// The name in the [`Event::Feed`] that announces the first message of a batch.
pub const RECORDING: &str = "recording";

/// The name in the [`Event::Feed`] that announces that a batch is no longer small.
pub const RECORDING_GROWN: &str = "recording-grown";

/// The reader may let a smaller batch wait.
const SMALL_BYTES: usize = 64 << 10;

/// Messages that wait for the history. From half of this on, each sender may add only 64 KiB. Further messages are left out
/// of the history, which shows a gap. Metric: `outpost_history_messages_lost_total`.
pub const RECORDING_BYTES_MAX: usize = 8 << 20;

/// Payload of a recorded message. A larger message is left out of the history, which shows a gap. Metric:
/// `outpost_history_messages_lost_total`.
pub const RECORDED_PAYLOAD_BYTES_MAX: usize = 64 << 10;

/// A batch. Its bytes are copies, because a reference would keep the whole read buffer of a connection in memory.
#[derive(Debug, Default)]
pub struct Recording {
    heads: Vec<Head>,
    texts: String,
    payloads: Vec<u8>,
    /// The bytes of each session in the second half of the batch.
    late_bytes: BTreeMap<Option<SessionId>, usize>,
    pub overload: Option<Missed>,
    pub too_large: Option<Missed>,
}

#[derive(Debug, Clone, Copy)]
struct Head {
    time: StatedTime,
    /// Of topic, client id, user and payload.
    lengths: [u32; 4],
    qos: QoS,
    retain: bool,
    is_of_leaf: bool,
    held_s: Option<u32>,
}

#[derive(Debug, Clone, Copy)]
pub struct Recorded<'a> {
    pub wall_ms: u64,
    pub is_time_uncertain: bool,
    /// The message has come from a leaf. Its time is that of its arrival there, and may be long ago.
    pub is_of_leaf: bool,
    /// The value is [held](crate::held) for at most so many seconds. 0: without a limit.
    pub held_s: Option<u32>,
    pub topic: &'a str,
    /// Empty for a message of the node itself.
    pub client_id: &'a str,
    /// Empty without a login.
    pub user: &'a str,
    pub qos: QoS,
    pub retain: bool,
    pub payload: &'a [u8],
}

#[derive(Debug, Clone, Copy)]
pub struct Missed {
    pub since_ms: u64,
    pub until_ms: u64,
    pub messages: u64,
}

impl Recording {
    pub fn messages(&self) -> impl Iterator<Item = Recorded<'_>> {
        let mut texts = &self.texts[..];
        let mut payloads = &self.payloads[..];
        self.heads.iter().map(move |head| {
            let (topic, client_id, user, payload);
            (topic, texts) = texts.split_at(head.lengths[0] as usize);
            (client_id, texts) = texts.split_at(head.lengths[1] as usize);
            (user, texts) = texts.split_at(head.lengths[2] as usize);
            (payload, payloads) = payloads.split_at(head.lengths[3] as usize);
            let Head { time, qos, retain, is_of_leaf, held_s, .. } = *head;
            Recorded {
                wall_ms: time.wall_ms,
                is_time_uncertain: time.is_uncertain,
                is_of_leaf,
                held_s,
                topic,
                client_id,
                user,
                qos,
                retain,
                payload,
            }
        })
    }

    pub fn is_empty(&self) -> bool {
        self.heads.is_empty() && self.overload.is_none() && self.too_large.is_none()
    }

    /// The second half is shared, so that one sender cannot push out the messages of all others.
    fn admits(&mut self, from: Option<SessionId>, bytes: usize) -> bool {
        if !(RECORDING_BYTES_MAX / 2..RECORDING_BYTES_MAX).contains(&self.bytes()) {
            return self.bytes() < RECORDING_BYTES_MAX;
        }
        let own = self.late_bytes.entry(from).or_default();
        *own = own.saturating_add(bytes);
        *own <= RECORDED_PAYLOAD_BYTES_MAX
    }

    fn bytes(&self) -> usize {
        self.heads.len() * size_of::<Head>() + self.texts.len() + self.payloads.len()
    }
}

impl Router {
    pub(crate) fn take_recording(&mut self) -> Recording {
        // The next batch is mostly as large as this one, and each growth of a buffer copies it.
        let Recording { heads, texts, payloads, .. } = &self.recording;
        let next = Recording {
            heads: Vec::with_capacity(heads.len()),
            texts: String::with_capacity(texts.len()),
            payloads: Vec::with_capacity(payloads.len()),
            ..Recording::default()
        };
        std::mem::replace(&mut self.recording, next)
    }
}

impl History<'_> {
    /// `from` is the publishing session.
    pub(crate) fn record(&mut self, message: &Message, from: Option<SessionId>) {
        let is_of_leaf = message.origin() != message.id;
        let time = self.clocks.time_to_record(is_of_leaf.then_some(message), self.now);
        let Message { qos, retain, .. } = *message;
        let seconds = |pace: Pace| u32::try_from(pace.limit_ms.div_ceil(1_000)).unwrap_or(0);
        let held_s = Pace::of(message).map(seconds);
        let head = Head { time, lengths: [0; 4], qos, retain, is_of_leaf, held_s };
        self.record_parts(head, &message.topic, &message.payload, from);
    }

    /// Records a run of QoS 0 messages, which the fast path passes on as bytes.
    #[inline(never)]
    pub(super) fn record_run(&mut self, run: PlainRun<'_>, version: Version, from: SessionId) {
        // A topic with a channel is valid UTF-8.
        let topic = str::from_utf8(run.topic).unwrap_or_default();
        for payload in run.payloads(version) {
            let time = self.clocks.time_to_record(None, self.now);
            let qos = QoS::AtMostOnce;
            let head =
                Head { time, lengths: [0; 4], qos, retain: false, is_of_leaf: false, held_s: None };
            self.record_parts(head, topic, payload, Some(from));
        }
    }

    fn record_parts(&mut self, head: Head, topic: &str, payload: &[u8], from: Option<SessionId>) {
        let is_short =
            self.budget.pressure() >= Pressure::Shed || self.diagnostics.sheds(Step::History);
        let batch = &mut self.router.recording;
        let wall_ms = head.time.wall_ms;
        if batch.is_empty() {
            self.events.push_back(Event::Feed(RECORDING.into()));
        }
        let is_large = payload.len() > RECORDED_PAYLOAD_BYTES_MAX;
        let bytes = size_of::<Message>() + topic.len() + payload.len();
        if is_large || is_short || !batch.admits(from, bytes) {
            let missed = if is_large { &mut batch.too_large } else { &mut batch.overload };
            let missed =
                missed.get_or_insert(Missed { since_ms: wall_ms, until_ms: wall_ms, messages: 0 });
            missed.until_ms = missed.until_ms.max(wall_ms);
            missed.messages += 1;
            return;
        }
        let slot = from.and_then(|session| self.sessions.get(session));
        let client_id = slot.map_or("", |slot| &*slot.client_id);
        let user = slot.and_then(|slot| slot.user.as_deref()).unwrap_or_default();
        let lengths = [topic.len(), client_id.len(), user.len(), payload.len()];
        let was_small = batch.bytes() < SMALL_BYTES;
        batch.heads.push(Head { lengths: lengths.map(|length| length as u32), ..head });
        batch.texts.extend([topic, client_id, user]);
        batch.payloads.extend_from_slice(payload);
        if was_small && batch.bytes() >= SMALL_BYTES {
            self.events.push_back(Event::Feed(RECORDING_GROWN.into()));
        }
    }
}

impl Scheduler {
    /// Whether the history keeps a message of a channel that has just named its recipients. `is_of_device` asks about its sender.
    #[inline]
    pub(crate) fn is_recording(
        &self,
        channel: CellId,
        config: &ShardConfig,
        is_of_device: impl FnOnce() -> bool,
    ) -> bool {
        !config.recorded.is_empty()
            && self.channel(channel).is_some_and(|channel| match channel.recorded_senders {
                RecordedSenders::None => false,
                RecordedSenders::Devices => is_of_device(),
                RecordedSenders::All => true,
            })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_leaves_room_for_other_senders() {
        let mut batch = Recording::default();
        while batch.admits(Some(SessionId::at(1)), 1_000) {
            batch.payloads.extend([0; 1_000]);
        }
        assert!(
            batch.bytes() > RECORDING_BYTES_MAX / 2 && batch.admits(Some(SessionId::at(2)), 1_000)
        );
        batch.payloads.resize(RECORDING_BYTES_MAX, 0);
        assert!(!batch.admits(Some(SessionId::at(3)), 1));
    }
}
