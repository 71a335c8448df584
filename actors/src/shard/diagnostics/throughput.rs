//! The few figures that are sampled all the time. Reading them visits no session.

use crate::shard::Shard;

#[derive(Debug, Clone, Copy, Default)]
pub struct Throughput {
    /// PUBLISH packets from clients.
    pub received: u64,
    /// PUBLISH packets to clients.
    pub sent: u64,
    /// Bytes of all packets to clients.
    pub bytes_sent: u64,
    /// Messages that wait for peers.
    pub outbox: usize,
    pub connections: usize,
}

impl Shard {
    pub fn throughput(&self) -> Throughput {
        let messages = &self.connections.totals().messages;
        Throughput {
            received: messages.received.iter().sum(),
            sent: messages.sent.iter().sum(),
            bytes_sent: self.connections.totals().bytes_sent,
            outbox: self.peers.with_our_interest().map(|(_, peer)| peer.owed()).sum::<usize>()
                + self.peers.leaf_totals().messages as usize,
            connections: self.connections.len(),
        }
    }
}
