//! The records that cross the queue. A connection is named by the id that its worker gave it.

use std::net::SocketAddr;

use bytes::Bytes;

use crate::ports::Origin;
use crate::shard::{ConnId, Incident};

/// An empty batch keeps allocations up to this size.
const KEEP_BYTES: usize = 512 * 1024;

/// A record of a worker.
#[derive(Debug)]
pub enum ToShard {
    Open(ConnId, Box<Arrival>),
    /// The next `count` bytes of the batch. `waits`: the worker reads no more until it gets a credit.
    Input {
        id: ConnId,
        count: u32,
        waits: bool,
    },
    /// The stream has taken `count` more bytes. `is_full`: it has not taken all.
    Written {
        id: ConnId,
        count: u32,
        is_full: bool,
    },
    /// The worker has tried to write this many bytes since its start, to all connections together.
    Tried(u64),
    /// Answers one [`ToWorker::Poll`]. The input that was in the sockets by then is before this record.
    Polled,
    /// The stream has failed at a limit on the size of its input.
    TooLarge(ConnId),
    /// The next input is a CONNECT, and the stream ends behind it.
    GivenUp(ConnId),
    /// The next input is the first one of a connection of this age.
    Old {
        id: ConnId,
        age_ms: u32,
    },
    /// The last record of a connection.
    Lost(ConnId),
    /// A handshake has failed.
    Refused(Box<Incident>),
}

/// A connection whose next bytes are MQTT.
#[derive(Debug)]
pub struct Arrival {
    pub origin: Origin,
    /// The time to connect counts from here.
    pub arrived_ms: u64,
}

/// A record of the shard.
#[derive(Debug)]
pub enum ToWorker {
    /// Write this many bytes, the next ones of the batch.
    Output(ConnId, u32),
    /// Write a large payload, which is not copied.
    Payload(ConnId, Box<Bytes>),
    /// This many more bytes may be read.
    Credit(ConnId, u32),
    /// The limits of a pending connection end.
    Opened(ConnId),
    /// Close the connection after its bytes are written.
    Close(ConnId),
    /// Close the connection without its unwritten bytes: the client has not read them in time.
    Abort(ConnId),
    /// The shard has no room for the connection from this address.
    Full(ConnId, Box<SocketAddr>),
    /// The shard waits for the reports about the bytes before this record.
    Report,
    /// Read the sockets now, and answer.
    Poll,
}

/// Records in their order, and the bytes that they refer to.
#[derive(Debug)]
pub struct Batch<R> {
    pub records: Vec<R>,
    pub bytes: Vec<u8>,
    /// The receiver has to be woken. Other batches can wait until it wakes for another reason.
    pub is_urgent: bool,
}

impl<R> Default for Batch<R> {
    fn default() -> Self {
        Self { records: Vec::new(), bytes: Vec::new(), is_urgent: false }
    }
}

impl<R> Batch<R> {
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Memory that the content takes.
    pub fn size_bytes(&self) -> usize {
        self.bytes.len() + size_of_val(self.records.as_slice())
    }

    /// Moves the content of `later` behind the content of this batch.
    pub fn append(&mut self, later: &mut Self) {
        if self.is_empty() {
            return std::mem::swap(self, later);
        }
        self.records.append(&mut later.records);
        self.bytes.extend_from_slice(&later.bytes);
        self.is_urgent |= later.is_urgent;
        later.clear();
    }

    pub(super) fn push_urgent(&mut self, record: R) {
        self.records.push(record);
        self.is_urgent = true;
    }

    pub(super) fn clear(&mut self) {
        self.records.clear();
        self.records.shrink_to(KEEP_BYTES / size_of::<R>());
        self.bytes.clear();
        self.bytes.shrink_to(KEEP_BYTES);
        self.is_urgent = false;
    }
}
