//! The messages of other nodes on a shadow's topics, on their way to the shadow's device.
//!
//! Such a message may have waited out a cut, and its values may have lost the merge. So the message waits until this node has the
//! backlogs of its peers and the message's version. Then the device gets what still holds:
//!
//! | topic | the device gets |
//! |---|---|
//! | `update/accepted`, `update` | the values and nulls that agree with the shadow |
//! | `delete/accepted`, `delete` | the message, if the shadow is deleted |
//! | `get/accepted`, `delta`, `documents` | the message, if it has the shadow's version |

use std::collections::{BTreeMap, VecDeque};

use outpost_json::Text;
use outpost_model::Now;
use serde_json::Value;

use crate::event::Event;
use crate::key::{RequestKind, ShadowKey, parse_topic};
use crate::service::{Output, ShadowService};

/// Bytes of the answers of other nodes that wait for a merge before their devices get them. Further answers are dropped, and
/// `delta` and `documents` announce the merge alone. `outpost_shadows_outdated_total`
pub const FOREIGN_BYTES_MAX: usize = 4 << 20;

/// After this time a message is compared with the shadow although its version has not arrived.
const VERSION_WAIT_MS: u64 = 30_000;

/// What a message tells a device about its shadow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Statement {
    Update,
    Delete,
    /// The whole state, or the whole delta.
    Snapshot,
}

#[derive(Debug, Default)]
pub(crate) struct Foreign {
    /// No queue is empty.
    queues: BTreeMap<ShadowKey, VecDeque<Held>>,
    bytes: usize,
    pub due_ms: Option<u64>,
}

#[derive(Debug)]
struct Held {
    client: String,
    topic: String,
    payload: Vec<u8>,
    statement: Statement,
    /// `None`: a request.
    version: Option<u64>,
    deadline_ms: u64,
}

impl Statement {
    /// The shadow and the statement of a topic. `None` for `get`, for `rejected`, and for the topics of no shadow.
    pub fn of(topic: &str) -> Option<(ShadowKey, Self)> {
        let ((key, kind), answer) = match topic.rsplit_once('/')? {
            (request, last @ ("accepted" | "delta" | "documents")) => {
                (parse_topic(request)?, Some(last))
            }
            _ => (parse_topic(topic)?, None),
        };
        let statement = match (kind, answer) {
            (RequestKind::Get, None) => return None,
            (RequestKind::Update, None | Some("accepted")) => Self::Update,
            (RequestKind::Delete, _) => Self::Delete,
            _ => Self::Snapshot,
        };
        Some((key, statement))
    }
}

impl Held {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.client.len() + 2 * self.topic.len() + self.payload.len()
    }
}

impl ShadowService {
    /// Takes another node's message for a device. What holds of the message returns as [`Event::ForDevice`].
    pub fn handle_foreign(&mut self, client: &str, topic: &str, payload: &[u8], now: Now) {
        let Some((key, statement)) = Statement::of(topic) else { return };
        let held = Held {
            client: client.to_owned(),
            topic: topic.to_owned(),
            payload: payload.to_vec(),
            statement,
            version: version_of(payload).filter(|_| parse_topic(topic).is_none()),
            deadline_ms: now.mono_ms + VERSION_WAIT_MS,
        };
        if !self.foreign.queues.contains_key(&key) && self.can_compare(&key, &held, now) {
            self.pass_on(&key, held, now);
        } else if self.foreign.bytes + held.bytes() > FOREIGN_BYTES_MAX {
            self.stats.outdated += 1;
            self.then.push(Output::Event(Event::ForeignDropped { key }));
        } else {
            self.foreign.bytes += held.bytes();
            self.foreign.due_ms.get_or_insert(held.deadline_ms);
            self.foreign.queues.entry(key).or_default().push_back(held);
        }
        self.finish();
    }

    /// Passes on the messages that need not wait any longer.
    pub(crate) fn release_foreign(&mut self, now: Now) {
        let mut queues = std::mem::take(&mut self.foreign.queues);
        queues.retain(|key, queue| {
            while let Some(held) = queue.pop_front_if(|held| self.can_compare(key, held, now)) {
                self.foreign.bytes -= held.bytes();
                self.pass_on(key, held, now);
            }
            !queue.is_empty()
        });
        let deadlines = queues.values().filter_map(VecDeque::front).map(|held| held.deadline_ms);
        self.foreign.due_ms = deadlines.filter(|due_ms| *due_ms > now.mono_ms).min();
        self.foreign.queues = queues;
    }

    fn can_compare(&self, key: &ShadowKey, held: &Held, now: Now) -> bool {
        let version = self.shadows.facts(key).map(|facts| facts.version);
        if version.is_some() && held.version == version {
            return true;
        }
        let has_version = version.is_none() || held.version < version;
        let mut linked = self.peers_of(key).filter(|(_, peer)| peer.up && !peer.relayed).peekable();
        // Without a record here, a missing shadow is one that has no room.
        let is_merged = linked.peek().is_some()
            && linked
                .all(|(_, it)| it.has_reached_head() && !(version.is_some() && it.is_missing(key)));
        is_merged && (has_version || held.deadline_ms <= now.mono_ms)
    }

    fn pass_on(&mut self, key: &ShadowKey, held: Held, now: Now) {
        let Held { client, topic, payload, statement, version, .. } = held;
        let bytes = payload.len();
        // Nothing contradicts a message about a shadow of which this node has no record.
        let other = self.shadows.facts(key).filter(|facts| Some(facts.version) != version);
        let left = match (other.map(|facts| facts.exists), statement) {
            (None, _) | (Some(false), Statement::Delete) => Some(payload),
            (Some(true), Statement::Update) => {
                self.document(key, now).and_then(|document| agreeing_part(payload, &document))
            }
            _ => None,
        };
        self.stats.outdated += u64::from(left.as_ref().is_none_or(|left| left.len() != bytes));
        if let Some(payload) = left {
            self.then.push(Output::Event(Event::ForDevice { client, topic, payload }));
        }
    }
}

fn version_of(payload: &[u8]) -> Option<u64> {
    let message = Text::new(payload).ok()?;
    message.get("current").unwrap_or(message).get("version")?.as_str().parse().ok()
}

/// An update without the values that differ from the shadow's document. `None`: no value is left.
fn agreeing_part(update: Vec<u8>, document: &[u8]) -> Option<Vec<u8>> {
    let document: Value = serde_json::from_slice(document).ok()?;
    let mut message: Value = Text::new(&update).ok()?.parse().ok()?;
    let mut state = message.get("state")?.clone();
    if !keep_agreeing(&mut state, message.get_mut("metadata"), &document["state"]) {
        return None;
    }
    if state == message["state"] {
        return Some(update);
    }
    message["state"] = state;
    Some(message.to_string().into_bytes())
}

/// Returns whether anything is left.
fn keep_agreeing(written: &mut Value, metadata: Option<&mut Value>, current: &Value) -> bool {
    let Some(members) = written.as_object_mut() else {
        let is_cleared = current.as_object().is_some_and(serde_json::Map::is_empty);
        return written == current || (written.is_null() && is_cleared);
    };
    let mut metadata = metadata.and_then(Value::as_object_mut);
    members.retain(|name, value| {
        keep_agreeing(value, metadata.as_mut().and_then(|all| all.get_mut(name)), &current[name])
    });
    if let Some(metadata) = metadata {
        metadata.retain(|name, _| members.contains_key(name));
    }
    !members.is_empty()
}
