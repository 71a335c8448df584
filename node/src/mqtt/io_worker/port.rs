//! The shard as an I/O worker sees it. Only bytes and connection ids cross this border, never packets.

use std::io;
use std::ops::DerefMut;
use std::sync::Arc;

use outpost_actors::out_buffer::OutBuffer;
use outpost_actors::ports::Origin;
use outpost_actors::shard::{ConnId, Incident, Received};
use outpost_flow::AdmissionLimits;

use crate::mqtt::listen::Listening;
use crate::mqtt::listen::handshake::Accepted;

/// Calls of a worker to the shard. The id of a closed connection is ignored, even when its index is in use again.
pub trait ShardPort: 'static {
    /// The limit on the rate of new connections, for each listener.
    fn admission(&self) -> AdmissionLimits;

    /// Passes a new TCP connection to an I/O thread. `Some`: this worker has to serve it.
    fn assign(&self, accepted: Accepted, _listening: &Arc<Listening>) -> Option<Accepted> {
        Some(accepted)
    }

    /// `None`: too many connections are open. The time to connect counts from `arrived_ms`.
    fn accept(&self, origin: Origin, arrived_ms: u64) -> Option<ConnId>;

    /// Bytes that may be read from a connection that is not paused. Never 0.
    fn credit(&self, _id: ConnId) -> usize {
        usize::MAX
    }

    /// Passes bytes to the shard, which reads at most `packets_max` packets.
    fn receive(&self, id: ConnId, bytes: &[u8], packets_max: usize) -> Received;

    fn connection_lost(&self, id: ConnId);

    /// Whether the pause of a connection is sure to end. Other pauses may last for ever.
    fn will_resume(&self, _id: ConnId) -> bool {
        false
    }

    /// A listener has refused a connection.
    fn refused(&self, _incident: Incident) {}

    /// The stream has failed at a limit on the size of its input.
    fn input_too_large(&self, _id: ConnId) {}

    /// The stream ends behind its CONNECT.
    fn connect_given_up(&self, _id: ConnId) {}

    /// The client has opened the connection this long before its first bytes were read.
    fn connect_is_old(&self, _id: ConnId, _age_ms: u32) {}

    /// Whether a connection stays pending, because its login needs more packets.
    fn reads_before_login(&self, _id: ConnId) -> bool {
        false
    }

    /// Lets `write` take from a connection's out buffer. `true`: the buffer is empty.
    ///
    /// # Errors
    /// The error of `write`.
    fn with_out_buffer(
        &self,
        id: ConnId,
        write: impl FnOnce(&mut OutBuffer) -> io::Result<bool>,
    ) -> io::Result<bool>;

    /// Drop the result before the next call to this port.
    fn output(&self) -> impl DerefMut<Target = impl Output>;
}

/// The out buffers of all connections, at the end of a turn.
pub trait Output {
    /// Number of connections with bytes to write.
    fn flushes_waiting(&self) -> usize;

    fn poll_flush(&mut self) -> Option<ConnId>;

    fn poll_flushes(&mut self, count_max: usize, into: &mut Vec<ConnId>);

    /// The bytes to write, when they are in one piece. They count for the client's limits until [`Output::written`].
    fn unwritten(&self, id: ConnId) -> Option<&[u8]>;

    /// Removes the first `count` bytes. `false`: some are left.
    fn written(&mut self, id: ConnId, count: usize) -> bool;
}
