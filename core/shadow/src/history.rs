//! The history of shadows on this node, for operators: a bounded list of writes and merges.
//!
//! It influences no decision. Its rows are committed with the write they describe.

mod log;
mod record;

use std::borrow::Cow;
use std::collections::BTreeSet;

use outpost_model::{Hlc, NodeId, Now};
use serde::{Deserialize, Serialize};

pub(crate) use self::log::ROW_BLOCK;
use self::log::{Log, Row};
pub(crate) use self::record::{Changed, Record};
use crate::cleared::Loss;
use crate::document::Shadow;
use crate::earlier::history::read_entry;
use crate::fields::{Field, SEPARATOR};
use crate::key::ShadowKey;
use crate::section::Section;
use crate::service::ShadowService;
use crate::stamp::Stamp;
use crate::wire::WireError;

/// Longest value text in the history; longer ones are cut. Higher: entries of large arrays grow as much.
pub const VALUE_SHOWN_BYTES_MAX: usize = 256;
/// Changes listed in one entry; the rest is counted. Higher: entries of large updates grow as much.
pub const CHANGES_SHOWN_MAX: usize = 32;

/// Stands for the node of a removal that was merged together with other writes. A section keeps nothing of a removal.
pub(crate) const UNKNOWN_NODE: &str = "unknown";

/// Entries deleted at once above the configured limit. Higher: larger commits; lower: they stay for longer.
const TRIMMED_AT_ONCE: usize = 1_024;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Milliseconds since 1970 by this node.
    pub at_ms: u64,
    /// The resulting version.
    pub version: u64,
    pub what: What,
    /// The requesting client, if known.
    pub client: Option<String>,
    /// The peer that forwarded the write or sent the merged change.
    pub from: Option<String>,
    /// Changed values, or for [`What::Kept`] the rejected ones.
    pub changes: Vec<Change>,
    /// Number of changes not listed.
    pub left_out: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum What {
    /// An update was accepted.
    Written,
    /// An update was accepted while the shadow's home was unreachable.
    WrittenApart,
    Deleted,
    Merged,
    /// A concurrent change from a peer was older and had no effect.
    Kept,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// `desired` or `reported` and the keys below it.
    pub path: Vec<String>,
    /// The new value as JSON text; `None`: removed.
    pub value: Option<String>,
    /// Time of the write in milliseconds since 1970.
    pub written_ms: u64,
    /// The node that accepted it, or `unknown`.
    pub node: String,
    /// The replaced value as JSON text, if any; for [`What::Kept`] the losing one.
    pub replaced: Option<String>,
    /// Both values were written concurrently.
    pub conflict: bool,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    log: Log,
    /// The keys of an earlier release's rows, whose entries the log has now.
    migrated: Vec<Vec<u8>>,
    /// The client whose request is being decided.
    pub asking: Option<String>,
}

impl History {
    pub fn bytes(&self) -> usize {
        self.log.memory_bytes()
    }

    pub fn load_block(&mut self, block: &[u8], row: &[u8]) -> Result<(), WireError> {
        self.log.load(block, row, |body| Record::decode(body).is_ok())
    }

    pub fn load_earlier(&mut self, row_key: &[u8], row: &[u8]) -> Result<(), WireError> {
        let (key, body) = read_entry(row)?;
        self.log.add(&key, &body, usize::MAX, usize::MAX);
        self.migrated.push(row_key.to_vec());
        Ok(())
    }

    /// The next row to write. All of them belong into one commit.
    pub fn poll_row(&mut self) -> Option<Row> {
        self.log.poll_row().or_else(|| Some((self.migrated.pop()?, None)))
    }

    /// Newest first.
    pub fn entries_of<'a>(&'a self, key: &ShadowKey) -> impl Iterator<Item = Entry> + use<'a> {
        let records = self.log.bodies_of(key).filter_map(|(_, body)| Record::decode(body).ok());
        records.map(Record::into_entry)
    }

    /// Adds the client's name later: the home's answer arrived after the change.
    fn name_client(&mut self, key: &ShadowKey, version: u64, client: &str) {
        let named = self.log.bodies_of(key).find_map(|(number, body)| {
            let record = Record::decode(body).ok()?;
            let fits = record.version == version && record.client.is_none();
            fits.then(|| (number, Record { client: Some(client), ..record }.encode()))
        });
        if let Some((number, body)) = named {
            self.log.replace(key, number, &body);
        }
    }
}

impl ShadowService {
    /// The history of a shadow on this node, newest first.
    pub fn history(&self, key: &ShadowKey, limit: usize) -> Vec<Entry> {
        self.history.entries_of(key).take(limit).collect()
    }

    /// Records a write of a client of this node, or of the node `from`.
    pub(crate) fn remember_write(
        &mut self,
        key: &ShadowKey,
        (before, shadow): (&Shadow, &Shadow),
        from: Option<NodeId>,
        partitioned: bool,
    ) {
        if self.config.limits.history_max == 0 {
            return;
        }
        let what = match (shadow.exists(), partitioned) {
            (false, _) => What::Deleted,
            (true, true) => What::WrittenApart,
            (true, false) => What::Written,
        };
        let stamp = shadow.touched.max(shadow.deleted);
        let changes = changes(before, shadow, (stamp.hlc, Some(NodeId(stamp.node))));
        let from = from.filter(|node| *node != self.config.node);
        let asking = self.history.asking.take();
        let client = asking.as_deref().filter(|_| from.is_none());
        let (at_ms, version) = (stamp.hlc.ms(), shadow.version);
        self.remember(key, Record { at_ms, version, what, client, from, changes, left_out: 0 });
        self.history.asking = asking;
    }

    /// Records the changed values and the new conflicts of a merge. Call this before the shadow is stored.
    pub(crate) fn remember_merge(
        &mut self,
        key: &ShadowKey,
        shadow: &Shadow,
        from: NodeId,
        now: Now,
    ) {
        if self.config.limits.history_max == 0 {
            return;
        }
        let before = self.shadows.get(key).unwrap_or_default();
        let at = Hlc::from_ms(self.time_ms(now));
        let last = shadow.touched.max(shadow.deleted);
        let is_one_write =
            shadow.version == before.version + 1 && last > before.touched.max(before.deleted);
        let removal = if is_one_write { (last.hlc, Some(NodeId(last.node))) } else { (at, None) };
        let merged = (What::Merged, changes(&before, shadow, removal));
        for (what, changes) in [merged, (What::Kept, kept(&before, shadow))] {
            let (at_ms, version, from) = (at.ms(), shadow.version, Some(from));
            let record = Record { at_ms, version, what, client: None, from, changes, left_out: 0 };
            self.remember(key, record);
        }
    }

    /// A home accepted a request of this node's client; the change arrived before the answer.
    pub(crate) fn remember_client(&mut self, key: &ShadowKey, answer: &[u8], client: &str) {
        /// The change has all other fields.
        #[derive(Deserialize)]
        struct Answer {
            version: u64,
        }
        let Ok(Answer { version }) = serde_json::from_slice(answer) else { return };
        self.history.name_client(key, version, client);
    }

    fn remember(&mut self, key: &ShadowKey, mut record: Record<'_>) {
        if record.changes.is_empty() && record.what != What::Deleted {
            return;
        }
        record.left_out = record.changes.len().saturating_sub(CHANGES_SHOWN_MAX);
        record.changes.truncate(CHANGES_SHOWN_MAX);
        let limits = &self.config.limits;
        let each_max = limits.history_each_max.max(1);
        self.history.log.add(key, &record.encode(), each_max, limits.history_max);
    }

    /// Applies a lowered limit to existing entries, a part at a time.
    pub(crate) fn trim_history(&mut self) {
        self.history.log.drop_oldest(self.too_much_history().min(TRIMMED_AT_ONCE));
    }

    /// Deletes all entries of a shadow.
    pub(crate) fn forget_history(&mut self, key: &ShadowKey) {
        self.history.log.forget(key);
    }

    /// Number of entries above the limits.
    pub(crate) fn too_much_history(&self) -> usize {
        let count = self.history.log.len();
        let limits = &self.config.limits;
        let for_memory =
            if self.history.bytes() > limits.cache_bytes { count.div_ceil(16) } else { 0 };
        count.saturating_sub(limits.history_max).max(for_memory)
    }
}

/// The visible values that differ. The last argument has the time and the node of removals.
fn changes<'a>(
    before: &'a Shadow,
    after: &'a Shadow,
    (at, node): (Hlc, Option<NodeId>),
) -> Vec<Changed<'a>> {
    let mut all = Vec::new();
    for (before, after) in before.sections().into_iter().zip(after.sections()) {
        let lost = after.conflicts().filter(|(_, loser)| before.shows(&loser.path, loser.stamp));
        let in_conflict: BTreeSet<&str> = lost.flat_map(|(a, b)| [&*a.path, &*b.path]).collect();
        let change = |field: &'a Field| change(field, in_conflict.contains(&*field.path));
        // Both sections are sorted by path.
        let mut earlier = before.live().peekable();
        let mut gone = Vec::new();
        for field in after.live() {
            gone.extend(std::iter::from_fn(|| earlier.next_if(|old| old.path < field.path)));
            let old = earlier.next_if(|old| old.path == field.path);
            let old = old.and_then(|old| old.value.as_deref());
            if old != field.value.as_deref() {
                all.push(Changed { replaced: old.map(shortened), ..change(field) });
            }
        }
        all.extend(gone.into_iter().chain(earlier).map(|old| {
            let replaced = old.value.as_deref().map(shortened);
            Changed { value: None, replaced, written_ms: at.ms(), node, ..change(old) }
        }));
    }
    all
}

/// The values that hold against a rival which has just arrived.
fn kept<'a>(before: &'a Shadow, after: &'a Shadow) -> Vec<Changed<'a>> {
    let of_section = |(before, after): (&'a Section, &'a Section)| {
        let new = after.conflicts().filter(|(_, loser)| !before.holds(loser));
        new.map(|(winner, loser)| Changed {
            replaced: loser.value.as_deref().map(shortened),
            ..change(winner, true)
        })
    };
    let held = before.sections().into_iter().zip(after.sections()).flat_map(of_section);
    held.chain(kept_cleared(before, after)).collect()
}

/// The cleared values that have just won against an older one.
fn kept_cleared<'a>(before: &'a Shadow, after: &'a Shadow) -> Vec<Changed<'a>> {
    let known: BTreeSet<_> = before.losses().into_iter().map(|loss| loss.loser).collect();
    let new = after.losses().into_iter().filter(|loss| !known.contains(&loss.loser));
    new.filter_map(|Loss { winner, loser }| {
        let winner = winner?;
        Some(Changed {
            path: winner.path.into(),
            value: winner.text.map(Into::into),
            written_ms: winner.stamp.hlc.ms(),
            node: Some(NodeId(winner.stamp.node)),
            replaced: loser.text.map(Into::into),
            conflict: true,
        })
    })
    .collect()
}

fn change(field: &Field, conflict: bool) -> Changed<'_> {
    Changed {
        path: Cow::Borrowed(&field.path),
        value: field.value.as_deref().map(shortened),
        written_ms: field.stamp.hlc.ms(),
        node: Some(NodeId(field.stamp.node)),
        replaced: None,
        conflict,
    }
}

pub(crate) fn aws_name(path: &str) -> Vec<String> {
    let mut keys: Vec<String> = path.split(SEPARATOR).map(str::to_owned).collect();
    let section = if path.starts_with('d') { "desired" } else { "reported" };
    section.clone_into(&mut keys[0]);
    keys
}

pub(crate) fn node_of(stamp: Stamp) -> String {
    NodeId(stamp.node).to_string()
}

pub(crate) fn cut(text: &str) -> String {
    shortened(text).into_owned()
}

fn shortened(text: &str) -> Cow<'_, str> {
    if text.len() <= VALUE_SHOWN_BYTES_MAX {
        return text.into();
    }
    format!("{}…", &text[..text.floor_char_boundary(VALUE_SHOWN_BYTES_MAX)]).into()
}
