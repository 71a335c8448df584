//! The section `[modules]`.

use std::path::PathBuf;

use outpost_release::PublicKey;
use outpost_wasm::Limits;

use crate::config::schema::Rule::Range;
use crate::config::schema::section;
use crate::features::firmware::keys::read_public;

section! {
    /// Signed WebAssembly modules, which rules call with `wasm()`.
    pub struct Section {
        /// File with the public keys that may sign modules (PEM, Ed25519). A changed file is loaded automatically. Left
        /// out: the node runs no module.
        pub keys_file: Option<PathBuf> = None, applies Now;
        /// Fuel for one call or start of a module; an instruction takes about one unit
        /// (`outpost_modules_failures_total`). Lower: long computations are stopped; higher: an endless loop delays the
        /// other rules for longer.
        pub fuel_max: u64 = Limits::default().fuel_max, if Range(1_000, 1_000_000_000), applies Now;
        /// Memory of one module (`outpost_modules_failures_total`). Lower: modules with a language runtime do not
        /// start; higher: each module can take that much.
        pub memory_bytes_max: usize = Limits::default().memory_bytes_max, if Range(64 << 10, 1 << 30), applies Now;
        /// Keys and values that one module keeps with `state_set` (`outpost_modules_failures_total`). Lower: state for
        /// fewer devices; higher: each module can take that much memory and disk.
        pub state_bytes_max: usize = Limits::default().state_bytes_max, if Range(0, 1 << 30), applies Now;
    }
}

/// The section with the content of its key file.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Settings {
    pub keys: Result<Vec<PublicKey>, String>,
    pub limits: Limits,
}

impl Section {
    pub(super) fn read(&self) -> Settings {
        let Self { keys_file, fuel_max, memory_bytes_max, state_bytes_max } = self.clone();
        let keys = keys_file.as_deref().map_or(Ok(Vec::new()), read_public);
        Settings {
            keys: keys.map_err(|why| why.to_string()),
            limits: Limits { fuel_max, memory_bytes_max, state_bytes_max },
        }
    }
}

impl Settings {
    /// An unreadable file trusts no key.
    pub(super) fn trusted(&self) -> &[PublicKey] {
        self.keys.as_deref().unwrap_or_default()
    }
}
