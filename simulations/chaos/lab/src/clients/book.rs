//! The record while it grows. All clients write into one book, which also tells them the phase of the run.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU8, AtomicU32, Ordering};

use outpost_chaos::judge::Plant;
use outpost_chaos::record::{
    Answer, Arrival, Client, ClientIndex, Kind, REMOVED, Record, Sent, Stray, Stream, StreamIndex,
    Window, weight,
};
use outpost_chaos::scenario::NodeIndex;
use outpost_chaos::timeline::Micros;
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;

use crate::view::Clock;

/// Unknown messages that the record keeps. One is enough for a violation.
const STRAYS_MAX: usize = 100;
/// Characters of such a message in the record.
const STRAY_CHARS_MAX: usize = 200;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// The clients publish until each subscriber has heard each of them.
    WarmUp,
    Work,
    /// The clients publish no more, and keep their connections.
    Quiet,
}

/// A stream and a number in it.
pub type Id = (StreamIndex, u32);

#[derive(Debug)]
pub struct Book {
    pub clock: Clock,
    record: Mutex<Record>,
    /// Taken only while `record` is held.
    topics: Mutex<HashMap<String, StreamIndex>>,
    phase: AtomicU8,
    /// One bit for each [`Plant`].
    planted: AtomicU32,
    fired: AtomicU32,
}

impl Book {
    pub fn new(clock: Clock) -> Self {
        let wall = outpost_system::clock::now().wall_ms;
        let epoch_ms = wall.saturating_sub(clock.now() / 1_000);
        Self {
            clock,
            record: Mutex::new(Record { epoch_ms, began: Micros::MAX / 2, ..Record::default() }),
            topics: Mutex::default(),
            phase: AtomicU8::new(Phase::WarmUp as u8),
            planted: AtomicU32::new(0),
            fired: AtomicU32::new(0),
        }
    }

    /// Take a time for a sorted list only while the record is held.
    pub fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock()
    }

    pub fn phase(&self) -> Phase {
        [Phase::WarmUp, Phase::Work, Phase::Quiet][usize::from(self.phase.load(Ordering::Relaxed))]
    }

    pub fn enter(&self, phase: Phase) {
        let mut record = self.record();
        match phase {
            Phase::WarmUp => {}
            Phase::Work => record.began = self.clock.now(),
            Phase::Quiet => record.quiet = Some(self.clock.now()),
        }
        self.phase.store(phase as u8, Ordering::Relaxed);
    }

    pub fn plant(&self, plant: Plant) {
        self.planted.fetch_or(1 << plant as u32, Ordering::Relaxed);
    }

    pub fn is_planted(&self, plant: Plant) -> bool {
        self.planted.load(Ordering::Relaxed) & (1 << plant as u32) != 0
    }

    /// Notes that a planted bug has struck. True at the first time.
    pub fn fire(&self, plant: Plant) -> bool {
        self.is_planted(plant)
            && self.fired.fetch_or(1 << plant as u32, Ordering::Relaxed) & (1 << plant as u32) == 0
    }

    pub fn has_fired(&self, plant: Plant) -> bool {
        self.fired.load(Ordering::Relaxed) & (1 << plant as u32) != 0
    }

    pub fn add_client(&self, client: Client) -> ClientIndex {
        let mut record = self.record();
        record.clients.push(client);
        record.clients.len() - 1
    }

    /// The stream of a topic. The first call creates it.
    pub fn stream(&self, topic: &str, kind: Kind, qos: u8) -> StreamIndex {
        let mut record = self.record();
        *self.topics.lock().entry(topic.to_owned()).or_insert_with(|| {
            record.streams.push(Stream::new(topic, kind, qos));
            record.streams.len() - 1
        })
    }

    pub fn find(&self, topic: &str) -> Option<StreamIndex> {
        let _record = self.record();
        self.topics.lock().get(topic).copied()
    }

    /// Notes a message that is about to be sent. With `may_remove`, each second message is a removal.
    pub fn send(
        &self,
        stream: StreamIndex,
        client: ClientIndex,
        node: NodeIndex,
        may_remove: bool,
    ) -> (Id, bool) {
        let mut record = self.record();
        let Stream { sent, qos, .. } = &mut record.streams[stream];
        let number = sent.len() as u32;
        let at = self.clock.now();
        let removes = may_remove && number % 2 == 1;
        sent.push(Sent {
            client: client as u32,
            node: node as u16,
            removes,
            qos: *qos,
            expires: false,
            at,
            answer: Answer::None,
        });
        ((stream, number), removes)
    }

    /// Notes an answer with this reason code of MQTT. Only the first answer counts.
    pub fn answer(&self, (stream, number): Id, code: u8) {
        let mut record = self.record();
        let at = self.clock.now();
        let sent = record.streams.get_mut(stream).and_then(|it| it.sent.get_mut(number as usize));
        let Some(sent) = sent.filter(|it| it.answer == Answer::None) else { return };
        if code >= 0x80 {
            sent.answer = Answer::Refused(at, code);
        } else {
            sent.answer = Answer::Acknowledged(at);
            record.acknowledgements.push((at, stream as u32, number));
        }
    }

    /// Whether the message was sent after the warm-up.
    pub fn is_judged(&self, (stream, number): Id) -> bool {
        let record = self.record();
        let sent = record.streams.get(stream).and_then(|it| it.sent.get(number as usize));
        sent.is_some_and(|it| it.at >= record.began)
    }

    /// Notes a message that a client has received.
    pub fn receive(
        &self,
        client: ClientIndex,
        node: NodeIndex,
        topic: &str,
        payload: &[u8],
        is_retained_copy: bool,
    ) {
        let json: Value = serde_json::from_slice(payload).unwrap_or_default();
        if topic.starts_with("$aws/") {
            let token = json["clientToken"].as_str().and_then(|it| it.split_once(':'));
            if let Some((Ok(stream), Ok(number))) = token.map(|it| (it.0.parse(), it.1.parse())) {
                self.answer((stream, number), 0);
            }
            return;
        }
        let id =
            if payload.is_empty() { self.find(topic).map(|it| (it, REMOVED)) } else { id(&json) };
        let mut record = self.record();
        let at = self.clock.now();
        if topic.ends_with("/chaos/window") {
            if let Some(window) = window(&json, !topic.starts_with("results/"), at) {
                return record.windows.push(window);
            }
        } else if let Some((stream, number)) = id
            && let Some(known) = record.streams.get(stream).filter(|it| it.topic == topic)
            && (number == REMOVED || (number as usize) < known.sent.len())
        {
            let stream = stream as u32;
            let client = client as u32;
            let node = node as u16;
            let qos = known.qos; // all clients subscribe with QoS 2
            return record.arrivals.push(Arrival {
                at,
                stream,
                number,
                client,
                node,
                qos,
                is_retained_copy,
            });
        }
        if record.strays.len() < STRAYS_MAX {
            let text = format!("{topic} {}", String::from_utf8_lossy(payload));
            record.strays.push(Stray {
                at,
                client,
                text: text.chars().take(STRAY_CHARS_MAX).collect(),
            });
        }
    }
}

/// Such as `{"s":4,"n":9,"v":3}`: the stream, the number, and the value that the rules add up.
pub fn payload((stream, number): Id) -> String {
    format!(r#"{{"s":{stream},"n":{number},"v":{}}}"#, weight(number))
}

pub fn id(json: &Value) -> Option<Id> {
    Some((json["s"].as_u64()?.try_into().ok()?, json["n"].as_u64()?.try_into().ok()?))
}

fn window(json: &Value, at_site: bool, at: Micros) -> Option<Window> {
    let number = |key: &str| json[key].as_u64();
    Some(Window {
        stream: number("s")?.try_into().ok()?,
        at_site,
        first: number("lowest")?.try_into().ok()?,
        last: number("highest")?.try_into().ok()?,
        start_ms: number("start_ms")?,
        count: number("messages")?,
        sum: number("total")?,
        at,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_sent_message_on_its_own_topic_is_an_arrival() {
        let book = Book::new(Clock::start());
        let stream = book.stream("a/chaos/q1/d", Kind::Plain, 1);
        let (id, _) = book.send(stream, 0, 0, false);
        book.receive(0, 0, "a/chaos/q1/d", payload(id).as_bytes(), false);
        book.receive(0, 0, "b/chaos/q1/d", payload(id).as_bytes(), false);
        book.receive(0, 0, "a/chaos/q1/d", payload((stream, 1)).as_bytes(), false);
        book.receive(0, 0, "a/chaos/window", b"\xff{", false);
        book.receive(
            0,
            0,
            "$aws/things/t/shadow/update/accepted",
            br#"{"clientToken":"9:9"}"#,
            false,
        );
        let record = book.record();
        assert_eq!((record.arrivals.len(), record.strays.len()), (1, 3));
        assert_eq!(record.strays[0].text, r#"b/chaos/q1/d {"s":0,"n":0,"v":1}"#);
    }
}
