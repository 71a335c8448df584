//! A keeper's copy of the state: its rows, and the log of its last commits.
//!
//! Each copy lies under a number of its own, its *generation*. So a new copy fills beside the present one, and one row switches them.

use std::collections::VecDeque;

use minicbor::{Decode, Encode};

use crate::frame::{Commit, Header, Position, Update};
use crate::rows::{Change, Rows, Scoped, Unreadable, decode, encode};

/// Commits that a keeper stores for the other keepers. A keeper that has missed more gets the whole state again
/// (`outpost_entities_copies_total`).
pub const LOG_BYTES_MAX: usize = 64 << 20;

/// Rows that one turn deletes of a former copy or of the log.
const DELETED_ROWS: usize = 1_024;

/// Rows of one scan. A row may have a megabyte.
pub(crate) const SCAN_ROWS: usize = 64;

#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Record {
    #[n(0)]
    pub header: Option<Header>,
    #[n(1)]
    generation: u32,
    #[n(2)]
    last_generation: u32,
    /// The generations to delete. A copy that is being filled is the last one, so a restart deletes it too.
    #[n(3)]
    former: Vec<u32>,
    /// The generation of the last copy that has lost against a state without some of its messages.
    #[n(4)]
    dropped: Option<u32>,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Replica {
    pub record: Record,
    /// The rows of this turn, by their keys within the job.
    pub writes: Vec<Change>,
    /// The present copy becomes the dropped one when the new copy is whole.
    pub spares_copy: bool,
    /// The header of the copy that is being filled.
    filling: Option<Header>,
    /// The size of each commit in the log, which ends with the last commit.
    log: VecDeque<usize>,
    log_bytes: usize,
    /// The generation that is being deleted, and the key at which that goes on.
    sweep: Option<(u32, Vec<u8>)>,
}

/// An update does not continue the copy.
pub(crate) struct Gap;

impl Replica {
    pub fn open(record: Record, rows: &dyn Rows) -> Result<Self, Unreadable> {
        let mut replica = Self { record, ..Self::default() };
        let prefix = replica.log_prefix();
        let mut from = prefix.clone();
        loop {
            let page = rows.scan(&prefix, &from, SCAN_ROWS)?;
            let Some((last, _)) = page.last() else { break };
            from = [last, &[0][..]].concat();
            replica.log.extend(page.iter().map(|(_, commit)| commit.len()));
        }
        replica.log_bytes = replica.log.iter().sum();
        replica.end_turn();
        Ok(replica)
    }

    pub fn header(&self) -> Option<&Header> {
        self.record.header.as_ref()
    }

    pub fn position(&self) -> Position {
        self.header().map_or_default(|header| header.position)
    }

    pub fn state<'a>(&self, rows: &'a dyn Rows, job: &[u8]) -> Scoped<'a> {
        Scoped::new(rows, self.state_prefix(job))
    }

    pub fn dropped<'a>(&self, rows: &'a dyn Rows, job: &[u8]) -> Option<Scoped<'a>> {
        Some(Scoped::new(rows, [job, &state_prefix(self.record.dropped?)].concat()))
    }

    pub fn state_prefix(&self, job: &[u8]) -> Vec<u8> {
        [job, &state_prefix(self.record.generation)].concat()
    }

    /// Begins an empty state, if there is none.
    pub fn found(&mut self) -> &mut Header {
        if self.record.header.is_none() {
            self.record.generation = self.new_generation();
        }
        self.record.header.get_or_insert_default()
    }

    /// Stores the runner's own commit, whose header is the present one. A lone keeper needs no log.
    pub fn commit(&mut self, after_term: u64, mut changes: Vec<Change>, is_alone: bool) {
        if !is_alone || !self.log.is_empty() {
            let commit = Commit { after_term, header: self.found().clone(), changes };
            self.append(encode(&commit));
            changes = commit.changes;
        }
        self.write_state(self.record.generation, changes);
    }

    /// Returns whether a new copy is complete with this update.
    pub fn apply(&mut self, update: Update) -> Result<bool, Gap> {
        if let Some(base) = update.base {
            let generation = self.new_generation();
            self.record.former.push(generation);
            self.filling = Some(base);
        }
        for bytes in update.commits {
            self.apply_commit(bytes.into())?;
        }
        if self.filling.is_none() {
            self.trim(update.trimmed);
            return Ok(false);
        }
        self.write_state(self.record.last_generation, update.rows);
        if update.has_last_rows {
            self.record.former.pop();
            let mut former = self.header().map(|_| self.record.generation);
            if self.spares_copy && former.is_some() {
                former = std::mem::replace(&mut self.record.dropped, former);
            }
            self.record.former.extend(former);
            self.record.generation = self.record.last_generation;
            self.record.header = self.filling.take();
            self.log.clear();
            self.log_bytes = 0;
        }
        Ok(update.has_last_rows)
    }

    pub fn is_filling(&self) -> bool {
        self.filling.is_some()
    }

    pub fn abandon_fill(&mut self) {
        self.filling = None;
    }

    /// The commit of this number, unless it has left the log.
    pub fn logged(&self, number: u64, rows: &dyn Rows) -> Result<Option<Vec<u8>>, Unreadable> {
        if !(self.first_logged()..=self.position().number).contains(&number) {
            return Ok(None);
        }
        Ok(rows.get(&self.log_key(number))?.map(Vec::from))
    }

    /// Whether a copy at this position is an earlier form of this one, and the log has the rest.
    pub fn leads_on_from(&self, other: Position, rows: &dyn Rows) -> Result<bool, Unreadable> {
        let own = self.position();
        let Some(next) = self.logged(other.number.saturating_add(1), rows)? else {
            return Ok((other.term, other.number) == (own.term, own.number));
        };
        Ok(decode::<Commit>("a commit", &next)?.after_term == other.term)
    }

    /// Deletes the commits up to this number, and those beyond the limit.
    pub fn trim(&mut self, upto: u64) {
        for _ in 0..DELETED_ROWS {
            let first = self.first_logged();
            let is_due = first <= upto || self.log_bytes > LOG_BYTES_MAX;
            let Some(bytes) = self.log.pop_front_if(|_| is_due) else { return };
            self.log_bytes -= bytes;
            self.writes.push(Change { key: self.log_key(first), value: None });
        }
    }

    pub fn is_sweeping(&self) -> bool {
        self.sweep.is_some()
    }

    /// Deletes some rows of a former copy. Returns whether the record has changed.
    pub fn sweep(&mut self, rows: &dyn Rows) -> Result<bool, Unreadable> {
        for _ in 0..DELETED_ROWS / SCAN_ROWS {
            let Some((generation, from)) = &mut self.sweep else { break };
            let page = rows.scan(&prefix(*generation), from, SCAN_ROWS)?;
            let Some((last, _)) = page.last() else {
                self.record.former.retain(|other| other != generation);
                self.sweep = None;
                return Ok(true);
            };
            *from = [last, &[0][..]].concat();
            let deletions =
                page.into_iter().map(|(key, _)| Change { key: key.into(), value: None });
            self.writes.extend(deletions);
        }
        Ok(false)
    }

    /// A sweep begins between two turns, so that it sees all rows of its generation.
    pub fn end_turn(&mut self) {
        let is_in_use = |it: u32| self.filling.is_some() && it == self.record.last_generation;
        let former = self.record.former.iter().copied().find(|it| !is_in_use(*it));
        if self.sweep.is_none() {
            self.sweep = former.map(|generation| (generation, prefix(generation)));
        }
    }

    fn apply_commit(&mut self, bytes: Vec<u8>) -> Result<(), Gap> {
        let Commit { after_term, header, changes } = decode("a commit", &bytes).map_err(|_| Gap)?;
        let is_filling = self.filling.is_some();
        let own = self.filling.as_mut().or(self.record.header.as_mut()).ok_or(Gap)?;
        if (own.position.term, own.position.number.checked_add(1))
            != (after_term, Some(header.position.number))
        {
            return Err(Gap);
        }
        *own = header;
        if is_filling {
            self.write_state(self.record.last_generation, changes);
        } else {
            self.write_state(self.record.generation, changes);
            self.append(bytes);
        }
        Ok(())
    }

    fn append(&mut self, commit: Vec<u8>) {
        self.log.push_back(commit.len());
        self.log_bytes += commit.len();
        self.writes.push(Change { key: self.log_key(self.position().number), value: Some(commit) });
    }

    fn write_state(&mut self, generation: u32, changes: Vec<Change>) {
        let prefix = state_prefix(generation);
        let placed = |Change { key, value }| Change { key: [&prefix[..], &key].concat(), value };
        self.writes.extend(changes.into_iter().map(placed));
    }

    fn new_generation(&mut self) -> u32 {
        self.record.last_generation = self.record.last_generation.wrapping_add(1);
        self.record.last_generation
    }

    fn first_logged(&self) -> u64 {
        self.position().number.saturating_add(1).saturating_sub(self.log.len() as u64)
    }

    fn log_prefix(&self) -> Vec<u8> {
        [&prefix(self.record.generation)[..], b"l"].concat()
    }

    fn log_key(&self, number: u64) -> Vec<u8> {
        [&self.log_prefix()[..], &number.to_be_bytes()].concat()
    }
}

fn prefix(generation: u32) -> Vec<u8> {
    [&b"g"[..], &generation.to_be_bytes()].concat()
}

fn state_prefix(generation: u32) -> Vec<u8> {
    [&prefix(generation)[..], b"r"].concat()
}
