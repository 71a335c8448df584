//! The packet ids of the QoS 2 messages that a client has published, and has not released yet.
//!
//! A node can hold an id that its client has forgotten: the client got `session present = 0` from another node, or has
//! restarted without a store of its own. The client's next message with that id would count as a repeat, and would be
//! acknowledged and lost. Each id therefore has the checksum of its payload.
//!
//! An equal payload without DUP is new by MQTT-3.3.1-1, but some libraries repeat without that flag. So the flag decides only where
//! the client may have had a session at another node meanwhile.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64;

use crate::packet::PacketId;

/// A packet id as it is stored, and as it moves with its session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReceivedId {
    pub id: PacketId,
    /// Absent when an earlier release has stored the id.
    pub checksum: Option<u32>,
}

/// What a QoS 2 PUBLISH is to the ids that are held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Novelty {
    New,
    /// A repeat whose first copy is not on disk yet.
    Unanswered,
    Answered,
}

#[derive(Debug, Clone, Copy)]
struct Exchange {
    checksum: Option<u32>,
    /// The PUBREC is due or sent.
    is_answered: bool,
    /// The message came on an earlier connection.
    is_earlier: bool,
    may_be_forgotten: bool,
}

/// One word while empty.
#[derive(Debug, Clone, Default)]
#[allow(
    clippy::box_collection,
    reason = "8 bytes in place of 24 in each session, and most have none"
)]
pub(crate) struct Received(Option<Box<BTreeMap<PacketId, Exchange>>>);

impl Received {
    pub(crate) fn from_disk(ids: impl IntoIterator<Item = ReceivedId>) -> Self {
        let mut received = Self::default();
        for ReceivedId { id, checksum } in ids {
            received.insert(
                id,
                Exchange { checksum, is_answered: true, is_earlier: true, may_be_forgotten: false },
            );
        }
        received
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = PacketId> + '_ {
        self.0.iter().flat_map(|ids| ids.keys().copied())
    }

    /// `None` for an id that is not held.
    pub(crate) fn is_answered(&self, id: PacketId) -> Option<bool> {
        Some(self.get(id)?.is_answered)
    }

    pub(crate) fn checksum(&self, id: PacketId) -> Option<u32> {
        self.get(id)?.checksum
    }

    /// On one connection, an id in use always marks a repeat (MQTT-4.3.3-10).
    pub(crate) fn novelty(&self, id: PacketId, payload: &[u8], dup: bool) -> Novelty {
        match self.get(id) {
            None => Novelty::New,
            Some(Exchange { is_answered: false, .. }) => Novelty::Unanswered,
            Some(Exchange { is_earlier: true, checksum: Some(held), .. })
                if held != checksum_of(payload) =>
            {
                Novelty::New
            }
            Some(Exchange { may_be_forgotten: true, .. }) if !dup => Novelty::New,
            Some(_) => Novelty::Answered,
        }
    }

    pub(crate) fn begin(&mut self, id: PacketId, payload: &[u8]) {
        let checksum = Some(checksum_of(payload));
        self.insert(
            id,
            Exchange { checksum, is_answered: false, is_earlier: false, may_be_forgotten: false },
        );
    }

    pub(crate) fn answer(&mut self, id: PacketId) {
        let unknown = Exchange {
            checksum: None,
            is_answered: true,
            is_earlier: true,
            may_be_forgotten: false,
        };
        self.insert(id, Exchange { is_answered: true, ..self.get(id).unwrap_or(unknown) });
    }

    pub(crate) fn begin_connection(&mut self) {
        self.0.iter_mut().flat_map(|ids| ids.values_mut()).for_each(|it| it.is_earlier = true);
    }

    pub(crate) fn doubt(&mut self) {
        self.0
            .iter_mut()
            .flat_map(|ids| ids.values_mut())
            .for_each(|it| it.may_be_forgotten = true);
    }

    pub(crate) fn remove(&mut self, id: PacketId) -> bool {
        self.0.as_mut().is_some_and(|ids| ids.remove(&id).is_some())
    }

    pub(crate) fn free_unused(&mut self) {
        self.0.take_if(|ids| ids.is_empty());
    }

    fn get(&self, id: PacketId) -> Option<Exchange> {
        self.0.as_ref()?.get(&id).copied()
    }

    fn insert(&mut self, id: PacketId, exchange: Exchange) {
        self.0.get_or_insert_default().insert(id, exchange);
    }
}

/// Stored, and sent to other nodes, so it must never change.
fn checksum_of(payload: &[u8]) -> u32 {
    xxh3_64(payload) as u32
}
