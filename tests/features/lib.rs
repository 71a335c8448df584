//! An empty library. `Cargo.toml` explains the purpose of the package.
