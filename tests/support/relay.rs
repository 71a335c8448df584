//! A UDP relay in front of a node, which can be cut or lose packets.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tokio::net::UdpSocket;
use tokio::task::JoinSet;

/// The largest UDP packet.
const PACKET_BYTES: usize = 65_536;

/// The relay's address before there is a node behind it.
pub struct Front(UdpSocket);

impl Front {
    pub async fn bind() -> Self {
        Self(UdpSocket::bind("127.0.0.1:0").await.expect("a port"))
    }

    pub fn addr(&self) -> SocketAddr {
        self.0.local_addr().expect("it is bound")
    }

    /// Begins to pass packets to `node` and back.
    pub fn relay_to(self, node: SocketAddr) -> Relay {
        let line = Arc::new(Line::default());
        let mut task = JoinSet::new();
        task.spawn(forth(Arc::new(self.0), node, Arc::clone(&line)));
        Relay { line, _task: task }
    }
}

pub struct Relay {
    line: Arc<Line>,
    _task: JoinSet<()>,
}

impl Relay {
    pub fn set_cut(&self, cut: bool) {
        self.set_loss_percent(if cut { [100; 2] } else { [0; 2] });
    }

    /// The share of the packets to lose: towards the node, and from it.
    pub fn set_loss_percent(&self, percent: [u64; 2]) {
        for (way, percent) in self.line.0.iter().zip(percent) {
            way.loss_percent.store(percent, Ordering::SeqCst);
        }
    }
}

/// Towards the node, and from it.
#[derive(Default)]
struct Line([Direction; 2]);

#[derive(Default)]
struct Direction {
    loss_percent: AtomicU64,
    packets: AtomicU64,
}

impl Direction {
    /// The losses are spread evenly, so no stretch of a test is lucky.
    fn loses(&self) -> bool {
        let percent = self.loss_percent.load(Ordering::SeqCst);
        self.packets.fetch_add(1, Ordering::SeqCst) * percent % 100 < percent
    }
}

/// Towards the node, with a socket for each sender to route the answers.
async fn forth(front: Arc<UdpSocket>, node: SocketAddr, line: Arc<Line>) {
    let mut ways: HashMap<SocketAddr, Arc<UdpSocket>> = HashMap::new();
    let mut returning = JoinSet::new();
    let mut packet = vec![0; PACKET_BYTES];
    loop {
        let Ok((length, from)) = front.recv_from(&mut packet).await else { continue };
        if line.0[0].loses() {
            continue;
        }
        if let Entry::Vacant(place) = ways.entry(from) {
            let way = Arc::new(UdpSocket::bind("127.0.0.1:0").await.expect("a port"));
            way.connect(node).await.expect("loopback");
            returning.spawn(back(Arc::clone(&way), Arc::clone(&front), from, Arc::clone(&line)));
            place.insert(way);
        }
        // A node that is not there loses packets, as everywhere.
        let _ = ways[&from].send(&packet[..length]).await;
    }
}

async fn back(way: Arc<UdpSocket>, front: Arc<UdpSocket>, to: SocketAddr, line: Arc<Line>) {
    let mut packet = vec![0; PACKET_BYTES];
    loop {
        let Ok(length) = way.recv(&mut packet).await else { continue };
        if !line.0[1].loses() {
            let _ = front.send_to(&packet[..length], to).await;
        }
    }
}
