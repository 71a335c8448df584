//! The kernel's counts of a tunnel's TCP segments, which show the loss of its path.

use std::os::fd::RawFd;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Least time between two readings. Each is a system call.
const READ_EVERY: Duration = Duration::from_millis(100);

/// Segments with data that were sent, and the retransmissions among them. Clones share the counts.
#[derive(Debug, Clone, Default)]
pub(super) struct Segments(Arc<Mutex<[u64; 2]>>);

impl Segments {
    pub(super) fn counts(&self) -> [u64; 2] {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A function that updates the counts. Call it after writes, while the socket is open.
    pub(super) fn reader(&self, socket: RawFd) -> impl FnMut() + use<> {
        let (counts, mut read_at) = (Arc::clone(&self.0), Instant::now());
        move || {
            if read_at.elapsed() >= READ_EVERY
                && let Some(read) = read(socket)
            {
                read_at = Instant::now();
                *counts.lock().unwrap_or_else(PoisonError::into_inner) = read;
            }
        }
    }
}

/// Reads `struct tcp_info` of `linux/tcp.h`. The C libraries declare different parts of it, so the fields are taken by position.
#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "no safe crate in this program reads TCP_INFO")]
fn read(socket: RawFd) -> Option<[u64; 2]> {
    const TOTAL_RETRANS: usize = 25;
    const DATA_SEGS_OUT: usize = 39;
    let mut info = [0u32; DATA_SEGS_OUT + 1];
    let mut length = size_of_val(&info) as libc::socklen_t;
    let (level, name) = (libc::IPPROTO_TCP, libc::TCP_INFO);
    // SAFETY: the kernel writes at most `length` bytes to `info`, and any bytes are valid numbers.
    let result =
        unsafe { libc::getsockopt(socket, level, name, info.as_mut_ptr().cast(), &raw mut length) };
    let is_complete = result == 0 && length as usize == size_of_val(&info);
    is_complete.then(|| [info[DATA_SEGS_OUT].into(), info[TOTAL_RETRANS].into()])
}

#[cfg(not(target_os = "linux"))]
fn read(_: RawFd) -> Option<[u64; 2]> {
    None
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsRawFd;

    #[test]
    fn each_write_that_arrives_is_one_segment() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut sender = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut receiver, _) = listener.accept().unwrap();
        sender.set_nodelay(true).unwrap();
        for _ in 0..7 {
            sender.write_all(b"x").unwrap();
            receiver.read_exact(&mut [0]).unwrap();
        }
        let [sent, repeated] = super::read(sender.as_raw_fd()).expect("a TCP socket");
        assert_eq!(sent - repeated, 7);
    }
}
