//! Merges tails, when an outbox joins the messages that are held for a lost store.
//!
//! A tail may be too long to move in one turn. It then becomes a *source* of the other tail, which counts its messages at once and
//! gets its rows page by page. Readers see no message behind the first row that has not moved, so the order holds.

use outpost_store::ReadError;

use super::Tail;
use crate::shard::ShardJournal;
use crate::shard::cluster::peers::outbox::Owed;

/// Changes that wait for a sync, from which no further rows move. Lower: a merge takes longer; higher: clients wait behind more rows.
const UNSYNCED_ROWS: usize = 4_096;

impl Tail {
    /// Adds a message with any number. If the tail has that message already, the two become one. The result then says whether a
    /// receiver had taken either of them.
    pub(crate) fn add(&mut self, mut owed: Owed, journal: &mut ShardJournal) -> Option<bool> {
        let twin = self.get(owed.seq, journal).ok().flatten();
        let was_taken = twin.map(|twin| {
            self.uncount(&twin, journal);
            let was_taken = twin.is_taken || owed.is_taken;
            owed.is_taken &= twin.is_taken;
            owed.target = twin.target.or(owed.target.take());
            owed.has_target = owed.target.is_some();
            was_taken
        });
        self.begin_by(owed.seq);
        self.insert(owed, journal);
        was_taken
    }

    /// Takes the tail of an outbox over.
    pub(crate) fn absorb(&mut self, source: Self) {
        self.begin_by(source.head.from);
        self.head.last = self.head.last.max(source.head.last);
        self.head.messages += source.head.messages;
        self.head.bytes += source.head.bytes;
        self.head.has_groups |= source.head.has_groups;
        self.sources.push(source);
    }

    /// Deletes the next rows of the sources, and returns them for [`Tail::add`]. `None`: the move waits for a sync.
    pub(crate) fn take_from_source(
        &mut self,
        count: usize,
        journal: &mut ShardJournal,
    ) -> Result<Option<Vec<Owed>>, ReadError> {
        self.forget_synced(journal);
        let first = self.sources.iter_mut().min_by_key(|source| source.head.from);
        let Some(source) = first else { return Ok(Some(Vec::new())) };
        if source.follow_syncs(journal) > 0 || self.changes.len() >= UNSYNCED_ROWS {
            return Ok(None);
        }
        let rows = source.take(count, journal)?;
        for owed in &rows {
            source.rows().delete(owed.seq, journal);
            self.head.messages = self.head.messages.saturating_sub(1);
            self.head.bytes = self.head.bytes.saturating_sub(owed.bytes.into());
        }
        self.sources.retain(|source| !source.is_empty());
        Ok(Some(rows))
    }

    /// This tail and its sources, each with the figures of its own rows.
    pub(crate) fn split(mut self) -> Vec<Self> {
        let mut all = std::mem::take(&mut self.sources);
        for source in &all {
            self.head.messages = self.head.messages.saturating_sub(source.head.messages);
            self.head.bytes = self.head.bytes.saturating_sub(source.head.bytes);
        }
        all.push(self);
        all
    }

    /// The number below which no source has a row.
    pub(crate) fn complete_below(&self) -> u64 {
        self.sources.iter().map(|source| source.head.from).fold(self.head.last + 1, u64::min)
    }

    fn begin_by(&mut self, seq: u64) {
        self.head.from = if self.head.messages == 0 { seq } else { self.head.from.min(seq) };
    }
}
