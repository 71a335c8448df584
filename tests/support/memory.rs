//! The memory that a process takes for one large message.

/// Just within the default limits of a packet and of an HTTP body.
pub const LARGE_BYTES: usize = 3_900_000;

/// Copies of a message in a whole node: the growing buffer of the socket, the message, its row, and those of the store.
/// The allocator makes the figure vary between 2 and 7. A tree takes more than 80.
pub const COPIES_MAX: usize = 10;

/// A JSON array of [`LARGE_BYTES`].
pub fn large_array(item: &str) -> String {
    format!("[{}]", vec![item; LARGE_BYTES / (item.len() + 1)].join(","))
}

/// The growth of a process's peak of resident memory.
pub struct Peak {
    process: u32,
    before_bytes: usize,
}

impl Peak {
    pub fn from_now(process: u32) -> Self {
        std::fs::write(format!("/proc/{process}/clear_refs"), "5").expect("it is our child");
        Self { process, before_bytes: peak_bytes(process) }
    }

    /// Compares a restarted process with the earlier one.
    pub fn of_successor(self, process: u32) -> Self {
        Self { process, ..self }
    }

    /// Prints the growth in multiples of [`LARGE_BYTES`], and checks it.
    pub fn stays_below(&self, what: &str, copies: usize) {
        let bytes = peak_bytes(self.process).saturating_sub(self.before_bytes);
        println!("{what}: {:.1} times the message", bytes as f64 / LARGE_BYTES as f64);
        assert!(bytes < copies * LARGE_BYTES, "{what} takes {bytes} bytes");
    }
}

fn peak_bytes(process: u32) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).expect("it runs");
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("it runs");
    1_024 * line.trim().trim_end_matches(" kB").parse::<usize>().expect("a number")
}
