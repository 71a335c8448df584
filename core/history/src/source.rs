//! A recorded message has two parts: its *source*, which many messages share, and its entry.

use crate::bytes::{Put as _, Reader};

/// A *stamp* is the time in milliseconds, shifted by so many bits. The low bits order the messages of one millisecond.
pub(crate) const ORDER_BITS: u32 = 10;

/// Memory of an entry or a source beside its texts.
pub(crate) const OVERHEAD_BYTES: usize = 48;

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
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub stamp: u64,
    pub payload: Vec<u8>,
}

/// Receives the messages of files, one source at a time.
pub(crate) trait Visitor {
    fn wants(&mut self, source: &Source) -> bool;
    fn visit(&mut self, source: &Source, entries: Vec<Entry>);
}

impl Incoming<'_> {
    pub(crate) fn source(&self) -> Source {
        let Self { topic, client_id, user, qos, retain, is_time_uncertain, .. } = *self;
        Source {
            topic: topic.into(),
            client_id: client_id.into(),
            user: user.into(),
            qos,
            retain,
            is_time_uncertain,
        }
    }
}

impl Source {
    #[inline]
    pub fn is_of(&self, message: &Incoming<'_>) -> bool {
        (self.qos, self.retain) == (message.qos, message.retain)
            && self.is_time_uncertain == message.is_time_uncertain
            && self.topic == message.topic
            && self.client_id == message.client_id
            && self.user == message.user
    }

    pub fn write(&self, out: &mut Vec<u8>) {
        for text in [&self.topic, &self.client_id, &self.user] {
            out.put_bytes(text.as_bytes());
        }
        out.push(self.qos & 3 | u8::from(self.retain) << 2 | u8::from(self.is_time_uncertain) << 3);
    }

    pub fn read(from: &mut Reader<'_>) -> Option<Self> {
        let (topic, client_id, user) = (from.text()?, from.text()?, from.text()?);
        let flags = from.byte()?;
        Some(Self {
            topic: topic.to_owned(),
            client_id: client_id.to_owned(),
            user: user.to_owned(),
            qos: flags & 3,
            retain: flags & 4 != 0,
            is_time_uncertain: flags & 8 != 0,
        })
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
