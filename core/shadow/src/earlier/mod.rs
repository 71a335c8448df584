//! The adapter for the rows and the peers of earlier releases, which merge by time.
//!
//! These releases hold a *register* for each path: the last write, or a tombstone. A register names no writer, and its node
//! records nothing of what it has seen. So here:
//!
//! - A register that is absent removes nothing.
//! - A register removes the older values at, above and below its path, as at its own node.
//! - A request that drops a register leaves a tombstone with the register's own stamp.
//!
//! ```text
//!  registers: these rules      rows: the stored formats      frames: the formats of items      link: what such a peer is sent
//! ```

mod frames;
pub mod link;
mod registers;
mod rows;
