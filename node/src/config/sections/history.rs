//! The keys of `[history]`.

use crate::config::schema::Rule::Range;
use crate::config::schema::section;

section! {
    /// The history of chosen topics, for plots and `outpost history`.
    pub struct History {
        /// Topic filters of the messages to record, such as `"dev/#"`. A node records the messages that it has accepted
        /// itself. `outpost init` and `outpost dev` choose the topics of devices, hardware and shadows.
        pub topics: Vec<String> = Vec::new(), applies Now;
        /// Days for which messages are kept.
        pub messages_days: u32 = 30, if Range(1, 36_500), applies Now;
        /// Days for which the hourly minimum, mean and maximum of each number are kept.
        pub summaries_days: u32 = 400, if Range(1, 36_500), applies Now;
        /// Size of all files of the history, of which summaries get a quarter. The oldest files are then deleted
        /// (`outpost_history_files_removed_total`). Left out: 256 MB or 5 % of the disk, whichever is less.
        pub bytes_max: Option<u64> = None, if Range(1_000_000, 1 << 40), applies Now;
    }
}
