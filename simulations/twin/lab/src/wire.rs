//! TCP connections on loopback that never block the lab's thread.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};

#[derive(Debug)]
pub struct Wire {
    stream: TcpStream,
    /// The bytes that the owner has not taken yet.
    pub inbox: Vec<u8>,
    pub is_open: bool,
}

#[derive(Debug)]
pub struct Server {
    listener: TcpListener,
    pub address: SocketAddr,
    pub wires: Vec<Wire>,
}

impl Wire {
    pub fn connect(to: SocketAddr) -> io::Result<Self> {
        Self::new(TcpStream::connect(to)?)
    }

    /// The lab sends so little that the socket's buffer always has room.
    pub fn send(&mut self, bytes: &[u8]) {
        self.is_open &= self.stream.write_all(bytes).is_ok();
    }

    /// Returns whether bytes have come.
    pub fn receive(&mut self) -> bool {
        let before = self.inbox.len();
        let end = self.stream.read_to_end(&mut self.inbox);
        self.is_open &= end.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        self.inbox.len() > before
    }

    fn new(stream: TcpStream) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        stream.set_nodelay(true)?;
        Ok(Self { stream, inbox: Vec::new(), is_open: true })
    }
}

impl Server {
    pub fn open() -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        Ok(Self { address: listener.local_addr()?, listener, wires: Vec::new() })
    }

    /// Takes new connections and bytes. Returns whether bytes have come.
    pub fn receive(&mut self) -> bool {
        self.wires.retain(|wire| wire.is_open);
        while let Ok((stream, _)) = self.listener.accept() {
            self.wires.extend(Wire::new(stream));
        }
        self.wires.iter_mut().fold(false, |any, wire| wire.receive() | any)
    }
}
