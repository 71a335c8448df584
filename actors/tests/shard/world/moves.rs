//! Helpers for stories of takeovers: partial syncs, and answers read one by one.

use outpost_mqtt::packet::{Connack, Packet, PacketId};

use super::{Client, World};

impl World {
    /// Syncs one node and handles the resulting events.
    pub fn sync_one(&mut self, node: usize) {
        let lsn = self.nodes[node].store.sync_all();
        self.nodes[node].shard.synced(lsn, self.now);
        self.pump();
    }

    /// Records a received QoS 2 message, even if its answer is lost.
    pub fn note_taken(&mut self, name: &str, id: PacketId) {
        self.taken.entry(name.to_owned()).or_default().insert(id);
    }

    /// The packet ids of its publishes that were accepted.
    pub fn accepted(&mut self, client: Client) -> Vec<u16> {
        let ack = |packet: Packet| match packet {
            Packet::Puback(ack) | Packet::Pubrec(ack) if !ack.reason.is_error() => {
                Some(ack.packet_id.get())
            }
            _ => None,
        };
        self.take(client).into_iter().filter_map(ack).collect()
    }

    /// Clears a client's QoS 2 packet ids for a new session.
    pub fn forget_taken(&mut self, name: &str) {
        self.taken.remove(name);
    }

    pub fn connack(&mut self, client: Client) -> Option<Connack> {
        match self.wires[client.0].packets.pop_front()? {
            Packet::Connack(connack) => Some(*connack),
            other => panic!("CONNACK comes first, got {other:?}"),
        }
    }

    /// From now on nothing arrives over links; they seem to be up.
    pub fn lose_frames(&mut self) {
        self.link_up = false;
        self.in_flight.clear();
    }
}
