//! The binary `outpost`.

use std::process::ExitCode;

/// Returns memory after a storm of connections, unlike the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    outpost_cli::main()
}
