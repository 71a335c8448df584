//! The section `desired`: an automerge document in epochs, stored as bytes. A write appends its change to these bytes.
//!
//! - A leaf is one register at the root, under its flat path, so that two nodes which both create `color` in a
//!   partition do not create rival objects. The register contains the stamp of the write, and the highest stamp wins:
//!   after a rebase automerge's own counters no longer show which write is newer.
//! - An epoch is identified by a number and the hash of its base. The base is built only from the leaves (fixed
//!   actor, time 0, sorted paths), so nodes with equal leaves build equal bytes. Epochs are ordered; the lower one
//!   joins the higher.
//! - Joining another epoch compares the leaves. Each leaf that wins against the higher epoch becomes one change whose
//!   actor is the hash of (epoch, path, stamp, value). Every node creates the same change, and automerge drops the
//!   copies.
//!
//! The joined leaves are stored beside the document. Reads use the leaves; the document is for sync and merging.

use std::sync::LazyLock;

use automerge::transaction::{CommitOptions, Transactable};
use automerge::{ActorId, Automerge, Change, ChangeHash, ROOT, ReadDoc, ScalarValue};
use sha2::{Digest, Sha256};

use crate::change::{ACTOR_BYTES, Known, NotBuilt, Place, WireChange, check_of, register};
use crate::chunks;
use crate::leaves::{Leaf, Leaves};
use crate::mutations::{Mutation, is_active};
use crate::stamp::Stamp;
use crate::wire::{Reader, WireError, Writer};

/// Changes received from peers start a new epoch only above this number, so that nodes merging the same changes do
/// not create rival epochs. Also the limit for one part.
pub const MERGED_CHANGES_MAX: usize = 1024;
/// Size above which a document is rebased, whatever its number of changes.
pub const DOCUMENT_BYTES_MAX: usize = 128 << 10;

/// Changes that are appended to a saved document. Lower: a write loads and saves the document more often; higher: a row is
/// longer by about 130 bytes for each change.
const APPENDED_MAX: usize = 16;

static GENESIS: LazyLock<Epoch> = LazyLock::new(|| build_base(0, &Leaves::default()).0);

#[derive(Debug, Clone, Copy)]
pub struct WriteContext {
    pub stamp: Stamp,
    /// The automerge actor: node and incarnation.
    pub actor: [u8; ACTOR_BYTES],
    /// Its sequence number in this node's feed.
    pub seq: u64,
    /// Start a new epoch when there are this many changes.
    pub rebase_at: usize,
}

/// The document to which changes belong. The greater epoch wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Epoch {
    pub number: u64,
    /// Hash of its base change.
    pub base: [u8; 32],
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Desired {
    epoch: Epoch,
    /// The automerge document, see [`chunks`]; empty while there is only the base of epoch 0.
    document: Box<[u8]>,
    heads: Vec<[u8; 32]>,
    /// Sequence number in the feed at which the base was installed here.
    base_seq: u64,
    log: Vec<Logged>,
    leaves: Leaves,
}

/// A change in the document, except the base.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Logged {
    check: [u8; 8],
    seq: u64,
}

/// The part of a `desired` section that is sent to a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    pub epoch: Epoch,
    /// The leaves of the base, when the receiver may lack it. A leaf with a `seq` other than 0 was removed since.
    pub base: Option<Vec<Leaf>>,
    /// Changes, each after those it depends on.
    pub changes: Vec<WireChange>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Merged {
    Unchanged,
    /// The peer's changes were added.
    Taken,
    /// The same, and the result has changes that the peer lacks.
    Extended,
    /// The part depends on missing changes: request the whole section. Nothing was merged.
    Incomplete,
}

/// The caller discards the scratch copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the desired document of a peer is invalid: {0}")]
pub struct Unsound(pub &'static str);

impl Default for Desired {
    fn default() -> Self {
        let epoch = *GENESIS;
        let (heads, leaves) = (vec![epoch.base], Leaves::default());
        Self { epoch, document: Box::default(), heads, base_seq: 0, log: Vec::new(), leaves }
    }
}

impl Desired {
    pub fn leaves(&self) -> &Leaves {
        &self.leaves
    }

    /// The leaves, for removing tombstones; the document keeps its copies until the next rebase.
    pub fn leaves_mut(&mut self) -> &mut Leaves {
        &mut self.leaves
    }

    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    pub fn heads(&self) -> &[[u8; 32]] {
        &self.heads
    }

    /// After a merge: whether the peer that sent this whole part has every change that is here.
    pub fn is_all_of(&self, part: &Part) -> bool {
        self.epoch.number == part.epoch.number && self.log.len() == part.changes.len()
    }

    pub fn contains(&self, change: &WireChange) -> bool {
        self.log.iter().any(|logged| logged.check == change.check())
    }

    pub fn document_bytes(&self) -> usize {
        self.document.len()
    }

    /// Applies the writes of one request. `true` when a new epoch was started because of the number of changes.
    ///
    /// A document that cannot be loaded (damaged disk) is rebuilt from the leaves in a new epoch.
    pub fn write(&mut self, writes: &[(String, Option<String>)], context: &WriteContext) -> bool {
        let WriteContext { stamp, actor, seq, rebase_at } = *context;
        for (path, value) in writes {
            self.leaves.join(path, stamp, value.as_deref(), seq);
        }
        let full = self.log.len() >= rebase_at || self.document.len() > DOCUMENT_BYTES_MAX;
        let registers =
            writes.iter().map(|(path, value)| (path.as_str(), register(&stamp, value.as_deref())));
        let change = guarded(|| {
            let place = (!full).then(|| self.place_of_next(actor))??;
            Some(place.change(&self.heads, registers, stamp.seconds() as i64))
        });
        let Some(change) = change else {
            self.rebase(seq);
            return true;
        };
        self.append(&change, seq);
        false
    }

    fn append(&mut self, change: &Change, seq: u64) {
        self.log.push(Logged { check: check_of(&change.hash()), seq });
        self.document = [&self.document, change.raw_bytes()].concat().into();
        self.heads = vec![change.hash().0];
    }

    /// Appends a peer's change if a write here would have made the same one. Most changes are like that.
    fn append_successor(&mut self, theirs: &WireChange, seq: u64) -> Option<()> {
        let place = self.place_of_next(theirs.plain_author(self.heads.len())?)?;
        self.append(&theirs.rebuilt_at(place, &self.heads)?, seq);
        Some(())
    }

    /// Where an actor's next change stands. The last appended change says so if it is the actor's own. Otherwise, and after
    /// [`APPENDED_MAX`] changes, the document is loaded and saved as one chunk again.
    fn place_of_next(&mut self, actor: [u8; ACTOR_BYTES]) -> Option<Place> {
        let appended = chunks::appended(&self.document);
        let last = appended.last().filter(|_| appended.len() < APPENDED_MAX);
        let is_own_head = |change: &Change| {
            change.actor_id().to_bytes() == actor && self.heads == [change.hash().0]
        };
        if let Some(last) = last.and_then(|chunk| chunks::change_in(chunk)).filter(is_own_head) {
            return Some(Place::after(actor, &[last]));
        }
        let is_one_chunk = appended.is_empty() && !self.document.is_empty();
        let document = self.load()?;
        if !is_one_chunk {
            self.keep(&document);
        }
        Some(Place::after(actor, &document.get_changes(&[])))
    }

    /// Starts a new epoch from the leaves. Always allowed; cheap for other nodes with equal leaves.
    pub fn rebase(&mut self, seq: u64) {
        let (epoch, document) = build_base(self.epoch.number + 1, &self.leaves);
        (self.epoch, self.base_seq) = (epoch, seq);
        self.log.clear();
        self.keep(&document);
    }

    /// Changes made here at sequence numbers above `since`.
    pub fn part_since(&self, since: u64) -> Part {
        let lost = Part {
            epoch: Epoch { number: 0, base: [0; 32] },
            base: Some(self.leaves.iter().map(|l| Leaf { seq: 0, ..l.clone() }).collect()),
            changes: Vec::new(),
        };
        let with_base = self.base_seq > since && self.epoch.number > 0;
        if !with_base && !self.log.iter().any(|l| l.seq > since) {
            return Part { epoch: self.epoch, base: None, changes: Vec::new() };
        }
        guarded(|| self.stored_part(since, with_base)).unwrap_or(lost)
    }

    fn stored_part(&self, since: u64, with_base: bool) -> Option<Part> {
        let wanted = |check: [u8; 8]| {
            self.log.iter().any(|l| l.check == check && (with_base || l.seq > since))
        };
        let (base, changes) = if let Some(last) = self.last_changes(since).filter(|_| !with_base) {
            (None, last)
        } else {
            let document = self.load()?;
            let base = if with_base { Some(self.base_leaves(&document)?) } else { None };
            (base, document.get_changes(&[ChangeHash(self.epoch.base)]))
        };
        let shown = |path: &str, stamp| self.leaves.shows(path, stamp);
        let sent = changes.iter().filter(|c| wanted(check_of(&c.hash())));
        let sent = sent.map(|c| WireChange::from_change(c, shown, &changes));
        let changes = sent.collect::<Option<_>>()?;
        Some(Part { epoch: self.epoch, base, changes })
    }

    /// The changes above a sequence number and the one before them, if all of these are appended.
    fn last_changes(&self, since: u64) -> Option<Vec<Change>> {
        let count = self.log.len() - self.log.iter().position(|logged| logged.seq > since)?;
        let appended = chunks::appended(&self.document);
        let last = &appended[appended.len().checked_sub(count + 1)?..];
        last.iter().map(|chunk| chunks::change_in(chunk)).collect()
    }

    /// Merges a peer's part. Call this only on a scratch copy, which must be discarded after an error or a panic in
    /// automerge.
    pub fn merge(&mut self, part: &Part, seq: u64) -> Result<Merged, Unsound> {
        let writes = part.changes.iter().flat_map(WireChange::writes);
        let mut theirs = Leaves::default();
        for leaf in part.base.iter().flatten() {
            theirs.join(&leaf.path, leaf.stamp, leaf.value.as_deref().filter(|_| leaf.seq == 0), 0);
        }
        for (path, stamp, value) in writes {
            theirs.join(path, stamp, value, 0);
        }
        match part.epoch.cmp(&self.epoch) {
            std::cmp::Ordering::Equal => self.merge_same(part, &theirs, seq),
            std::cmp::Ordering::Less => self.merge_lower(&theirs, seq),
            std::cmp::Ordering::Greater => self.merge_higher(part, &theirs, seq),
        }
    }

    fn merge_same(&mut self, part: &Part, theirs: &Leaves, seq: u64) -> Result<Merged, Unsound> {
        let new: Vec<&WireChange> = part.changes.iter().filter(|c| !self.has(c.check())).collect();
        if new.is_empty() {
            return Ok(Merged::Unchanged);
        }
        let is_appended = |change: &&&WireChange| self.append_successor(change, seq).is_some();
        let rest = &new[new.iter().take_while(is_appended).count()..];
        if !rest.is_empty() {
            let mut document = self.load_or_rebuild(seq);
            if self.epoch != part.epoch {
                return self.merge_lower(theirs, seq);
            }
            if !apply(&mut document, rest)? {
                return Ok(Merged::Incomplete);
            }
            self.log.extend(rest.iter().map(|c| Logged { check: c.check(), seq }));
            self.keep(&document);
        }
        self.join_all(theirs, seq);
        Ok(if self.rebase_when_huge(seq) { Merged::Extended } else { Merged::Taken })
    }

    /// The peer's epoch is over: its winning leaves are replayed here.
    fn merge_lower(&mut self, theirs: &Leaves, seq: u64) -> Result<Merged, Unsound> {
        let beating: Vec<Leaf> =
            theirs.iter().filter(|leaf| self.is_superseded_by(leaf)).cloned().collect();
        if beating.is_empty() {
            return Ok(Merged::Unchanged);
        }
        let mut document = self.load_or_rebuild(seq);
        let base = base_document(&document, self.epoch).ok_or(Unsound("own base is missing"))?;
        self.replay(&mut document, &base, &beating, seq)?;
        self.join_all(theirs, seq);
        self.keep(&document);
        self.rebase_when_huge(seq);
        Ok(Merged::Extended)
    }

    /// Our epoch is over: the peer's is adopted, and our winning leaves are replayed there.
    fn merge_higher(&mut self, part: &Part, theirs: &Leaves, seq: u64) -> Result<Merged, Unsound> {
        let Some(base_leaves) = &part.base else { return Ok(Merged::Incomplete) };
        let base_leaves = Leaves::from_sorted(base_leaves.clone())
            .map_err(|_| Unsound("base is not in order"))?;
        let (epoch, base) = build_base(part.epoch.number, &base_leaves);
        if epoch != part.epoch && !is_active(Mutation::ChecksumsIgnored) {
            return Err(Unsound("base has another hash than its epoch"));
        }
        let mut document = base.fork();
        let changes: Vec<&WireChange> = part.changes.iter().collect();
        if !apply(&mut document, &changes)? {
            return Ok(Merged::Incomplete);
        }
        (self.epoch, self.base_seq) = (epoch, seq);
        self.log = changes.iter().map(|c| Logged { check: c.check(), seq }).collect();
        let beating: Vec<Leaf> = self
            .leaves
            .iter()
            .filter(|l| theirs.would_change(&l.path, l.stamp, l.value.as_deref()))
            .cloned()
            .collect();
        self.replay(&mut document, &base, &beating, seq)?;
        self.join_all(theirs, seq);
        self.keep(&document);
        let extended = self.rebase_when_huge(seq) || !beating.is_empty();
        Ok(if extended { Merged::Extended } else { Merged::Taken })
    }

    fn replay(
        &mut self,
        document: &mut Automerge,
        base: &Automerge,
        leaves: &[Leaf],
        seq: u64,
    ) -> Result<(), Unsound> {
        if is_active(Mutation::LateWritesLost) {
            return Ok(());
        }
        let mut changes = Vec::with_capacity(leaves.len());
        for leaf in leaves {
            let Some(change) = replayed(self.epoch, base, leaf) else { continue };
            if !self.has(check_of(&change.hash())) {
                self.log.push(Logged { check: check_of(&change.hash()), seq });
                changes.push(change);
            }
        }
        document.apply_changes(changes).map_err(|_| Unsound("a late write could not be replayed"))
    }

    fn is_superseded_by(&self, leaf: &Leaf) -> bool {
        self.leaves.would_change(&leaf.path, leaf.stamp, leaf.value.as_deref())
    }

    fn join_all(&mut self, theirs: &Leaves, seq: u64) {
        for leaf in theirs.iter() {
            self.leaves.join(&leaf.path, leaf.stamp, leaf.value.as_deref(), seq);
        }
    }

    fn has(&self, check: [u8; 8]) -> bool {
        self.log.iter().any(|logged| logged.check == check)
    }

    fn rebase_when_huge(&mut self, seq: u64) -> bool {
        let huge =
            self.log.len() > MERGED_CHANGES_MAX || self.document.len() > 2 * DOCUMENT_BYTES_MAX;
        if huge {
            self.rebase(seq);
        }
        huge
    }

    /// `None` when the stored bytes are damaged.
    fn load(&self) -> Option<Automerge> {
        if self.document.is_empty() {
            return Some(build_base(0, &Leaves::default()).1);
        }
        let document = guarded(|| Automerge::load(&self.document).ok())?;
        document.get_change_by_hash(&ChangeHash(self.epoch.base)).is_some().then_some(document)
    }

    fn load_or_rebuild(&mut self, seq: u64) -> Automerge {
        if let Some(document) = self.load() {
            return document;
        }
        self.rebase(seq);
        build_base(self.epoch.number, &self.leaves).1
    }

    fn base_leaves(&self, document: &Automerge) -> Option<Vec<Leaf>> {
        let base = WireChange::from_change(
            &document.get_change_by_hash(&ChangeHash(self.epoch.base))?,
            |_, _| true,
            &[],
        )?;
        let leaf = |(path, stamp, value): (&str, Stamp, Option<&str>)| {
            let dead = !self.leaves.shows(path, stamp);
            Leaf { path: path.into(), stamp, value: value.map(Into::into), seq: u64::from(dead) }
        };
        Some(base.writes().map(leaf).collect())
    }

    fn keep(&mut self, document: &Automerge) {
        self.document = document.save().into();
        self.heads = heads_of(document);
    }

    pub fn encode(&self, out: &mut Writer) {
        out.varint(self.epoch.number);
        out.fixed(&self.epoch.base);
        out.bytes(&self.document);
        out.varint(self.heads.len() as u64);
        self.heads.iter().for_each(|head| out.fixed(head));
        out.varint(self.base_seq);
        out.varint(self.log.len() as u64);
        for logged in &self.log {
            out.fixed(&logged.check);
            out.varint(logged.seq);
        }
        Leaves::encode(out, self.leaves.iter(), true);
    }

    pub fn decode(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let epoch = Epoch { number: from.varint()?, base: from.array()? };
        let document: Box<[u8]> = from.bytes(usize::MAX >> 8)?.into();
        let heads = from.count(2 * MERGED_CHANGES_MAX, 32)?;
        let heads = (0..heads).map(|_| from.array()).collect::<Result<_, _>>()?;
        let base_seq = from.varint()?;
        let log = from.count(1 << 16, size_of::<Logged>())?;
        let log = (0..log)
            .map(|_| Ok(Logged { check: from.array()?, seq: from.varint()? }))
            .collect::<Result<_, WireError>>()?;
        let leaves = Leaves::from_sorted(Leaves::decode(from, 'd', true)?)?;
        Ok(Self { epoch, document, heads, base_seq, log, leaves })
    }
}

impl Part {
    pub fn nothing() -> Self {
        let epoch = Epoch { number: 0, base: [0; 32] };
        Self { epoch, base: None, changes: Vec::new() }
    }

    pub fn stamps(&self) -> impl Iterator<Item = Stamp> {
        let base = self.base.iter().flatten().map(|leaf| leaf.stamp);
        base.chain(self.changes.iter().flat_map(|c| c.writes().map(|(_, stamp, _)| stamp)))
    }
}

/// The first document of an epoch: one change that depends only on the leaves.
fn build_base(number: u64, leaves: &Leaves) -> (Epoch, Automerge) {
    let mut document = Automerge::new();
    document.set_actor(derived_actor(&[b"base", &number.to_be_bytes()]));
    let puts =
        leaves.iter().map(|leaf| (&*leaf.path, register(&leaf.stamp, leaf.value.as_deref())));
    let change = commit(&mut document, puts).expect("an empty document has no register yet");
    (Epoch { number, base: change.hash().0 }, document)
}

fn base_document(document: &Automerge, epoch: Epoch) -> Option<Automerge> {
    let base = document.get_change_by_hash(&ChangeHash(epoch.base))?;
    let mut alone = Automerge::new();
    alone.apply_changes([base]).ok()?;
    Some(alone)
}

/// A late write as a change on the base, identical on every node. `None` when the base has exactly this write, for
/// example a tombstone collected here.
fn replayed(epoch: Epoch, base: &Automerge, leaf: &Leaf) -> Option<Change> {
    let register = register(&leaf.stamp, leaf.value.as_deref());
    let mut document = base.fork();
    document.set_actor(derived_actor(&[
        b"late",
        &epoch.number.to_be_bytes(),
        &epoch.base,
        leaf.path.as_bytes(),
        &register,
    ]));
    commit(&mut document, [(&*leaf.path, register)].into_iter())
}

/// One change with these puts, or an empty one without any. `None` when all registers have these values, as automerge
/// creates no change then.
fn commit<'a>(
    document: &mut Automerge,
    puts: impl Iterator<Item = (&'a str, Vec<u8>)>,
) -> Option<Change> {
    let options = CommitOptions::default().with_time(0);
    let mut transaction = document.transaction();
    let mut any = false;
    for (path, bytes) in puts {
        any = true;
        transaction
            .put(ROOT, path, ScalarValue::Bytes(bytes))
            .expect("the root takes any key that is not empty");
    }
    let hash = if any {
        transaction.commit_with(options).0?
    } else {
        drop(transaction);
        document.empty_commit(options)
    };
    document.get_change_by_hash(&hash)
}

/// Applies changes; `false` when they depend on a missing one.
fn apply(document: &mut Automerge, changes: &[&WireChange]) -> Result<bool, Unsound> {
    let mut known = Known::default();
    document.get_changes(&[]).iter().for_each(|change| known.add(change));
    let mut built = Vec::with_capacity(changes.len());
    for change in changes {
        let change = match change.to_change(&known) {
            Ok(change) => change,
            Err(NotBuilt::Early) => return Ok(false),
            Err(NotBuilt::Unsound) => {
                return Err(Unsound("a change has another hash than it says"));
            }
        };
        known.add(&change);
        built.push(change);
    }
    let hashes: Vec<ChangeHash> = built.iter().map(Change::hash).collect();
    document.apply_changes(built).map_err(|_| Unsound("automerge refused a change"))?;
    Ok(hashes.iter().all(|hash| document.get_change_by_hash(hash).is_some()))
}

fn heads_of(document: &Automerge) -> Vec<[u8; 32]> {
    let mut heads: Vec<[u8; 32]> = document.get_heads().iter().map(|hash| hash.0).collect();
    heads.sort_unstable();
    heads
}

/// Runs code on stored bytes. A panic of automerge on foreign bytes counts as failure.
fn guarded<T>(work: impl FnOnce() -> Option<T>) -> Option<T> {
    std::panic::catch_unwind(std::panic::AssertUnwindSafe(work)).ok().flatten()
}

fn derived_actor(parts: &[&[u8]]) -> ActorId {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update((part.len() as u32).to_be_bytes());
        hash.update(part);
    }
    ActorId::from(&hash.finalize()[..ACTOR_BYTES])
}

#[cfg(test)]
mod tests;
