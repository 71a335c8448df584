//! Reads and acknowledges the entries of feeds.

use std::sync::Arc;

use bytes::Bytes;
use outpost_membership::timeline::property::StatedTime;
use outpost_model::{MessageId, NodeId, Now};
use outpost_telemetry::{Step, Subject};

use super::{FeedEntry, FeedError};
use crate::ledger::{DropReason, Exit};
use crate::record::{self, DeliveryRecord};
use crate::session::SessionId;
use crate::shard::base::disk_queue::DiskQueue;
use crate::shard::base::journal::has_reached;
use crate::shard::diagnostics::queues::cold_rows;
use crate::shard::session::queue::ReadFailure;
use crate::shard::{Events, Scheduler, Sessions, Shard, ShardJournal};

/// Rows of one scan.
const PAGE_ROWS: usize = 128;

/// Rows that one release deletes. Higher: the return of a keeper holds the data thread for longer.
const RELEASED_ROWS: usize = 4_096;

impl Sessions {
    /// The last page may exceed `count_max`.
    fn rows_below(
        &self,
        session: SessionId,
        (end, count_max): (u64, usize),
        scheduler: &Scheduler,
        journal: &ShardJournal,
        events: &mut Events,
    ) -> Result<Vec<(u64, Bytes)>, FeedError> {
        let mut rows = Vec::new();
        loop {
            let page = self.feed_rows(
                session,
                rows.last().map_or(0, |(seq, _)| *seq),
                end,
                scheduler,
                journal,
                events,
            )?;
            if page.is_empty() || rows.len() >= count_max {
                return Ok(rows);
            }
            rows.extend(page);
        }
    }

    /// The next rows between `after` and `end`, both excluded.
    fn feed_rows(
        &self,
        session: SessionId,
        after: u64,
        end: u64,
        scheduler: &Scheduler,
        journal: &ShardJournal,
        events: &mut Events,
    ) -> Result<Vec<(u64, Bytes)>, FeedError> {
        let slot = &self[session];
        let cold = scheduler.session(slot.cell).ok_or(FeedError::Unreadable)?.outbound.cold();
        let from = cold.start.max(after.saturating_add(1));
        cold_rows(slot.number, from, cold.end.min(end), PAGE_ROWS, events, journal)
            .ok_or(FeedError::Unreadable)
    }
}

impl Shard {
    /// The synced, unacknowledged entries above `after`, in order. The last one may exceed `bytes_max`.
    pub fn read_feed(
        &mut self,
        name: &str,
        after: u64,
        count_max: usize,
        bytes_max: usize,
    ) -> Result<Vec<FeedEntry>, FeedError> {
        let session = self.feeds.find(name).ok_or(FeedError::Unknown)?;
        let mut entries = self.stored_entries(session, after, count_max, bytes_max)?;
        let feed = self.feeds.of(session);
        let buffered = feed.buffer.range(feed.buffer.partition_point(|entry| entry.seq <= after)..);
        let buffered = buffered.take(count_max).take_while(|entry| entry.seq < feed.readable_below);
        entries.extend(buffered.cloned());
        entries.sort_unstable_by_key(|entry| entry.seq);
        // Both parts were read up to the limits, so no entry is missing before the cut.
        entries.truncate(count_max);
        let mut bytes = 0;
        entries.retain(|entry| {
            let fits = bytes < bytes_max;
            bytes += entry.message.cost_bytes();
            fits
        });
        Ok(self.dated(entries))
    }

    /// Turns the stored times into dates.
    pub(super) fn dated(&self, mut entries: Vec<FeedEntry>) -> Vec<FeedEntry> {
        for entry in &mut entries {
            let seq = entry.seq;
            let date = |wall_ms| self.clocks.date_in_feed(seq, wall_ms);
            let arrived_ms = entry.arrived_ms.unwrap_or(entry.wall_ms);
            entry.stamp = entry.observed.and_then(|_| self.clocks.stamp_in_feed(seq, arrived_ms));
            entry.arrived_ms = entry.arrived_ms.map(|wall_ms| date(wall_ms).unix_ms());
            if let Some(stated) = StatedTime::of(&entry.message) {
                entry.is_time_uncertain = stated.is_uncertain;
            } else {
                let date = date(entry.wall_ms);
                entry.wall_ms = date.unix_ms();
                entry.is_time_uncertain = date.is_uncertain();
            }
            self.clocks.count_time(entry.is_time_uncertain);
        }
        entries
    }

    /// Like [`Shard::ack_feed`], for all of these feeds or for none.
    pub fn ack_feeds(&mut self, cursors: &[(Arc<str>, u64)], now: Now) -> Result<(), FeedError> {
        self.set_now(now);
        let mut read = Vec::new();
        for (name, seq) in cursors {
            let session = self.feeds.find(name).ok_or(FeedError::Unknown)?;
            // The reader may have got the entries from the shard before a restart, so they need not be readable here yet.
            let end = seq.saturating_add(1).min(self.sessions[session].next_seq);
            read.push((
                session,
                end,
                self.sessions.rows_below(
                    session,
                    (end, usize::MAX),
                    &self.scheduler,
                    &self.journal,
                    &mut self.events,
                )?,
            ));
        }
        read.into_iter().for_each(|(session, end, rows)| self.delete_below(session, end, rows));
        Ok(())
    }

    /// Like [`Shard::ack_feed`], for any number of entries. `false`: some are left for another call.
    pub fn release_feed(&mut self, name: &str, seq: u64, now: Now) -> Result<bool, FeedError> {
        self.set_now(now);
        let session = self.feeds.find(name).ok_or(FeedError::Unknown)?;
        let end = seq.saturating_add(1).min(self.sessions[session].next_seq);
        let Self { sessions, scheduler, journal, events, .. } = self;
        let rows =
            sessions.rows_below(session, (end, RELEASED_ROWS), scheduler, journal, events)?;
        let cut = rows.last().filter(|_| rows.len() >= RELEASED_ROWS).map(|(seq, _)| seq + 1);
        self.delete_below(session, cut.unwrap_or(end), rows);
        Ok(cut.is_none())
    }

    /// Some entries of quiet topics that wait behind a backlog, each topic oldest first. The reader must have acknowledged all that
    /// it has read. An entry without [`Shard::ack_feed_ahead`] comes again in its turn, or with the next entry of its topic.
    pub fn read_feed_ahead(
        &mut self,
        name: &str,
        bytes_max: usize,
        now: Now,
    ) -> Result<Vec<FeedEntry>, FeedError> {
        let session = self.feeds.find(name).ok_or(FeedError::Unknown)?;
        let feed = self.feeds.of(session);
        let synced = self.journal.synced_mark();
        feed.ahead.retain(|_, mark| !has_reached(synced, *mark));
        let body = self.scheduler.session(self.sessions[session].cell);
        let first = body.ok_or(FeedError::Unreadable)?.outbound.cold().start;
        let first = feed.buffer.front().map_or(first, |entry| entry.seq.min(first));
        let readable_below = feed.readable_below;
        let mut entries = Vec::new();
        let mut bytes = 0;
        for seq in self.sessions.overtaking.take_due(session, first..readable_below, now) {
            let buffer = &self.feeds.of(session).buffer;
            let entry = if let Ok(at) = buffer.binary_search_by_key(&seq, |entry| entry.seq) {
                Some(buffer[at].clone())
            } else if let Some(row) = self.feed_row(session, seq)? {
                self.read_entry(session, seq, &row)?
            } else {
                None
            };
            bytes += entry.as_ref().map_or(0, |entry| entry.message.cost_bytes());
            entries.extend(entry);
            if bytes >= bytes_max {
                break;
            }
        }
        Ok(self.dated(entries))
    }

    /// Deletes one entry that was delivered ahead of its turn.
    pub fn ack_feed_ahead(
        &mut self,
        name: &str,
        (seq, topic): (u64, &str),
        now: Now,
    ) -> Result<(), FeedError> {
        self.set_now(now);
        let session = self.feeds.find(name).ok_or(FeedError::Unknown)?;
        let synced = self.journal.synced_mark();
        let feed = self.feeds.of(session);
        feed.ahead.retain(|_, mark| !has_reached(synced, *mark));
        let at = feed.buffer.binary_search_by_key(&seq, |entry| entry.seq);
        if let Some(entry) = at.ok().and_then(|at| feed.buffer.remove(at)) {
            feed.buffer_bytes -= entry.message.cost_bytes();
            let exit = self.entry_delivered(session, entry.message.id);
            self.ledger.count_exit(exit);
        } else if let Some(row) = self.feed_row(session, seq)?
            && self.feeds.of(session).ahead.insert(seq, self.journal.mark()).is_none()
        {
            self.delete_entry(session, seq, &row);
            self.sessions[session].oldest_rows().clear();
            self.sessions.note_deletion(self.journal.mark());
        }
        self.sessions.overtaking.note_ahead(session, seq, topic);
        Ok(())
    }

    /// `None`: a full queue has dropped the entry, or a restart has taken it from memory.
    fn feed_row(&self, session: SessionId, seq: u64) -> Result<Option<Bytes>, FeedError> {
        let slot = &self.sessions[session];
        let body = self.scheduler.session(slot.cell).ok_or(FeedError::Unreadable)?;
        let row = DiskQueue::Session(slot.number).get(seq, self.journal.store());
        Ok(row.map_err(|_| FeedError::Unreadable)?.filter(|_| body.outbound.cold().contains(&seq)))
    }

    fn delete_below(&mut self, session: SessionId, end: u64, rows: Vec<(u64, Bytes)>) {
        for (seq, row) in rows {
            if self.feeds.of(session).ahead.remove(&seq).is_none() {
                self.delete_entry(session, seq, &row);
            }
        }
        if let Some(body) = self.scheduler.session_mut(self.sessions[session].cell) {
            body.outbound.skip_cold(end);
        }
        self.feeds.of(session).damaged.retain(|seq| *seq >= end);
        self.delete_buffered(session, end);
    }

    pub(super) fn delete_buffered(&mut self, session: SessionId, end: u64) {
        while let Some(entry) = self.feeds.of(session).buffer.pop_front_if(|entry| entry.seq < end)
        {
            self.feeds.of(session).buffer_bytes -= entry.message.cost_bytes();
            let exit = self.entry_delivered(session, entry.message.id);
            self.ledger.count_exit(exit);
        }
    }

    fn stored_entries(
        &mut self,
        session: SessionId,
        mut after: u64,
        count_max: usize,
        bytes_max: usize,
    ) -> Result<Vec<FeedEntry>, FeedError> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let end = self.feeds.of(session).readable_below;
        loop {
            let page = self.sessions.feed_rows(
                session,
                after,
                end,
                &self.scheduler,
                &self.journal,
                &mut self.events,
            )?;
            if page.is_empty() {
                return Ok(entries);
            }
            for (seq, row) in page {
                after = seq;
                let Some(entry) = self.read_entry(session, seq, &row)? else {
                    continue;
                };
                bytes += entry.message.cost_bytes();
                entries.push(entry);
                if entries.len() >= count_max || bytes >= bytes_max {
                    return Ok(entries);
                }
            }
        }
    }

    fn delete_entry(&mut self, session: SessionId, seq: u64, row: &[u8]) {
        let record = decode(row);
        let id = MessageId { node: NodeId(record.node), seq: record.seq };
        let exit = if self.feeds.of(session).damaged.contains(&seq) {
            self.notes().explain_stored_drop(session, DropReason::Damaged, Subject::stored(id))
        } else {
            self.entry_delivered(session, id)
        };
        self.forget_delivery(session, seq, id, record.bytes.unwrap_or(0).into(), exit);
    }

    #[must_use]
    fn entry_delivered(&mut self, session: SessionId, id: MessageId) -> Exit {
        self.sessions.note_reading(session, &mut self.connections, self.now);
        self.spans().span_end(Step::Deliver(Some(session.into())), id);
        Exit::Delivered
    }
}

/// A damaged row names no message and no bytes.
fn decode(row: &[u8]) -> DeliveryRecord {
    record::decode("delivery", row).unwrap_or_default()
}

impl Shard {
    /// `None`: the row is damaged, or has gone ahead.
    fn read_entry(
        &mut self,
        session: SessionId,
        seq: u64,
        row: &[u8],
    ) -> Result<Option<FeedEntry>, FeedError> {
        if self.feeds.of(session).ahead.contains_key(&seq) {
            return Ok(None);
        }
        let message = match self.queue_rows().read_delivery(seq, row) {
            Ok((delivery, _)) => delivery.message,
            Err(ReadFailure::Later) => return Err(FeedError::Unreadable),
            Err(ReadFailure::Damaged(..)) => {
                self.feeds.of(session).damaged.insert(seq);
                return Ok(None);
            }
        };
        // An earlier release writes rows without the record.
        let entry = decode(row).entry;
        Ok(Some(FeedEntry {
            seq,
            wall_ms: entry.as_ref().map_or(message.accepted_wall_ms, |entry| entry.wall_ms),
            is_time_uncertain: false,
            shift_ms: entry.as_ref().and_then(|entry| entry.shift_ms).unwrap_or(0),
            arrived_ms: entry.as_ref().and_then(|entry| entry.arrived_ms),
            observed: entry.as_ref().and_then(|entry| entry.observed),
            stamp: None,
            source: entry.as_ref().and_then(|entry| entry.source).map(NodeId),
            remote: entry.as_ref().and_then(|entry| entry.remote),
            message,
            client_id: entry.as_ref().and_then(|entry| entry.client_id.as_deref()).map(Into::into),
            user: entry.as_ref().and_then(|entry| entry.user.as_deref()).map(Into::into),
            lineage: entry.map_or_default(|entry| Vec::from(entry.lineage).into()),
        }))
    }
}
