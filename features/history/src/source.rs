//! A recorded message has two parts: its *source*, which many messages share, and its entry.

use crate::bytes::{Put as _, Reader};

/// A *stamp* is the time in milliseconds, shifted by so many bits. The low bits order the messages of one millisecond.
pub(crate) const ORDER_BITS: u32 = 10;

/// Memory of an entry or a source beside its texts.
pub(crate) const OVERHEAD_BYTES: usize = 48;

/// In the byte of a source's flags, above QoS, retain and an uncertain time.
const HELD: u8 = 0x10;
const LATE: u8 = 0x20;
const END: u8 = 0x40;
/// Releases up to 0.3 have not marked held values, and have not set this bit.
const MARKED: u8 = 0x80;

/// The limit of an unmarked wired value: the default heartbeat, with the time by which it may be late.
const UNMARKED_HELD_S: u32 = 92;

/// A message that the node has accepted.
#[derive(Debug, Clone, Copy, Default)]
pub struct Incoming<'a> {
    pub wall_ms: u64,
    pub is_time_uncertain: bool,
    pub topic: &'a str,
    /// Empty for a message of the node itself.
    pub client_id: &'a str,
    /// Empty without a login.
    pub user: &'a str,
    pub qos: u8,
    pub retain: bool,
    /// The source publishes only changes, so the value holds until the next message, for at most so many seconds. 0: without a limit.
    pub held_s: Option<u32>,
    pub payload: &'a [u8],
}

#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Source {
    pub topic: String,
    pub client_id: String,
    pub user: String,
    pub qos: u8,
    pub retain: bool,
    pub is_time_uncertain: bool,
    pub held_s: Option<u32>,
    /// A held value has come from another node, which goes on while this node is off.
    pub is_late: bool,
    /// The entries are no messages, but the times at which a held value has become unknown.
    pub is_end: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub stamp: u64,
    pub payload: Vec<u8>,
}

/// Receives the messages of files, one source at a time.
pub(crate) trait Visitor {
    /// Whether any source in a range of topics may be wanted. A range without an end has all further topics.
    fn wants_range(&self, _first: &str, _last: Option<&str>) -> bool {
        true
    }

    fn wants(&mut self, source: &Source) -> bool;
    fn visit(&mut self, source: &Source, entries: Vec<Entry>);
}

impl Incoming<'_> {
    pub(crate) fn source(&self, is_late: bool) -> Source {
        let Self { topic, client_id, user, qos, retain, is_time_uncertain, held_s, .. } = *self;
        Source {
            topic: topic.into(),
            client_id: client_id.into(),
            user: user.into(),
            qos,
            retain,
            is_time_uncertain,
            held_s,
            is_late: is_late && held_s.is_some(),
            is_end: false,
        }
    }
}

impl Source {
    #[inline]
    pub fn is_of(&self, message: &Incoming<'_>) -> bool {
        (self.qos, self.retain) == (message.qos, message.retain)
            && self.is_time_uncertain == message.is_time_uncertain
            && self.held_s == message.held_s
            && !self.is_end
            && self.topic == message.topic
            && self.client_id == message.client_id
            && self.user == message.user
    }

    pub fn write(&self, out: &mut Vec<u8>) {
        for text in [&self.topic, &self.client_id, &self.user] {
            out.put_bytes(text.as_bytes());
        }
        let bits = [
            (self.retain, 4),
            (self.is_time_uncertain, 8),
            (self.held_s.is_some(), HELD),
            (self.is_late, LATE),
            (self.is_end, END),
        ];
        let set = bits.iter().filter(|(is_set, _)| *is_set);
        out.push(set.fold(self.qos & 3 | MARKED, |flags, (_, bit)| flags | bit));
        if let Some(held_s) = self.held_s {
            out.put(held_s.into());
        }
    }

    pub fn read(from: &mut Reader<'_>) -> Option<Self> {
        let topic = from.text()?;
        let client_id = from.text()?;
        let user = from.text()?;
        let flags = from.byte()?;
        let retain = flags & 4 != 0;
        let held_s = if flags & HELD == 0 {
            let is_unmarked = flags & MARKED == 0 && retain && client_id.is_empty();
            (is_unmarked && is_usual_wired_value(topic)).then_some(UNMARKED_HELD_S)
        } else {
            Some(from.number()?.try_into().ok()?)
        };
        Some(Self {
            topic: topic.to_owned(),
            client_id: client_id.to_owned(),
            user: user.to_owned(),
            qos: flags & 3,
            retain,
            is_time_uncertain: flags & 8 != 0,
            held_s,
            is_late: flags & LATE != 0,
            is_end: flags & END != 0,
        })
    }

    /// The time from which a held value is unknown, unless a further message has come.
    pub fn held_until_ms(&self, time_ms: u64) -> u64 {
        match self.held_s {
            Some(seconds @ 1..) => time_ms.saturating_add(u64::from(seconds) * 1_000),
            _ => u64::MAX,
        }
    }

    /// The topic, and the login that has marked a value as held. The removal of a device that they name ends the value.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let has_login = self.held_s.is_some() && !self.user.is_empty();
        std::iter::once(&*self.topic).chain(has_login.then_some(&*self.user))
    }

    pub fn bytes(&self) -> usize {
        self.topic.len() + self.client_id.len() + self.user.len() + 3 * OVERHEAD_BYTES
    }
}

impl Entry {
    pub fn wall_ms(&self) -> u64 {
        self.stamp >> ORDER_BITS
    }
}

/// Whether a topic is that of a wired value with the default prefix, also below the prefix of a site.
fn is_usual_wired_value(topic: &str) -> bool {
    topic.rsplit('/').nth(2) == Some("hw") && !topic.ends_with("/availability")
}
