//! The values that releases before 0.3 have stored, which merge by time.
//!
//! These releases stored a *register* for each path: the last write, or a tombstone. A register names no writer, and its node
//! recorded nothing of what it had seen. A register stays in its section, and travels with it, until its path is written again.
//!
//! - A register that is absent removes nothing.
//! - A register removes the older values at, above and below its path.
//! - A request that drops a register leaves a tombstone with the register's own stamp.
//!
//! ```text
//!  registers: these rules      rows: the stored formats      history: its rows
//! ```

pub(crate) mod history;
mod registers;
mod rows;
