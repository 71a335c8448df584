//! File descriptors: the number left for clients, and a reserve for refusing connections.

use std::fs::File;
use std::io;
use std::net::TcpStream;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::acceptor::Acceptor;

/// Descriptors kept for the store's files, peers, HTTP and the log; at most half of the system's limit. Lower: clients
/// take descriptors that the store needs, and it fails; higher: fewer clients.
const KEPT: u64 = 768;

/// Descriptors that the table is prepared for at most. Each takes eight bytes in the kernel.
const PREPARED: u64 = 1 << 17;

/// Raises the process's limit as far as the system allows.
pub fn raise_limit() {
    let limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        // In a sandbox that forbids this, the soft limit stays in force.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    }
}

/// Makes the kernel grow its table of descriptors now, for this many connections. Call it before other threads start: Linux
/// then stops the accepting thread for tens of milliseconds each time the table doubles, and connected clients wait.
pub fn prepare_table(connections: usize) {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let highest = (connections as u64 + KEPT).min(PREPARED).min(limit).saturating_sub(1);
    // After a failure the table grows on demand.
    let _ = rustix::io::fcntl_dupfd_cloexec(io::stderr(), highest as i32);
}

/// The number of client sockets that leave enough descriptors for the node.
pub fn sockets_max() -> usize {
    match getrlimit(Resource::Nofile).current {
        None => usize::MAX,
        Some(limit) => beside(limit),
    }
}

fn beside(limit: u64) -> usize {
    usize::try_from(limit - KEPT.min(limit / 2)).unwrap_or(usize::MAX)
}

/// A descriptor to release when no other is free. Without it, a waiting client could be neither accepted nor refused,
/// and the listener would stay ready for ever.
#[derive(Debug)]
pub struct Reserve(Option<File>);

impl Reserve {
    /// Opens a reserve.
    pub fn take() -> Self {
        Self(File::open("/dev/null").ok())
    }

    /// Releases the reserve and accepts one waiting client. Drop the stream before taking a new reserve.
    pub fn accept(self, listener: &Acceptor) -> Option<TcpStream> {
        self.0?;
        listener.accept_now()
    }
}

/// Whether the process or the system is out of descriptors (EMFILE, ENFILE).
pub fn is_exhausted(error: &io::Error) -> bool {
    use rustix::io::Errno;
    let code = error.raw_os_error();
    code == Some(Errno::MFILE.raw_os_error()) || code == Some(Errno::NFILE.raw_os_error())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_store_keeps_its_files_and_small_limits_are_halved() {
        assert_eq!(beside(1_048_576), 1_048_576 - 768);
        assert_eq!(beside(1_024), 512);
        assert_eq!(beside(0), 0);
    }
}
