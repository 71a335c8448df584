//! The few figures that are sampled all the time. Reading them visits no session.

use crate::shard::{Connections, Peers};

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

impl Peers {
    pub(crate) fn throughput(&self, connections: &Connections) -> Throughput {
        let messages = &connections.totals().messages;
        Throughput {
            received: messages.received.iter().sum(),
            sent: messages.sent.iter().sum(),
            bytes_sent: connections.totals().bytes_sent,
            outbox: self.with_our_interest().map(|(_, peer)| peer.owed()).sum::<usize>()
                + self.leaf_totals().messages as usize,
            connections: connections.len(),
        }
    }
}
