//! The last message of each recorded topic: a bounded table, and the search in the files for the topics that it lacks.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use crate::snapshot::Snapshot;
use crate::source::{Entry, ORDER_BITS, OVERHEAD_BYTES, Source, Visitor};

/// Memory of the last values: some 12,000 topics with short payloads. The topics that were silent for longest then leave the
/// table, and a query finds them in the files. Metric: `outpost_history_last_values_evicted_total`.
pub const LAST_VALUES_BYTES_MAX: usize = 4 << 20;

/// Bytes of a last value. A longer payload is cut and marked; its message is whole.
pub const LAST_VALUE_BYTES_MAX: usize = 1_024;

/// Topics of all files that one search for last values looks at, from the newest file on. The answer names the time at which the
/// search has ended. Metric: `outpost_history_searches_cut_total`.
pub const LAST_SEARCH_TOPICS_MAX: usize = 2_000_000;

/// The time by which a stamp may be later than its message.
const AHEAD_MS: u64 = 100;

#[derive(Clone)]
pub(crate) struct Last {
    pub source: Arc<Source>,
    pub stamp: u64,
    pub beginning: Vec<u8>,
    pub payload_bytes: usize,
}

#[derive(Default)]
pub(crate) struct LastValues {
    by_topic: BTreeMap<String, Last>,
    bytes: usize,
    pub evicted: u64,
    /// The files may have topics that the table lacks.
    pub lacks_topics: bool,
    /// The stamp of the newest end of a held value that this node has stored before its start.
    pub restored_end: u64,
}

/// Fills the table from a file that ends at `until_ms`, with newer files read before.
pub(crate) struct Restorer<'a> {
    pub table: &'a mut LastValues,
    pub until_ms: u64,
}

/// Completes a page of last values from files.
pub(crate) struct Search<'a> {
    pub of: &'a Snapshot,
    pub after: Option<&'a str>,
    pub length: usize,
    pub page: BTreeMap<String, Last>,
    /// The end of the present file. Newer files are read before.
    pub until_ms: u64,
    pub topics_seen: usize,
}

impl LastValues {
    pub fn set(&mut self, source: Arc<Source>, stamp: u64, payload: &[u8]) {
        let last = Last::new(source, stamp, payload);
        self.bytes += last.bytes();
        match self.by_topic.get_mut(&last.source.topic) {
            Some(known) => self.bytes -= std::mem::replace(known, last).bytes(),
            None => _ = self.by_topic.insert(last.source.topic.clone(), last),
        }
        if self.bytes > LAST_VALUES_BYTES_MAX {
            self.evict();
        }
    }

    pub fn stamp_of(&self, topic: &str) -> Option<u64> {
        self.by_topic.get(topic).map(|last| last.stamp)
    }

    /// In the order of their topics.
    pub fn after(&self, topic: Option<&str>) -> impl Iterator<Item = &Last> {
        let start = topic.map_or(Bound::Unbounded, Bound::Excluded);
        self.by_topic.range::<str, _>((start, Bound::Unbounded)).map(|(_, last)| last)
    }

    /// Drops the older quarter, so that the search is rare.
    fn evict(&mut self) {
        self.lacks_topics = true;
        let mut stamps: Vec<_> = self.by_topic.values().map(|last| last.stamp).collect();
        let quarter = stamps.len() / 4;
        let (_, newest, _) = stamps.select_nth_unstable(quarter);
        for (_, last) in self.by_topic.extract_if(.., |_, last| last.stamp <= *newest) {
            self.bytes -= last.bytes();
            self.evicted += 1;
        }
    }
}

impl Last {
    fn new(source: Arc<Source>, stamp: u64, payload: &[u8]) -> Self {
        let mut beginning = &payload[..payload.len().min(LAST_VALUE_BYTES_MAX)];
        // Half a character at the cut would make the text binary.
        if let Err(error) = str::from_utf8(beginning)
            && error.error_len().is_none()
            && beginning.len() < payload.len()
        {
            beginning = &beginning[..error.valid_up_to()];
        }
        Self { source, stamp, beginning: beginning.to_vec(), payload_bytes: payload.len() }
    }

    /// Whether the message is a held value that may still be in force. The stamps of a burst run ahead of the clock.
    pub fn holds_at(&self, wall_ms: u64) -> bool {
        let own_ms = self.stamp >> ORDER_BITS;
        self.source.held_s.is_some()
            && (own_ms.saturating_sub(AHEAD_MS)..self.source.held_until_ms(own_ms))
                .contains(&wall_ms)
    }

    fn bytes(&self) -> usize {
        self.source.bytes() + self.source.topic.len() + self.beginning.len() + 2 * OVERHEAD_BYTES
    }
}

impl Visitor for Restorer<'_> {
    fn wants(&mut self, source: &Source) -> bool {
        if source.is_end {
            return !source.is_late;
        }
        let Some(known) = self.table.by_topic.get(&source.topic) else {
            let is_full = self.table.bytes >= LAST_VALUES_BYTES_MAX * 3 / 4;
            self.table.lacks_topics |= is_full;
            return !is_full;
        };
        known.stamp >> ORDER_BITS <= self.until_ms
    }

    fn visit(&mut self, source: &Source, entries: Vec<Entry>) {
        if source.is_end {
            let stamps = entries.iter().map(|entry| entry.stamp);
            self.table.restored_end = stamps.fold(self.table.restored_end, u64::max);
            return;
        }
        let known = self.table.by_topic.get(&source.topic).map(|last| last.stamp);
        if let Some(entry) = entries.last().filter(|entry| Some(entry.stamp) > known) {
            self.table.set(Arc::new(source.clone()), entry.stamp, &entry.payload);
        }
    }
}

impl Visitor for Search<'_> {
    fn wants_range(&self, first: &str, last: Option<&str>) -> bool {
        let end = self.page.last_key_value().filter(|_| self.page.len() >= self.length);
        self.after.zip(last).is_none_or(|(after, last)| last > after)
            && end.is_none_or(|(end, _)| first <= end.as_str())
    }

    fn wants(&mut self, source: &Source) -> bool {
        self.topics_seen += 1;
        let topic = &source.topic;
        !source.is_end
            && self.wants_range(topic, Some(topic))
            && self.page.get(topic).is_none_or(|known| known.stamp >> ORDER_BITS <= self.until_ms)
            && self.of.selects(source)
    }

    fn visit(&mut self, source: &Source, entries: Vec<Entry>) {
        let known = self.page.get(&source.topic).map(|last| last.stamp);
        let newest = entries.iter().max_by_key(|entry| entry.stamp);
        let is_news = |it: &&Entry| Some(it.stamp) > known && self.of.lists(source, it.stamp);
        let Some(entry) = newest.filter(is_news) else { return };
        let last = Last::new(Arc::new(source.clone()), entry.stamp, &entry.payload);
        self.page.insert(source.topic.clone(), last);
        if self.page.len() > self.length {
            self.page.pop_last();
        }
    }
}
