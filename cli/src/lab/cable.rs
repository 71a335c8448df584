//! The link between the two nodes: a UDP relay on loopback that counts packets and can be cut.
//!
//! ```text
//!  edge ◀──▶ door of the cloud │ lab │ door of the edge ◀──▶ cloud
//! ```
//! Each node advertises an address of the relay, so every packet passes here. A packet leaves from the other address,
//! so that each node sees its peer under the advertised one.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Sub;
use std::sync::Arc;

use parking_lot::Mutex;
use serde::Serialize;
use tokio::net::UdpSocket;
use tokio::task::JoinHandle;

use crate::failure::Failure;

/// UDP packets are no longer.
const PACKET_BYTES_MAX: usize = 65_536;

/// Traffic in one direction.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
pub struct Flow {
    /// Packets that passed.
    pub packets: u64,
    /// Bytes of their UDP payload.
    pub bytes: u64,
    /// Packets dropped while the link was cut.
    pub dropped: u64,
}

/// Traffic in both directions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize)]
pub struct Tally {
    pub edge_to_cloud: Flow,
    pub cloud_to_edge: Flow,
}

impl Sub for Flow {
    type Output = Self;

    fn sub(self, earlier: Self) -> Self {
        Self {
            packets: self.packets - earlier.packets,
            bytes: self.bytes - earlier.bytes,
            dropped: self.dropped - earlier.dropped,
        }
    }
}

impl Sub for Tally {
    type Output = Self;

    fn sub(self, earlier: Self) -> Self {
        Self {
            edge_to_cloud: self.edge_to_cloud - earlier.edge_to_cloud,
            cloud_to_edge: self.cloud_to_edge - earlier.cloud_to_edge,
        }
    }
}

/// One lock for all, so that each packet is counted with the state in which it passed or was dropped.
#[derive(Debug, Default)]
struct State {
    is_cut: bool,
    tally: Tally,
}

impl State {
    /// Counts a packet. Returns whether it passes.
    fn lets_through(&mut self, to_cloud: bool, length: usize) -> bool {
        let tally = &mut self.tally;
        let flow = if to_cloud { &mut tally.edge_to_cloud } else { &mut tally.cloud_to_edge };
        if self.is_cut {
            flow.dropped += 1;
        } else {
            flow.packets += 1;
            flow.bytes += length as u64;
        }
        !self.is_cut
    }
}

/// The relay's two addresses, before the nodes are known.
#[derive(Debug)]
pub struct Doors {
    edge: UdpSocket,
    cloud: UdpSocket,
}

impl Doors {
    /// Binds both to ports that the system chooses.
    pub async fn open() -> Result<Self, Failure> {
        let door = || async {
            UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))
                .await
                .map_err(|why| Failure::new(format!("cannot open a UDP port on loopback: {why}")))
        };
        Ok(Self { edge: door().await?, cloud: door().await? })
    }

    /// The edge's address for the cloud.
    pub fn edge(&self) -> SocketAddr {
        self.edge.local_addr().expect("a bound socket has an address")
    }

    /// The cloud's address for the edge.
    pub fn cloud(&self) -> SocketAddr {
        self.cloud.local_addr().expect("a bound socket has an address")
    }

    /// Connects two nodes. Packets from other addresses are ignored.
    pub fn connect(self, edge: SocketAddr, cloud: SocketAddr) -> Cable {
        let state = Arc::<Mutex<State>>::default();
        let (edge_door, cloud_door) = (Arc::new(self.edge), Arc::new(self.cloud));
        let up = relay(Arc::clone(&cloud_door), edge, Arc::clone(&edge_door), cloud, {
            Way { state: Arc::clone(&state), to_cloud: true }
        });
        let down = relay(edge_door, cloud, cloud_door, edge, {
            Way { state: Arc::clone(&state), to_cloud: false }
        });
        Cable { state, tasks: [tokio::spawn(up), tokio::spawn(down)] }
    }
}

/// A working relay. Dropping it ends the relay.
#[derive(Debug)]
pub struct Cable {
    state: Arc<Mutex<State>>,
    tasks: [JoinHandle<()>; 2],
}

impl Cable {
    /// Drops all packets from now on. Returns the traffic so far.
    pub fn cut(&self) -> Tally {
        let mut state = self.state.lock();
        state.is_cut = true;
        state.tally
    }

    /// Passes packets again. Returns the traffic so far.
    pub fn heal(&self) -> Tally {
        let mut state = self.state.lock();
        state.is_cut = false;
        state.tally
    }

    /// The traffic since the beginning.
    pub fn tally(&self) -> Tally {
        self.state.lock().tally
    }
}

impl Drop for Cable {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

struct Way {
    state: Arc<Mutex<State>>,
    to_cloud: bool,
}

async fn relay(
    inside: Arc<UdpSocket>,
    from: SocketAddr,
    outside: Arc<UdpSocket>,
    to: SocketAddr,
    way: Way,
) {
    let mut packet = vec![0; PACKET_BYTES_MAX];
    loop {
        // An error reports a node's closed port (ICMP). Later packets may pass.
        let Ok((length, sender)) = inside.recv_from(&mut packet).await else { continue };
        if sender != from {
            continue;
        }
        if way.state.lock().lets_through(way.to_cloud, length) {
            // The receiver may be down.
            let _ = outside.send_to(&packet[..length], to).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    async fn node() -> UdpSocket {
        UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port")
    }

    async fn received(socket: &UdpSocket) -> (Vec<u8>, SocketAddr) {
        let mut packet = [0; 64];
        let receive = socket.recv_from(&mut packet);
        let (length, from) = tokio::time::timeout(Duration::from_secs(5), receive)
            .await
            .expect("it arrives in time")
            .expect("it can be received");
        (packet[..length].to_vec(), from)
    }

    #[tokio::test]
    async fn a_cut_cable_carries_nothing_and_a_healed_one_everything() {
        let (edge, cloud, stranger) = (node().await, node().await, node().await);
        let doors = Doors::open().await.expect("free ports");
        let (edge_door, cloud_door) = (doors.edge(), doors.cloud());
        let cable =
            doors.connect(edge.local_addr().expect("bound"), cloud.local_addr().expect("bound"));

        edge.send_to(b"hello", cloud_door).await.expect("sent");
        assert_eq!(received(&cloud).await, (b"hello".to_vec(), edge_door), "under the edge's door");
        cloud.send_to(b"welcome", edge_door).await.expect("sent");
        assert_eq!(received(&edge).await, (b"welcome".to_vec(), cloud_door));

        let until_cut = Tally {
            edge_to_cloud: Flow { packets: 1, bytes: 5, dropped: 0 },
            cloud_to_edge: Flow { packets: 1, bytes: 7, dropped: 0 },
        };
        assert_eq!(cable.cut(), until_cut);
        edge.send_to(b"lost", cloud_door).await.expect("sent");
        cloud.send_to(b"lost too", edge_door).await.expect("sent");
        while cable.tally().edge_to_cloud.dropped + cable.tally().cloud_to_edge.dropped < 2 {
            tokio::task::yield_now().await;
        }
        let until_healed = cable.heal();
        let lost = Flow { packets: 0, bytes: 0, dropped: 1 };
        let nothing = Tally { edge_to_cloud: lost, cloud_to_edge: lost };
        assert_eq!(until_healed - until_cut, nothing, "nothing passes a cut cable");
        stranger.send_to(b"let me in", cloud_door).await.expect("sent");
        edge.send_to(b"again", cloud_door).await.expect("sent");
        assert_eq!(received(&cloud).await.0, b"again", "neither what was lost nor the stranger's");

        let after = Tally {
            edge_to_cloud: Flow { packets: 2, bytes: 10, dropped: 1 },
            cloud_to_edge: Flow { packets: 1, bytes: 7, dropped: 1 },
        };
        assert_eq!(cable.tally(), after);
        assert_eq!(after - after, Tally::default());
    }
}
