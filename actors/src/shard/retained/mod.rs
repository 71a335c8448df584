//! Retained messages: an [`LwwMap`] from topics to messages, which all nodes share. See `cluster/retained`.

pub(crate) mod expiry;
mod removed_names;
pub(crate) mod replay;
pub(crate) mod room;
pub(crate) mod rows;
mod search;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use outpost_membership::{RetainedEntry, RetainedMark};
use outpost_model::Now;
use outpost_model::lww::OwnWrites;
use outpost_model::{Hlc, LwwEntry, LwwMap, LwwStamp, Message, MessageId, NodeId};

use crate::record::{self, RetainedFloor};
use crate::shard::cluster::interface::Replica;
use crate::shard::retained::expiry::own_due_ms;
use crate::shard::retained::replay::Replays;
use crate::shard::retained::room::Usage;
use crate::shard::retained::rows::Need;
use crate::shard::{Clocks, Shard};

/// A retained message. Two messages under one stamp come only from a faulty node; then the one with the greater bytes wins.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Kept(pub(crate) Arc<Message>);

/// All retained messages of a node, and the removals that peers may still need.
#[derive(Debug, Default)]
pub(crate) struct Retained {
    pub(crate) map: LwwMap<Arc<str>, Kept>,
    /// Stamps of the entries that this node wrote.
    pub(crate) own: OwnWrites,
    pub(crate) usage: Usage,
    /// Marks of the entries that have one.
    pub(crate) marks: BTreeMap<Arc<str>, RetainedMark>,
    /// The last stamp of this node's entries at the start.
    pub(crate) own_at_start: Hlc,
    /// The last sequence number of the entries at the start.
    seq_at_start: u64,
    /// The lowest stamp that this node has given since the start.
    first_own_since_start: Option<Hlc>,
    /// Messages retained in this turn. Their acknowledgements wait for the disk.
    written: Vec<MessageId>,
    /// Topics whose row has the present value with an earlier stamp.
    repeated: BTreeSet<Arc<str>>,
    /// Topics of messages that this node retained with an expiry interval, by the time they expire.
    expiring: BTreeSet<(u64, Arc<str>)>,
    /// Retained messages that new subscriptions are still to get.
    replays: Replays,
    /// A row could not be read at the start, so peers send everything again.
    lacks_rows: bool,
    /// The state of the exchange with other nodes.
    pub(crate) replica: Replica,
}

impl Eq for Kept {}

impl PartialOrd for Kept {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Kept {
    fn cmp(&self, other: &Self) -> Ordering {
        if self == other {
            return Ordering::Equal;
        }
        record::encode_message(&self.0).cmp(&record::encode_message(&other.0))
    }
}

impl Retained {
    /// Topics after this one, in order, with their messages. `None` for removals.
    pub(crate) fn after<'a>(
        &'a self,
        topic: &'a str,
    ) -> impl Iterator<Item = (&'a Arc<str>, Option<&'a Message>)> {
        let topics = (Bound::Excluded(topic), Bound::Unbounded);
        let message = |entry: &'a LwwEntry<Kept>| entry.value.as_ref().map(|kept| &*kept.0);
        self.map.range::<str, _>(topics).map(move |(topic, entry)| (topic, message(entry)))
    }

    pub(crate) fn get(&self, topic: &str) -> Option<&Message> {
        self.map.get(topic).map(|kept| &*kept.0)
    }

    pub(crate) fn len(&self) -> usize {
        self.map.len()
    }

    /// Removals that are remembered because a peer may still need them.
    pub(crate) fn tombstones(&self) -> usize {
        self.map.tombstones()
    }

    pub(crate) fn last_seq(&self) -> u64 {
        self.map.last_seq()
    }

    /// Sequence number of the first change after this one.
    pub(crate) fn seq_after(&self, seq: u64) -> Option<u64> {
        self.map.next_change(seq).map(|(seq, ..)| seq)
    }

    /// No later change gets this sequence number or a lower one.
    pub(crate) fn raise_seq(&mut self, seq: u64) {
        self.map.raise_seq(seq);
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.usage.bytes
    }

    pub(crate) fn was_written(&self, id: MessageId) -> bool {
        self.written.contains(&id)
    }

    pub(crate) fn end_settle(&mut self) {
        self.written.clear();
    }

    /// Stamps of the first and the last entry that this node wrote; see [`OwnWrites`].
    pub(crate) fn own_span(&self) -> Option<(Hlc, Hlc)> {
        self.own.span
    }

    pub(crate) fn set_own_span(&mut self, span: Option<(Hlc, Hlc)>) {
        self.own.span = span;
    }

    /// At start: a row cannot be read, so peers send everything again.
    pub(crate) fn note_lost_row(&mut self) {
        self.lacks_rows = true;
    }

    pub(crate) fn lacks_rows(&self) -> bool {
        self.lacks_rows
    }

    /// At start, after all rows. `own`: the newest stamp of this node among them.
    pub(crate) fn restore_floor(&mut self, floor: &RetainedFloor, own: Hlc) {
        self.map.raise_seq(floor.change_seq);
        self.own_at_start = own;
        self.seq_at_start = self.map.last_seq();
        let known = floor.own.filter(|_| !self.lacks_rows);
        self.own.span = known.map(|(first, last)| (Hlc(first), Hlc(last).max(own)));
    }

    /// At start: an entry from the disk.
    pub(crate) fn restore(
        &mut self,
        own: NodeId,
        entry: RetainedEntry,
        change_seq: u64,
        mark: Option<RetainedMark>,
    ) {
        let (topic, entry) = from_wire(entry);
        self.usage.replace(self.usage_of(own, &topic), Usage::of(own, &entry));
        self.note_expiry(&topic, None, own_due_ms(own, &entry));
        self.set_mark(own, &topic, mark);
        self.map.restore(topic, entry, change_seq);
    }

    /// Applies an entry if it is newer than the one there. Returns its sequence number then.
    fn merge(&mut self, own: NodeId, topic: &Arc<str>, entry: LwwEntry<Kept>) -> Option<u64> {
        let old = self.usage_of(own, topic);
        let new = Usage::of(own, &entry);
        let due_ms = own_due_ms(own, &entry);
        let joined = self.map.join(Arc::clone(topic), entry)?;
        self.note_expiry(topic, joined.replaced.as_ref(), due_ms);
        self.usage.replace(old, new);
        Some(joined.seq)
    }

    pub(crate) fn usage_of(&self, own: NodeId, topic: &str) -> Usage {
        self.map.entry(topic).map_or_default(|entry| Usage::of(own, entry))
    }

    fn set_mark(&mut self, own: NodeId, topic: &Arc<str>, mark: Option<RetainedMark>) {
        match mark {
            Some(mark) => self.marks.insert(Arc::clone(topic), mark),
            None => self.marks.remove(topic),
        };
        self.replica.note_mark(own, mark);
    }

    /// Panics when the state contradicts itself at the end of a turn. Only small maps are counted again.
    #[cfg(debug_assertions)]
    pub(crate) fn check(&self) {
        const COUNTED: usize = 16;
        if self.map.len() + self.map.tombstones() <= COUNTED {
            let entries = self.map.range::<str, _>(..);
            let messages = entries.filter_map(|(_, entry)| entry.value.as_ref());
            let bytes: u64 = messages.map(|kept| room::bytes_of(&kept.0)).sum();
            assert_eq!(self.usage.bytes, bytes, "bytes of retained messages");
        }
        for (due_ms, topic) in self.expiring.iter().take(COUNTED) {
            let message = self.get(topic).expect("a retained message that expires is there");
            assert_eq!(expiry::due_ms(message), Some(*due_ms), "when {topic} expires");
        }
        assert!(self.written.is_empty(), "publishers wait for a turn that is over");
        let has_entry = |topic: &str| self.map.entry(topic).is_some();
        for topic in self.marks.keys().take(COUNTED) {
            assert!(has_entry(topic), "{topic} has no entry");
        }
        self.replays.check();
        self.replica.check(COUNTED, has_entry);
    }
}

pub(crate) fn from_wire(entry: RetainedEntry) -> (Arc<str>, LwwEntry<Kept>) {
    let stamp = LwwStamp { hlc: entry.stamp, node: entry.node };
    (entry.topic.into(), LwwEntry { stamp, value: entry.message.map(Kept) })
}

pub(crate) fn to_wire(topic: &str, entry: &LwwEntry<Kept>) -> RetainedEntry {
    RetainedEntry {
        topic: topic.to_owned(),
        stamp: entry.stamp.hlc,
        node: entry.stamp.node,
        message: entry.value.as_ref().map(|kept| Arc::clone(&kept.0)),
    }
}

impl Retained {
    /// Stamp and writer of the last write of a topic, which may be a removal.
    pub(crate) fn retained_stamp(&self, topic: &str) -> Option<LwwStamp> {
        self.map.entry(topic).map(|entry| entry.stamp)
    }

    /// When [`Shard::retained_timeout`] has work, milliseconds of the monotonic clock.
    pub(crate) fn retained_due_ms(&self, clocks: &Clocks, now: Now) -> Option<u64> {
        let expiry_ms = self.retained_expiry_due_ms(clocks, now);
        [expiry_ms, self.replica.due_ms(), self.replays.due_ms()].into_iter().flatten().min()
    }
}

impl Shard {
    /// A message with the retain flag was accepted here. For a will, `connected` is the stamp of its client's CONNECT.
    pub(crate) fn retain(&mut self, message: &Arc<Message>, connected: Option<Hlc>) {
        self.cluster().note_retained_accepted(&message.topic);
        let kept = (!message.payload.is_empty()).then(|| Kept(self.clocks.in_wall_time(message)));
        // A peer may have a message on this topic that this node lacks, and must clear it too.
        let alone = !self.ask_cluster().may_have_other_retained();
        if kept.is_none() && alone && self.retained.map.entry(&*message.topic).is_none() {
            return; // clearing what was never set needs no tombstone
        }
        let stamp = self.own_stamp();
        self.retained.written.push(message.id);
        let mark = connected.map(|at| self.ask_cluster().mark_retained_will(message, at));
        let need = if mark.is_some() { Need::Now } else { self.need_of(message) };
        self.merge_and_write(&(*message.topic).into(), LwwEntry { stamp, value: kept }, mark, need);
        if message.payload.is_empty() {
            self.cluster().note_retained_cleared(message);
        }
    }

    pub(crate) fn retained_timeout(&mut self) {
        self.retained.replays.handle_timeout(self.now.mono_ms);
        self.expire_retained();
        self.cluster().review_retained();
    }

    /// A stamp for an entry that this node writes now.
    pub(crate) fn own_stamp(&mut self) -> LwwStamp {
        let stamp = LwwStamp {
            hlc: self.clocks.new_stamp(&mut self.journal, self.now),
            node: self.config.node,
        };
        self.retained.note_own_stamp(stamp.hlc);
        if self.retained.own.note(stamp.hlc) {
            self.retained.write_retained_floor(&self.clocks, &mut self.journal);
        }
        stamp
    }

    /// Like [`Shard::merge_marked`], for an entry that continues the topic's last write and keeps its mark.
    fn merge_retained(&mut self, topic: &Arc<str>, entry: LwwEntry<Kept>) {
        self.merge_marked(topic, entry, self.retained.marks.get(topic).copied());
    }

    /// Applies an entry of this node or of a peer if it is newer, writes it, and sends it to the peers once it is durable. False
    /// when the entry is not newer.
    pub(crate) fn merge_marked(
        &mut self,
        topic: &Arc<str>,
        entry: LwwEntry<Kept>,
        mark: Option<RetainedMark>,
    ) -> bool {
        self.merge_and_write(topic, entry, mark, Need::Now)
    }

    fn merge_and_write(
        &mut self,
        topic: &Arc<str>,
        entry: LwwEntry<Kept>,
        mark: Option<RetainedMark>,
        need: Need,
    ) -> bool {
        let own = self.config.node;
        let before = self.ask_cluster().before_retained_change(topic);
        let Some(change_seq) = self.retained.merge(own, topic, entry) else { return false };
        self.retained.set_mark(own, topic, mark);
        self.write_retained(topic, before, change_seq, need);
        true
    }

    /// Gives an entry another stamp and sends it to the peers like a new one.
    pub(crate) fn restamp_retained(&mut self, topic: &Arc<str>, hlc: Hlc) {
        let Some(entry) = self.retained.map.entry(&**topic).cloned() else { return };
        let entry = LwwEntry { stamp: LwwStamp { hlc, ..entry.stamp }, ..entry };
        self.retained.note_own_stamp(hlc);
        let change_seq = self.retained.map.last_seq() + 1;
        let before = self.ask_cluster().before_retained_change(topic);
        self.retained.map.restore(Arc::clone(topic), entry, change_seq);
        if let Some(mark) = self.retained.marks.get_mut(topic) {
            mark.since = mark.since.min(hlc);
        }
        self.write_retained(topic, before, change_seq, Need::Now);
    }
}
