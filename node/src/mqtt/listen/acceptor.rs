//! Accepts connections from a listening socket.

use std::future::poll_fn;
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::rc::Rc;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::mqtt::io_worker::{Reactor, Watch};
use crate::system::clock::now_us;

/// A listening socket on the thread that serves it.
#[derive(Debug)]
pub struct Acceptor {
    listener: TcpListener,
    watch: Watch,
    /// A connection was accepted since the last event of the system. There may be more.
    has_taken: bool,
    /// The time at which the last accept stopped waiting.
    woke_us: u64,
}

impl Acceptor {
    /// Accepts from a non-blocking listening socket.
    pub fn new(listener: TcpListener, reactor: &Rc<Reactor>) -> Self {
        Self { listener, watch: Watch::new(reactor), has_taken: false, woke_us: 0 }
    }

    /// The next connection, non-blocking.
    ///
    /// # Errors
    /// The system's error, of this connection or of the socket.
    pub async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        loop {
            poll_fn(|cx| self.watch.poll_readable(cx)).await;
            self.woke_us = now_us();
            // A fruitless accept makes the system create and drop a socket, which costs ten times as much as a poll.
            if self.has_taken && !is_one_waiting(&self.listener) {
                self.has_taken = false;
                self.watch.drained(&self.listener)?;
                continue;
            }
            match self.listener.accept() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.has_taken = false;
                    self.watch.drained(&self.listener)?;
                }
                accepted => {
                    let (stream, remote) = accepted?;
                    self.has_taken = true;
                    stream.set_nonblocking(true)?;
                    return Ok((stream, remote));
                }
            }
        }
    }

    /// The work of the accept that has just returned, microseconds.
    pub fn took_us(&self) -> u64 {
        now_us() - self.woke_us
    }

    /// Whether a connection waits now.
    pub fn has_waiting(&self) -> bool {
        is_one_waiting(&self.listener)
    }

    /// A connection that waits now.
    pub fn accept_now(&self) -> Option<TcpStream> {
        self.listener.accept().ok().map(|(stream, _)| stream)
    }
}

/// When the system gives no answer, the caller's accept finds out.
fn is_one_waiting(listener: &TcpListener) -> bool {
    let mut sockets = [PollFd::new(listener, PollFlags::IN)];
    !matches!(poll(&mut sockets, Some(&Timespec::default())), Ok(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mqtt::io_worker::reactor::tests::block_on;

    #[test]
    fn all_who_come_together_and_all_who_come_later_are_taken() {
        block_on(async |reactor| {
            let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
            listener.set_nonblocking(true).expect("a socket");
            let address = listener.local_addr().expect("bound");
            let mut acceptor = Acceptor::new(listener, &reactor);
            for crowd in [1, 5, 1, 3] {
                let clients: Vec<_> =
                    (0..crowd).map(|_| TcpStream::connect(address).expect("it listens")).collect();
                for client in &clients {
                    let (_, remote) = acceptor.accept().await.expect("a client");
                    assert_eq!(remote, client.local_addr().expect("connected"));
                }
                assert!(acceptor.accept_now().is_none(), "all {crowd} were taken");
            }
        });
    }
}
