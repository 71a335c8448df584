//! The queue between a shard and its I/O threads: credits, order and closes. Nothing here has a thread, a socket or a
//! clock, so the simulator drives the same code as the node.
//!
//! ```text
//!  sockets ⇄ WorkerEnd ──Batch<ToShard>──▶ ShardEnd ⇄ Shard
//!                      ◀──Batch<ToWorker>──
//! ```
//! Each end fills one batch in a turn, and the driver carries batches over in their order. Both directions have a
//! limit for each connection. A worker reads only as many bytes as the connection has credit for. The shard hands over
//! only a window of output, which counts for the client's limits until the worker reports it as written.

mod backlog;
mod batch;
mod shard_end;
#[cfg(test)]
mod tests;
mod worker_end;

pub use batch::{Arrival, Batch, ToShard, ToWorker};
pub use shard_end::{ShardEnd, Tally};
pub use worker_end::{Order, WorkerEnd};

/// Bytes that a worker reads from one connection ahead of the shard. Lower: a fast publisher waits for its credit more
/// often; higher: more memory for each client while the disk is behind.
pub const INPUT_CREDIT_BYTES: usize = 64 * 1024;

/// The bytes of one connection that may be with its worker, for a write buffer of `out_bytes_max`.
pub fn output_window_bytes(out_bytes_max: usize) -> usize {
    (out_bytes_max / 8).max(1)
}
