//! The network between the nodes: a UDP relay that can be cut.
//!
//! As in the chaos lab's cable, each node advertises a *door*, and a packet leaves from the door of its sender. This
//! relay has no tasks, so the lab knows when no packet is under way.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};

/// UDP packets are no longer.
const PACKET_BYTES_MAX: usize = 65_536;

#[derive(Debug)]
pub struct Links {
    /// The door and the real address of each node.
    ends: Vec<(UdpSocket, SocketAddr)>,
    packet: Vec<u8>,
    pub is_cut: bool,
}

impl Links {
    pub fn open(nodes: impl Iterator<Item = SocketAddr>) -> io::Result<Self> {
        let mut ends = Vec::new();
        for node in nodes {
            let door = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
            door.set_nonblocking(true)?;
            ends.push((door, node));
        }
        Ok(Self { ends, packet: vec![0; PACKET_BYTES_MAX], is_cut: false })
    }

    pub fn door(&self, node: usize) -> SocketAddr {
        self.ends[node].0.local_addr().expect("a bound socket has an address")
    }

    /// Returns whether a packet has passed.
    pub fn pump(&mut self) -> bool {
        let mut has_passed = false;
        for (door, receiver) in &self.ends {
            while let Ok((length, source)) = door.recv_from(&mut self.packet) {
                let sender = self.ends.iter().find(|(_, node)| *node == source);
                if let Some((door, _)) = sender.filter(|_| !self.is_cut) {
                    // The receiver may be down.
                    let _ = door.send_to(&self.packet[..length], receiver);
                    has_passed = true;
                }
            }
        }
        has_passed
    }
}
