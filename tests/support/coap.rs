//! A CoAP device on a UDP socket of its own.

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;

use outpost_coap::option::OBSERVE;
use outpost_coap::{Code, Kind, Message};
use outpost_node::config::{Listener, Transport};
use tokio::net::UdpSocket;

use super::within;

/// The listener `coap`, on a port by the system.
pub fn listener() -> Listener {
    let bind = Some(SocketAddr::from(([127, 0, 0, 1], 0)));
    Listener { name: "coap".into(), transport: Transport::Coap, bind, ..Listener::default() }
}

pub struct Device {
    socket: UdpSocket,
    last_id: u16,
    acknowledged: BTreeSet<u16>,
    unread: VecDeque<Message>,
}

impl Device {
    pub async fn new(server: SocketAddr) -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        socket.connect(server).await.expect("loopback");
        Self { socket, last_id: 0, acknowledged: BTreeSet::new(), unread: VecDeque::new() }
    }

    /// Gives a request its message id, and a token that no other device has.
    pub fn number(&mut self, mut request: Message) -> Message {
        self.last_id += 1;
        request.id = self.last_id;
        let port = self.socket.local_addr().expect("bound").port();
        request.with_token((u64::from(port) << 16 | u64::from(self.last_id)).into())
    }

    pub async fn send(&self, datagram: &[u8]) {
        self.socket.send(datagram).await.expect("sent");
    }

    pub async fn ask(&mut self, request: Message) -> Message {
        let request = self.number(request);
        self.send(&request.encode()).await;
        loop {
            let message = self.receive().await;
            if message.token == request.token {
                return message;
            }
            self.unread.push_back(message);
        }
    }

    pub async fn call(&mut self, method: Code, target: &str, body: &str) -> Message {
        self.ask(Message::request(method, target).with_payload(body.to_owned())).await
    }

    pub async fn observe(&mut self, target: &str) -> Message {
        self.ask(Message::request(Code::GET, target).with_uint(OBSERVE, 0)).await
    }

    /// The next notification, or the response to [`Device::send`].
    pub async fn next(&mut self) -> Message {
        match self.unread.pop_front() {
            Some(message) => message,
            None => self.receive().await,
        }
    }

    /// Acknowledges confirmable messages, and skips empty and repeated ones.
    async fn receive(&mut self) -> Message {
        let mut buffer = vec![0; 2_048];
        loop {
            let length = within("a datagram", self.socket.recv(&mut buffer)).await.expect("read");
            let message = Message::decode(&buffer[..length]).expect("CoAP");
            let is_confirmable = message.kind == Kind::Confirmable;
            if is_confirmable {
                self.send(&Message::empty(Kind::Acknowledgement, message.id).encode()).await;
            }
            if message.code != Code::EMPTY
                && (!is_confirmable || self.acknowledged.insert(message.id))
            {
                return message;
            }
        }
    }
}
