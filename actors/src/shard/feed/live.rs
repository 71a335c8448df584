//! Entries that a rule takes from memory while the store is stalled, so that a site goes on switching things.
//!
//! They pass the entries on disk, which wait. Nothing was acknowledged for them, so their results are of QoS 0.

use super::{FeedEntry, FeedError};
use crate::shard::Shard;

/// The entries of a feed that are in memory only.
#[derive(Debug)]
pub struct LiveEntries {
    pub entries: Vec<FeedEntry>,
    /// Further entries of the feed wait for the disk.
    pub has_waiting: bool,
}

impl Shard {
    pub fn is_stalled(&self) -> bool {
        self.journal.stalled().is_some()
    }

    pub fn read_live(&self, name: &str, count_max: usize) -> Result<LiveEntries, FeedError> {
        let session = self.feeds.find(name).ok_or(FeedError::Unknown)?;
        let entries = self.feeds.by_session[&session].buffer.iter().take(count_max).cloned();
        let has_waiting = self.sessions[session].queued > 0;
        Ok(LiveEntries { entries: self.dated(entries.collect()), has_waiting })
    }

    /// Deletes the entries of [`Shard::read_live`] up to and including `seq`.
    pub fn ack_live(&mut self, name: &str, seq: u64) {
        if let Some(session) = self.feeds.find(name) {
            self.delete_buffered(session, seq.saturating_add(1));
        }
    }
}
