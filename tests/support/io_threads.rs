//! `OUTPOST_TEST_IO_THREADS=4 cargo e2e` gives every node of the tests four I/O threads. Only the tests read this variable.

/// The variable by which a node in a process of its own gets the number.
pub const OF_NODES: &str = "OUTPOST_LIMITS__IO_THREADS";

/// `None`: nodes have the default of this machine.
pub fn count() -> Option<usize> {
    let text = std::env::var("OUTPOST_TEST_IO_THREADS").ok()?;
    Some(text.parse().expect("OUTPOST_TEST_IO_THREADS is a number"))
}

/// The environment for a command that may start a node.
pub fn env() -> Option<(&'static str, String)> {
    count().map(|count| (OF_NODES, count.to_string()))
}
