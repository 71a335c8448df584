//! The way of a packet from a socket to the shard: listeners, I/O workers and the data thread.

pub mod data_thread;
pub(crate) mod gateway;
pub mod io_threads;
pub mod io_worker;
pub mod listen;
