//! A placeholder for systems without `io_uring`, and for 32 bits. Each send is a system call of its own there.

use std::convert::Infallible;
use std::io;
use std::os::fd::RawFd;

/// Cannot be created.
pub struct SendRing(Infallible);

impl SendRing {
    /// Fails.
    ///
    /// # Errors
    /// Always: the system has no `io_uring`.
    pub fn new(_: usize) -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub fn sends_max(&self) -> usize {
        match self.0 {}
    }

    pub fn is_broken(&self) -> bool {
        match self.0 {}
    }

    pub fn sent(&self) -> std::iter::Empty<Option<usize>> {
        match self.0 {}
    }

    pub fn send<'a>(&mut self, _: impl Iterator<Item = (RawFd, &'a [u8])>) {
        match self.0 {}
    }
}
