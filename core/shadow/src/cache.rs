//! Storage of the service's shadows: an index of all in memory, and a cache of those used recently.
//!
//! ```text
//!  get, fetch ─▶ index ─▶ in memory? ─▶ return it
//!                            └─ no ───▶ ShadowRows: read the row from the store ─▶ decode; fetch caches the result
//! ```
//! The index holds the facts needed for many shadows at once: existence, digest, version, home and sequence number
//! in the change log. They are stored at the beginning of each row, so a start decodes no shadow.
//!
//! A shadow leaves memory only when the commit with its row is durable ([`ShadowCache::synced`]), so a row that is
//! read again is never outdated. Without [`ShadowRows`] all shadows stay in memory.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

use hashbrown::HashMap;
use outpost_model::Hlc;

use crate::document::Shadow;
use crate::home::Home;
use crate::key::ShadowKey;
use crate::mutations::{Mutation, is_active};
use crate::wire::{Reader, WireError, Writer};

/// First byte of a row that begins with facts. Rows of older nodes begin with the format of the shadow.
const ROW_WITH_FACTS: u8 = 0xf1;
/// Approximate size of an index entry with its change log entry, without names.
const ENTRY_BYTES: usize = 300;
/// The place of a shadow in the table of those in memory. The allocator adds about an eighth to the shadow itself.
const HOT_BYTES: usize = 288;
/// The cache evicts one part in this many at once.
const LET_GO: usize = 8;
/// A shadow leaves memory when it was not used for one to two times this long.
const UNUSED_MS: u64 = 300_000;

const EXISTS: u8 = 1;
/// Only earlier releases set this flag.
const TOMBSTONES: u8 = 1 << 1;
const MARKS: u8 = 1 << 2;

/// Reads rows written by the service. Provided by the service's driver.
pub trait ShadowRows: Send {
    /// The row with this key in the shadow space, from the last durable commit or a later one.
    ///
    /// # Panics
    /// When the store cannot be read: continuing without the row would overwrite it.
    fn read(&self, key: &[u8]) -> Option<Vec<u8>>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Facts {
    pub seq: u64,
    pub version: u64,
    pub home: Option<Home>,
    pub digest: [u8; 16],
    pub exists: bool,
    /// Whether an earlier release wrote the row. The digest then equals no digest of this release.
    pub is_earlier: bool,
}

/// Facts from a row loaded at the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Loaded {
    pub facts: Facts,
    /// The latest time in it.
    pub latest: Hlc,
    /// Whether it has marks, see [`Shadow::marks`].
    pub marks: bool,
}

#[derive(Default)]
pub(crate) struct ShadowCache {
    index: BTreeMap<ShadowKey, Facts>,
    /// No result depends on the order of this map.
    hot: HashMap<ShadowKey, Hot>,
    rows: Option<Box<dyn ShadowRows>>,
    hot_max: usize,
    hot_bytes: usize,
    hot_bytes_max: usize,
    /// Count and bytes above which eviction is tried.
    trim_at: (usize, usize),
    /// Counts uses.
    turn: u64,
    /// The time of the last search for unused shadows, and the turn at that time.
    searched: (u64, u64),
    /// Commits up to this number are durable.
    synced: u64,
    existing: usize,
    name_bytes: usize,
    reads: Cell<u64>,
    damaged: RefCell<BTreeSet<ShadowKey>>,
}

struct Hot {
    shadow: Arc<Shadow>,
    /// As in the index, whose search is slower.
    facts: Facts,
    /// Time of the last use.
    turn: u64,
    /// The commit with its row; 0 when it was read from disk.
    commit: u64,
    bytes: usize,
}

impl fmt::Debug for ShadowCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(&self.index).finish()
    }
}

impl Loaded {
    fn of(shadow: &Shadow) -> Self {
        let facts = Facts {
            seq: shadow.seq,
            version: shadow.version,
            home: shadow.home,
            digest: shadow.full_digest(),
            exists: shadow.exists(),
            is_earlier: false,
        };
        Self { facts, latest: shadow.latest(), marks: !shadow.marks.is_empty() }
    }

    /// Encodes the facts that are not at the beginning of the shadow's own row.
    fn encode(&self, out: &mut Writer) {
        let flags = [(EXISTS, self.facts.exists), (MARKS, self.marks)];
        out.byte(ROW_WITH_FACTS);
        out.byte(flags.into_iter().filter(|(_, on)| *on).map(|(bit, _)| bit).sum());
        out.fixed(&self.facts.digest);
        out.u64(self.latest.0);
    }

    /// `None`: the row has no facts.
    fn decode(row: &[u8]) -> Result<Option<Self>, WireError> {
        let Some((flags, mut from)) = split(row)? else { return Ok(None) };
        let digest = from.array()?;
        let latest = Hlc(from.u64()?);
        let (seq, version, home, is_earlier) = Shadow::read_facts(&mut from)?;
        let facts = Facts { seq, version, home, digest, exists: flags & EXISTS != 0, is_earlier };
        Ok(Some(Self { facts, latest, marks: flags & MARKS != 0 }))
    }
}

impl ShadowCache {
    /// Enables reading from disk; at most `hot_max` idle shadows stay in memory, with at most `bytes_max`.
    pub fn read_from(&mut self, rows: Box<dyn ShadowRows>, hot_max: usize, bytes_max: usize) {
        self.rows = Some(rows);
        self.hot_max = hot_max;
        self.hot_bytes_max = bytes_max;
        self.trim_at = (hot_max, bytes_max);
    }

    /// Number of shadows, deleted ones included.
    pub fn len(&self) -> usize {
        self.index.len()
    }

    pub fn is_empty(&self) -> bool {
        self.index.is_empty()
    }

    pub fn existing(&self) -> usize {
        self.existing
    }

    /// Number of shadows in memory.
    pub fn hot(&self) -> usize {
        self.hot.len()
    }

    /// Rows read since the start.
    pub fn reads(&self) -> u64 {
        self.reads.get()
    }

    pub fn facts(&self, key: &ShadowKey) -> Option<&Facts> {
        self.hot.get(key).map(|hot| &hot.facts).or_else(|| self.index.get(key))
    }

    /// All facts, sorted by key.
    pub fn iter(&self) -> impl Iterator<Item = (&ShadowKey, &Facts)> {
        self.index.iter()
    }

    pub fn range(
        &self,
        bounds: (Bound<&ShadowKey>, Bound<&ShadowKey>),
    ) -> impl Iterator<Item = (&ShadowKey, &Facts)> {
        self.index.range::<ShadowKey, _>(bounds)
    }

    /// A shadow, without counting as a use: scans do not evict shadows in use.
    pub fn get(&self, key: &ShadowKey) -> Option<Arc<Shadow>> {
        if let Some(hot) = self.hot.get(key) {
            return Some(Arc::clone(&hot.shadow));
        }
        self.index.get(key)?;
        self.reads.set(self.reads.get() + 1);
        let row = self.rows.as_ref()?.read(&row_key(key));
        let shadow = row.and_then(|row| read_row(&row).ok());
        if shadow.is_none() {
            self.damaged.borrow_mut().insert(key.clone());
        }
        shadow.map(Arc::new)
    }

    /// The shadow as its row has it, without the changes that wait for the disk.
    pub fn stored(&self, key: &ShadowKey) -> Option<Arc<Shadow>> {
        match self.hot.get(key) {
            Some(hot) if hot.commit > self.synced => {
                read_row(&self.rows.as_ref()?.read(&row_key(key))?).ok().map(Arc::new)
            }
            _ => self.get(key),
        }
    }

    /// The latest time in a shadow. For one on disk only the beginning of its row is decoded.
    pub fn latest(&self, key: &ShadowKey) -> Option<Hlc> {
        if let Some(hot) = self.hot.get(key) {
            return Some(hot.shadow.latest());
        }
        let row = self.rows.as_ref()?.read(&row_key(key))?;
        Loaded::decode(&row).ok()?.map(|loaded| loaded.latest)
    }

    /// Shadows found to have damaged rows since the last call. They count as lost: the next write starts again.
    pub fn take_damaged(&mut self) -> BTreeSet<ShadowKey> {
        self.damaged.take()
    }

    /// A copy for writing.
    pub fn copy(&self, key: &ShadowKey) -> Option<Shadow> {
        self.get(key).map(|shadow| Shadow::clone(&shadow))
    }

    /// A shadow for use; it stays in memory for a while.
    pub fn fetch(&mut self, key: &ShadowKey) -> Option<Arc<Shadow>> {
        self.turn += 1;
        if let Some(hot) = self.hot.get_mut(key) {
            hot.turn = self.turn;
            return Some(Arc::clone(&hot.shadow));
        }
        let shadow = self.get(key)?;
        let facts = *self.index.get(key)?;
        self.trim();
        self.keep(key.clone(), (Arc::clone(&shadow), facts), 0);
        Some(shadow)
    }

    /// Stores a shadow whose row belongs to this commit. Returns the row.
    pub fn insert(&mut self, key: ShadowKey, shadow: Shadow, commit: u64) -> Vec<u8> {
        let loaded = Loaded::of(&shadow);
        let mut row = Writer(Vec::with_capacity(shadow.memory_bytes()));
        loaded.encode(&mut row);
        shadow.encode(&mut row);
        row.0.shrink_to_fit();
        self.note(&key, loaded.facts);
        self.turn += 1;
        self.keep(key, (Arc::new(shadow), loaded.facts), commit);
        row.0
    }

    pub fn remove(&mut self, key: &ShadowKey) -> Option<Facts> {
        self.evict(key);
        let facts = self.index.remove(key)?;
        self.existing -= usize::from(facts.exists);
        self.name_bytes -= bytes_of(key);
        Some(facts)
    }

    /// Loads a row at the start.
    pub fn load(&mut self, key: &ShadowKey, row: &[u8]) -> Result<Loaded, WireError> {
        let known = Loaded::decode(row)?.filter(|_| self.rows.is_some());
        let loaded = if let Some(loaded) = known {
            loaded
        } else {
            let shadow = read_row(row)?;
            let loaded = Loaded::of(&shadow);
            if self.rows.is_none() {
                self.keep(key.clone(), (Arc::new(shadow), loaded.facts), 0);
            }
            loaded
        };
        self.note(key, loaded.facts);
        Ok(loaded)
    }

    /// Commits up to this number are durable: their shadows may leave memory.
    pub fn synced(&mut self, commit: u64) {
        self.synced = self.synced.max(commit);
        self.trim_at = (self.hot_max, self.hot_bytes_max);
        self.trim();
    }

    /// Evicts every durable shadow.
    pub fn evict_idle(&mut self) {
        let hot_max = std::mem::take(&mut self.hot_max);
        self.trim_at.0 = 0;
        self.trim();
        self.hot_max = hot_max;
        self.trim_at.0 = hot_max;
        self.hot.shrink_to_fit();
    }

    /// Evicts the durable shadows that were not used for [`UNUSED_MS`].
    pub fn evict_unused(&mut self, now_ms: u64) {
        let (searched_ms, searched_turn) = self.searched;
        if self.rows.is_none() || now_ms < searched_ms + UNUSED_MS {
            return;
        }
        self.searched = (now_ms, self.turn);
        let synced = self.synced;
        let unused = self.hot.extract_if(|_, it| it.turn <= searched_turn && it.commit <= synced);
        self.hot_bytes -= unused.map(|(_, hot)| hot.bytes).sum::<usize>();
        self.hot.shrink_to_fit();
    }

    /// Evicts the least recently used durable shadows when there are too many.
    fn trim(&mut self) {
        if self.rows.is_none()
            || (self.hot.len() <= self.trim_at.0 && self.hot_bytes <= self.trim_at.1)
        {
            return;
        }
        let is_durable =
            |hot: &Hot| hot.commit <= self.synced || is_active(Mutation::ForgetsUnsynced);
        let idle = self.hot.iter().filter(|(_, hot)| is_durable(hot));
        let mut idle: Vec<_> = idle.map(|(key, hot)| (hot.turn, key, hot.bytes)).collect();
        idle.sort_unstable();
        let spare = self.hot_max / LET_GO;
        let spare_bytes = self.hot_bytes_max / LET_GO;
        let mut count = self.hot.len();
        let mut bytes = self.hot_bytes;
        let mut gone = Vec::new();
        for (_, key, freed) in idle {
            if count <= self.hot_max - spare && bytes <= self.hot_bytes_max - spare_bytes {
                break;
            }
            count -= 1;
            bytes -= freed;
            gone.push(key.clone());
        }
        gone.iter().for_each(|key| self.evict(key));
        // While most of them wait for the disk, eviction is not tried at each use.
        self.trim_at =
            (self.hot_max.max(count + spare), self.hot_bytes_max.max(bytes + spare_bytes));
    }

    fn keep(&mut self, key: ShadowKey, (shadow, facts): (Arc<Shadow>, Facts), commit: u64) {
        let bytes = HOT_BYTES + shadow.memory_bytes() * 9 / 8;
        let old = self.hot.insert(key, Hot { shadow, facts, turn: self.turn, commit, bytes });
        self.hot_bytes = self.hot_bytes + bytes - old.map_or(0, |old| old.bytes);
    }

    fn evict(&mut self, key: &ShadowKey) {
        self.hot_bytes -= self.hot.remove(key).map_or(0, |hot| hot.bytes);
    }

    pub fn memory_bytes(&self) -> usize {
        self.index.len() * ENTRY_BYTES + 2 * self.name_bytes + self.hot_bytes
    }

    fn note(&mut self, key: &ShadowKey, facts: Facts) {
        let old = self.index.get_mut(key).map(|known| std::mem::replace(known, facts));
        if old.is_none() {
            self.index.insert(key.clone(), facts);
            self.name_bytes += bytes_of(key);
        }
        self.existing += usize::from(facts.exists);
        self.existing -= usize::from(old.is_some_and(|old| old.exists));
    }
}

pub(crate) fn read_row(row: &[u8]) -> Result<Shadow, WireError> {
    match split(row)? {
        Some((_, mut from)) => {
            let _: [u8; 16] = from.array()?;
            from.u64()?;
            Shadow::from_row(from.rest())
        }
        None => Shadow::from_row(row),
    }
}

/// The flags and the following bytes; `None`: the row has no facts.
fn split(row: &[u8]) -> Result<Option<(u8, Reader<'_>)>, WireError> {
    let mut from = Reader::new(row);
    if from.byte()? != ROW_WITH_FACTS {
        return Ok(None);
    }
    let flags = from.byte()?;
    let is_known = flags & !(EXISTS | TOMBSTONES | MARKS) == 0;
    if is_known { Ok(Some((flags, from))) } else { Err(WireError::Range("row flags")) }
}

const ROW_SHADOW: u8 = b's';

/// Thing, 0, name: neither contains a 0.
pub(crate) fn row_key(key: &ShadowKey) -> Vec<u8> {
    let name = key.name.as_deref().unwrap_or("");
    [&[ROW_SHADOW], key.spelled().as_bytes(), b"\0", name.as_bytes()].concat()
}

/// The shadow of a row key; `None` for other rows.
pub(crate) fn read_row_key(key: &[u8]) -> Result<Option<ShadowKey>, WireError> {
    let Some(rest) = key.strip_prefix(&[ROW_SHADOW]) else { return Ok(None) };
    let text = std::str::from_utf8(rest).map_err(|_| WireError::Range("row key"))?;
    let (thing, name) = text.split_once('\0').ok_or(WireError::Range("row key"))?;
    let key =
        ShadowKey::from_spelled(thing.to_owned(), (!name.is_empty()).then(|| name.to_owned()));
    key.map(Some).ok_or(WireError::Range("row key"))
}

fn bytes_of(key: &ShadowKey) -> usize {
    key.thing.len() + key.name.as_ref().map_or(0, String::len)
}
