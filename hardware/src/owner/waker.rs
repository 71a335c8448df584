//! The wait of a port's thread: for bytes of the port, for a time, or for another thread.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixDatagram;
use std::sync::atomic::{AtomicU8, Ordering::SeqCst};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, poll};

const BUSY: u8 = 0;
const ASLEEP: u8 = 1;
const WOKEN: u8 = 2;

pub(crate) struct Waker {
    state: AtomicU8,
    sender: UnixDatagram,
    receiver: UnixDatagram,
}

impl Waker {
    pub(super) fn new() -> io::Result<Self> {
        let (sender, receiver) = UnixDatagram::pair()?;
        sender.set_nonblocking(true)?;
        receiver.set_nonblocking(true)?;
        Ok(Self { state: AtomicU8::new(BUSY), sender, receiver })
    }

    /// Ends the present wait, or the next one.
    pub fn wake(&self) {
        if self.state.swap(WOKEN, SeqCst) == ASLEEP {
            let _ = self.sender.send(&[0]); // a full socket wakes the thread too
        }
    }

    /// Forgets earlier wake-ups. The caller looks at all devices afterwards.
    pub(super) fn reset(&self) {
        self.state.swap(BUSY, SeqCst);
    }

    /// Returns whether `port` is readable. The wait may end early.
    pub(super) fn wait(&self, port: Option<BorrowedFd<'_>>, until: Option<Instant>) -> bool {
        let mut timeout = until.map(|until| until.saturating_duration_since(Instant::now()));
        if self.state.swap(ASLEEP, SeqCst) == WOKEN {
            timeout = Some(Duration::ZERO);
        }
        // Linux prolongs a wait by up to 0.5 %. A long wait ends early, and a short one follows.
        let timeout = timeout.map(|all| if all.as_millis() > 100 { all / 100 * 99 } else { all });
        let own = self.receiver.as_fd();
        let mut fds =
            [own, port.unwrap_or(own)].map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN));
        let _ = poll(&mut fds, timeout.and_then(|timeout| timeout.try_into().ok()).as_ref());
        self.reset();
        if !fds[0].revents().is_empty() {
            let _ = self.receiver.recv(&mut [0]);
        }
        port.is_some() && !fds[1].revents().is_empty()
    }
}
