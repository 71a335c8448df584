//! Rare edges, read by the broker's own thread while the port's thread sleeps. This saves each edge one wake-up.
//!
//! ```text
//!  port's thread: turn ─▶ lend the board ─▶ sleep ─▶ take it back ─▶ turn
//!  broker's thread:          readable ─▶ Board::poll ─▶ publish
//! ```
//! No driver runs there. A busy line, an error or a turn of the port ends the watch, and the port's thread reads again.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::Waker;
use crate::{Board, Bus};

/// Times in a second that one GPIO chip wakes the data thread. Above it the chip's own thread reads the edges for a
/// second. Lower: more edges take longer; higher: an oscillating line slows all clients.
const EDGE_WAKES_MAX: u32 = 500;

const SECOND: Duration = Duration::from_secs(1);

type Loan = Arc<Mutex<Option<Arc<dyn Board>>>>;

/// The broker's side. Dropping it returns the edges to the port's thread.
pub struct EdgeWatch {
    /// Holds no reference to the port, which therefore closes at once.
    ready: OwnedFd,
    loan: Loan,
    /// The start of this second, and its wake-ups.
    wakes: (Instant, u32),
    is_wanted: oneshot::Sender<()>,
    /// Last, so that the woken thread finds the channel closed.
    _port: WakeOnDrop,
}

/// The side of the port's thread.
#[derive(Default)]
pub(super) struct Lender {
    loan: Loan,
    watch: Option<(oneshot::Receiver<()>, Instant)>,
}

struct WakeOnDrop(Arc<Waker>);

impl EdgeWatch {
    /// Publishes the edges that have arrived, and never waits. `false`: drop the watch.
    pub fn handle_readable(&mut self) -> bool {
        if self.wakes.0.elapsed() >= SECOND {
            self.wakes = (Instant::now(), 0);
        }
        self.wakes.1 += 1;
        let loan = self.loan.lock();
        let Some(board) = loan.as_ref().filter(|_| self.wakes.1 <= EDGE_WAKES_MAX) else {
            return false;
        };
        let is_read = matches!(catch_unwind(AssertUnwindSafe(|| board.poll())), Ok(Ok(None)));
        let mut rest = [PollFd::new(&self.ready, PollFlags::IN)];
        is_read && poll(&mut rest, Some(&Timespec::default())) == Ok(0)
    }

    /// Ready when the port has closed.
    pub fn poll_ended(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.is_wanted.poll_closed(cx)
    }
}

impl AsFd for EdgeWatch {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.ready.as_fd()
    }
}

impl std::fmt::Debug for EdgeWatch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("EdgeWatch")
    }
}

impl Lender {
    /// [`Waker::wait`], with the board's edges left to the bus if it takes them.
    pub fn wait(
        &mut self,
        board: &Arc<dyn Board>,
        bus: &dyn Bus,
        waker: &Arc<Waker>,
        until: Option<Instant>,
    ) -> bool {
        let may_renew = self.watch.as_ref().is_none_or(|(_, began)| began.elapsed() >= SECOND);
        let is_new = !self.is_watched() && may_renew;
        *self.loan.lock() = Some(Arc::clone(board));
        if is_new && let Some(Ok(ready)) = board.fd().map(readiness) {
            let ((is_wanted, watch), now) = (oneshot::channel(), Instant::now());
            self.watch = Some((watch, now));
            let (loan, port) = (Arc::clone(&self.loan), WakeOnDrop(Arc::clone(waker)));
            bus.watch(EdgeWatch { ready, loan, wakes: (now, 0), is_wanted, _port: port });
        }
        let is_readable = waker.wait(board.fd().filter(|_| !self.is_watched()), until);
        *self.loan.lock() = None;
        is_readable
    }

    fn is_watched(&mut self) -> bool {
        self.watch.as_mut().is_some_and(|(watch, _)| watch.try_recv() == Err(TryRecvError::Empty))
    }
}

impl Drop for WakeOnDrop {
    fn drop(&mut self) {
        self.0.wake();
    }
}

/// A descriptor that is readable while `port` is.
#[cfg(target_os = "linux")]
fn readiness(port: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    use rustix::event::epoll;
    let ready = epoll::create(epoll::CreateFlags::CLOEXEC)?;
    epoll::add(&ready, port, epoll::EventData::new_u64(0), epoll::EventFlags::IN)?;
    Ok(ready)
}

#[cfg(not(target_os = "linux"))]
fn readiness(_: BorrowedFd<'_>) -> io::Result<OwnedFd> {
    Err(io::ErrorKind::Unsupported.into())
}
