//! The operating system's services: clocks, entropy, memory, the service manager.

pub mod allocator;
pub mod clock;
pub mod memory;
pub mod random;
pub mod systemd;
pub mod tasks;
pub mod thread_guard;
