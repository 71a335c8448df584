//! The operating system's services: clocks, entropy, CPU, memory, the service manager.

pub mod allocator;
pub mod blocking;
pub mod cpu;
mod groups;
pub mod memory;
pub mod program;
pub mod random;
pub(crate) mod replacements;
pub mod systemd;
pub mod tasks;
pub mod terminal;
pub mod thread_guard;

pub use outpost_system::clock;
