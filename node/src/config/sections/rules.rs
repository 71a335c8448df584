//! The keys of `[rules]` and `[modules]`.

use std::path::PathBuf;

use crate::config::schema::Rule::Range;
use crate::config::schema::section;

section! {
    /// Limits of rules.
    pub struct Rules {
        /// Rules in the cluster. A further one is refused (`outpost_rules_refused_total`). Higher: more memory, and more
        /// work for each message that they match.
        pub rules_max: usize = 1_000, if Range(1, 100_000), applies Now;
        /// Bytes of one rule's state in memory, some 300 for a key. The rest is read from the disk when it is needed. A message that
        /// needs more fails (`outpost_rules_evaluations_total`). Lower: more reads; higher: more memory.
        pub state_bytes_max: usize = 4_194_304, if Range(1_024, 1 << 30), applies Now;
        /// Keys of one rule's state in memory, such as devices or open windows. The rest is read from the disk when it is needed
        /// (`outpost_rules_state_bytes`). Lower: more reads; higher: more memory.
        pub state_keys_max: usize = 10_000, if Range(1, 10_000_000), applies Now;
        /// Bytes of one rule's state on the disk, some 100 for a key, and at least `state_bytes_max`. A message for a new key then fails
        /// and is kept aside (`outpost_rules_state_refused_total`). Higher: a rule with ever new keys can take that much of the disk.
        pub state_disk_bytes_max: usize = 134_217_728, if Range(1_024, 1 << 31), applies Now;
        /// CPU time of a rule for one message. Five slower messages in a row quarantine the rule
        /// (`outpost_rules_quarantines_total`). Higher: one rule can delay the others for longer.
        pub message_cpu_ms_max: usize = 100, if Range(1, 10_000), applies Now;
        /// Failed messages that one rule keeps aside. The oldest is then dropped (`outpost_rules_aside_dropped_total`).
        /// Left out: the failed messages of all rules may take an eighth of the disk space for the node.
        pub aside_messages_max: Option<u64> = None, if Range(1, 1_000_000_000), applies Now;
        /// Seconds for which the nodes wait for the absent runner of a shared rule or of a kind of entities, before another one takes
        /// over (`outpost_rules_takeovers_total`). Lower: a short cut gives two runners; higher: results pause for longer.
        pub takeover_s: usize = 10, if Range(1, 86_400), applies Now;
        /// Seconds for which a window waits for the absent node that its messages are from. The window then closes, and the
        /// backlog gives a second result (`outpost_rules_windows_incomplete_total`). Higher: the last window of a lost site comes later.
        pub backlog_wait_s: usize = 86_400, if Range(1, 31_622_400), applies Now;
    }
}

section! {
    /// Signed WebAssembly modules, which rules call with `wasm()`.
    pub struct Modules {
        /// File with the public keys that may sign modules (PEM, Ed25519). A changed file is loaded automatically. Left
        /// out: the node runs no module.
        pub keys_file: Option<PathBuf> = None, applies Now;
        /// Fuel for one call or start of a module; an instruction takes about one unit
        /// (`outpost_modules_failures_total`). Lower: long computations are stopped; higher: an endless loop delays the
        /// other rules for longer.
        pub fuel_max: u64 = 3_000_000, if Range(1_000, 1_000_000_000), applies Now;
        /// Memory of one module (`outpost_modules_failures_total`). Lower: modules with a language runtime do not
        /// start; higher: each module can take that much.
        pub memory_bytes_max: usize = 1 << 20, if Range(64 << 10, 1 << 30), applies Now;
        /// Keys and values that one module keeps with `state_set` (`outpost_modules_failures_total`). Lower: state for
        /// fewer devices; higher: each module can take that much memory and disk.
        pub state_bytes_max: usize = 1 << 20, if Range(0, 1 << 30), applies Now;
    }
}
