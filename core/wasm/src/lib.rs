//! Signed WebAssembly modules as bounded steps of rules.
