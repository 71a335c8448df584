//! The packet ids of a client's unfinished QoS 2 publishes, which arrive with the first part of its session.

use std::collections::BTreeSet;

use outpost_mqtt::packet::PacketId;
use outpost_mqtt::received::ReceivedId;

use crate::shard::cluster::takeover::migrations::MigrationState;
use crate::shard::durability::after_sync::AfterSync;
use crate::shard::{Scheduler, Sessions, ShardJournal, Takeover};

impl Takeover {
    /// Adds packet ids to a session that is here already, before its client may connect.
    pub(super) fn add_received(
        &mut self,
        session: u32,
        mut received: Vec<ReceivedId>,
        sessions: &mut Sessions,
        scheduler: &Scheduler,
        journal: &mut ShardJournal,
    ) {
        if sessions[session].conn.is_some() || self.is_leaving(session) {
            return; // the client repeats its publishes without these ids
        }
        let is_back = self.migrations.arrived_mut(session).is_some_and(|it| it.back.is_some());
        if !is_back {
            // An id of the session here stays as it is, and so does one that an earlier first part has brought.
            let own = journal.read_received(sessions[session].number).unwrap_or_default();
            let own: BTreeSet<PacketId> = own.iter().map(|it| it.id).collect();
            received.retain(|it| it.checksum.is_some() && !own.contains(&it.id));
            received.iter_mut().for_each(|it| it.is_merged = true);
        }
        sessions.write_all_received(session, &received, journal);
        let is_arriving =
            matches!(self.migrations.all.get(&session), Some(MigrationState::Arriving(_)));
        if is_back || !(is_arriving || received.is_empty()) {
            self.reopen(session, sessions, scheduler, journal);
        }
    }

    /// The rows of a session that stays have changed. Its client may connect when they are read again.
    pub(super) fn reopen(
        &mut self,
        session: u32,
        sessions: &mut Sessions,
        scheduler: &Scheduler,
        journal: &mut ShardJournal,
    ) {
        let sent = sessions.sent_mark(session, self, scheduler);
        sessions[session].set_sent(sent);
        let step = self.migrations.reopen(session);
        journal.hold_for_reading(AfterSync::Arrive { session, step });
    }
}

impl Sessions {
    pub(super) fn write_all_received(
        &mut self,
        session: u32,
        received: &[ReceivedId],
        journal: &mut ShardJournal,
    ) {
        received.iter().for_each(|one| self.write_received_row(session, *one, true, journal));
    }
}

/// The packet ids of a first part, with their checksums.
pub(super) fn received_of(
    ids: &[u16],
    checksums: Option<Vec<Option<u32>>>,
    merged: Option<Vec<(u16, u32)>>,
) -> Vec<ReceivedId> {
    let checksums = checksums.into_iter().flatten().chain(std::iter::repeat(None));
    let own = ids.iter().zip(checksums).map(|(id, checksum)| (*id, checksum, false));
    let merged = merged.into_iter().flatten().map(|(id, checksum)| (id, Some(checksum), true));
    let one = |(id, checksum, is_merged)| {
        Some(ReceivedId { id: PacketId::new(id)?, checksum, is_merged })
    };
    own.chain(merged).filter_map(one).collect()
}
