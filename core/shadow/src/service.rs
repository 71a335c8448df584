//! The service: all shadows of one node, and their exchange with peers.
//!
//! ```text
//!  requests ──▶ serve ───┐                         ┌─▶ Commit: rows, then answers, messages, frames
//!  frames ────▶ exchange ┼─▶ shadows, change log, rows ──┤
//!  ticks ─────▶ expire ──┘                         └─▶ Now: outputs that reveal no state
//! ```
//! No state leaves the service before it is on disk: answers, messages and frames follow the rows they depend on. So a
//! crash loses only changes that nobody has seen, and a node can continue with its own numbers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use outpost_model::{Hlc, HlcClock, NodeId, Now};
use sha2::{Digest, Sha256};

use crate::cache::{ShadowCache, ShadowRows, read_row, read_row_key, row_key};
use crate::change_log_numbers::ChangeLog;
use crate::document::Shadow;
use crate::earlier::history::ROW_ENTRY;
use crate::event::Event;
use crate::fetch::Fetch;
pub use crate::figures::ShadowStats;
use crate::first_sync::{FirstSync, ROW_FIRST_SYNC};
use crate::foreign::Foreign;
use crate::history::{History, ROW_BLOCK};
use crate::home::Home;
use crate::idle_exchange::IdleExchanges;
use crate::key::ShadowKey;
use crate::leave::Leaving;
use crate::lost_home::LostHomes;
use crate::mutations::{Mutation, is_active};
use crate::notify::ChangeOrigin;
use crate::peer::Peer;
use crate::pending::Pending;
use crate::policy::Policies;
use crate::quarantine::Quarantine;
use crate::restored_disk::RestoredDisk;
use crate::sites::{ROW_CURSORS, ROW_HUB, ROW_LEAF, Sites};
use crate::sync::PEERS_MAX;
use crate::version::SLOTS;
use crate::wire::{Reader, WireError, Writer};
use crate::writing::Writing;

#[derive(Debug, Clone)]
pub struct Limits {
    /// Size of `desired` and `reported` together, as compact JSON. AWS IoT: 8 KB. Higher: one shadow may occupy more
    /// memory and disk on every node. At most 30 KB.
    pub state_bytes_max: usize,
    /// Levels of nesting in a section. AWS IoT documents 5, 6 and 8 in different places, and its error message says
    /// "6".
    pub depth_max: usize,
    /// Shadows on this node; further ones are refused with 429. A part is reserved for this node's own clients.
    /// Lower: devices are refused; higher: about a kilobyte each.
    pub shadows_max: usize,
    /// Shadows in the share of one leaf, above which its hub stores no new shadow of that leaf. Lower: a large site is
    /// incomplete at the members; higher: a stolen leaf takes more of [`Limits::shadows_max`].
    pub leaf_shadows_max: usize,
    /// Idle shadows in memory besides the index; those without a durable row are not limited. Only with
    /// [`ShadowService::read_rows_from`]. Lower: busy shadows are read from disk repeatedly; higher: some two kilobytes each,
    /// 40 for a large one.
    pub hot_shadows_max: usize,
    /// Memory of those idle shadows. The history may take as much again.
    pub cache_bytes: usize,
    /// Requests waiting for their home node; further ones are refused with 429.
    pub forwards_max: usize,
    /// Time a request waits for its home node before it is accepted here. Lower: a slow link costs version jumps;
    /// higher: clients wait when the home node hangs.
    pub forward_timeout_ms: u64,
    /// Changes in a desired document before a write starts a new epoch. Lower: a rebase (0.2 ms) and a new base on
    /// the wire more often; higher: larger documents that load more slowly.
    pub rebase_changes: usize,
    /// History entries of all shadows; 0: no history. Each takes some 300 bytes in memory, and 80 on disk.
    pub history_max: usize,
    /// History entries of one shadow; the oldest are dropped first. Higher: one busy shadow displaces others.
    pub history_each_max: usize,
    /// Minimum time for which a deleted shadow's version is remembered (AWS: 48 h), so that a new one continues it.
    pub deleted_keep_ms: u64,
    /// A node without room forgets a deleted shadow after this time, even if a member lacks the delete. Lower: a member that
    /// was away longer brings the shadow back; higher: a lost member blocks the room.
    pub deleted_grace_ms: u64,
    /// Interval of searches for deleted shadows, and for rows of earlier releases.
    pub sweep_every_ms: u64,
    /// Shadows visited in one search; the next one continues behind them.
    pub sweep_shadows: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            state_bytes_max: 8 << 10,
            depth_max: 6,
            shadows_max: 200_000,
            leaf_shadows_max: 20_000,
            hot_shadows_max: 2_048,
            cache_bytes: usize::MAX,
            forwards_max: 1024,
            forward_timeout_ms: 2_000,
            rebase_changes: 64,
            history_max: 0,
            history_each_max: 32,
            deleted_keep_ms: 48 * 3_600_000,
            deleted_grace_ms: 30 * 24 * 3_600_000,
            sweep_every_ms: 60_000,
            sweep_shadows: 2_000,
        }
    }
}

/// Settings that differ from AWS.
#[derive(Debug, Clone, Default)]
pub struct Rules {
    /// Without contact to a shadow's home, writes of `desired` and deletes get 500 instead of being accepted and
    /// merged later. On: every accepted write was decided by one node, but a partition stops control; off: both sides
    /// of a partition accept writes.
    pub strict: bool,
    /// Precedence of `desired` and `reported`, by thing and path.
    pub policies: Policies,
}

#[derive(Debug, Clone)]
pub struct ShadowConfig {
    pub node: NodeId,
    pub node_name: String,
    pub limits: Limits,
    /// Largest accepted lead of a peer's stamps over this node's clock.
    pub hlc_ahead_ms_max: u64,
    pub rules: Rules,
}

/// An action for the driver; the order matters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Write the rows in one batch (`None` deletes), and release `then` when that batch and all earlier ones are
    /// durable. Without rows, only the earlier ones must be durable.
    Commit {
        /// Number of the commit, for [`ShadowService::synced`] when it is durable.
        number: u64,
        /// Rows of the shadow space.
        rows: Vec<(Vec<u8>, Option<Vec<u8>>)>,
        /// Outputs that depend on them.
        then: Vec<Output>,
    },
    /// An output that reveals no state, for immediate release.
    Now(Output),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Output {
    /// Publish a message to this node's subscribers. Peers publish `delta` and `documents` themselves after merging;
    /// `accepted` and `rejected` are published only where the request was made.
    Publish {
        topic: String,
        payload: Vec<u8>,
        /// Present for `delta` and `documents`.
        origin: Option<ChangeOrigin>,
    },
    /// Send a frame to a peer; drop it without a link.
    ToPeer {
        peer: NodeId,
        frame: Vec<u8>,
    },
    /// The result of [`ShadowService::handle_request`].
    Reply {
        id: u64,
        status: u16,
        /// The accepted or rejected document.
        body: Vec<u8>,
    },
    Event(Event),
}

/// The service is unchanged.
#[derive(Debug, thiserror::Error)]
#[error("row {key:?} of the shadow space cannot be read: {cause}; it was skipped")]
pub struct LoadError {
    /// The readable part of the row's key.
    pub key: String,
    #[source]
    pub cause: WireError,
}

/// The service is unchanged; quarantine the peer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    #[error("a frame of peer {peer} cannot be read: {cause}; nothing of it was used")]
    Wire {
        peer: NodeId,
        #[source]
        cause: WireError,
    },
    #[error("peer {peer} sends stamps from the future: {cause}; nothing of the frame was used")]
    Clock {
        peer: NodeId,
        #[source]
        cause: outpost_model::time::TooFarAhead,
    },
    #[error("peer {peer} sent an invalid shadow {key:?}: {what}; nothing of the frame was used")]
    Unsound { peer: NodeId, key: ShadowKey, what: &'static str },
    #[error("there are {PEERS_MAX} peers already; peer {peer} was refused")]
    TooMany { peer: NodeId },
}

#[derive(Debug)]
pub struct ShadowService {
    pub(crate) config: ShadowConfig,
    pub(crate) clock: HlcClock,
    pub(crate) unsent_stamps: crate::set_forward::UnsentStamps,
    pub(crate) writing: Writing,
    pub(crate) incarnation: u64,
    pub(crate) change_log: ChangeLog,
    pub(crate) shadows: ShadowCache,
    /// The members, or at a leaf its hub.
    pub(crate) peers: BTreeMap<NodeId, Peer>,
    pub(crate) sites: Sites,
    pub(crate) slots: BTreeMap<NodeId, u8>,
    pub(crate) pending: Pending,
    pub(crate) next_json_event_ms: u64,
    pub(crate) links: u64,
    /// Monotonic time of the last call that had one.
    pub(crate) mono_ms: u64,
    /// The time saved in this node's own row.
    pub(crate) time_kept_ms: u64,
    /// Shadows with a local override that expires, and when.
    pub(crate) overrides: BTreeMap<ShadowKey, u64>,
    /// Earliest expiry of these overrides, by the wall clock.
    pub(crate) overrides_due_ms: u64,
    /// The shadows from here on have marks of earlier policies.
    pub(crate) review_from: Option<std::ops::Bound<ShadowKey>>,
    /// Peers in quarantine, now or earlier.
    pub(crate) quarantines: BTreeMap<NodeId, Quarantine>,
    /// Quarantined peers with a link.
    pub(crate) shut_out: BTreeSet<NodeId>,
    pub(crate) skews: crate::set_back::Skews,
    pub(crate) restored_disk: RestoredDisk,
    pub(crate) lost_homes: LostHomes,
    pub(crate) leaving: Option<Leaving>,
    /// Shadows that this node lacks, and that its clients wait for now.
    pub(crate) fetches: BTreeMap<ShadowKey, Fetch>,
    pub(crate) first_sync: FirstSync,
    pub(crate) foreign: Foreign,
    pub(crate) sweep_after: Option<ShadowKey>,
    pub(crate) sweep_at_ms: Option<u64>,
    /// No search for the oldest deleted shadows begins before this time.
    pub(crate) next_forgetting_ms: u64,
    pub(crate) stats: ShadowStats,
    pub(crate) idle_exchanges: IdleExchanges,
    pub(crate) history: History,
    dirty: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    pub(crate) then: Vec<Output>,
    /// Frames to acknowledge at the end of this call.
    pub(crate) acks: BTreeMap<NodeId, u64>,
    /// Peers with outdated rows that can wait for the next commit.
    pub(crate) moved_peers: BTreeSet<NodeId>,
    /// Sent to peers last: requests and answers that follow the state of their shadows.
    pub(crate) last: Vec<Output>,
    effects: VecDeque<Effect>,
    /// Number of the last commit.
    commits: u64,
}

/// The first bytes of the rows that only a node has which has met another node.
pub const ROWS_OF_PEERS: [u8; 3] = [ROW_PEER, ROW_FORGOTTEN, ROW_LEAF];

const ROW_PEER: u8 = b'p';
pub(crate) const ROW_FORGOTTEN: u8 = b'f';
const ROW_OWN: &[u8] = b"own";

impl ShadowService {
    /// `incarnation` is random for each start; `hlc_floor` is the highest saved stamp (loaded rows
    /// raise it).
    pub fn new(config: ShadowConfig, incarnation: u64, hlc_floor: Hlc) -> Self {
        let slots = BTreeMap::from([(config.node, (config.node.0 % u64::from(SLOTS)) as u8)]);
        let mut service = Self {
            clock: HlcClock::new(hlc_floor),
            unsent_stamps: crate::set_forward::UnsentStamps::default(),
            writing: Writing::default(),
            incarnation,
            change_log: ChangeLog::new(incarnation),
            shadows: ShadowCache::default(),
            peers: BTreeMap::new(),
            sites: Sites::default(),
            slots,
            pending: Pending::new(incarnation >> 8),
            next_json_event_ms: 0,
            links: 0,
            mono_ms: 0,
            time_kept_ms: 0,
            overrides: BTreeMap::new(),
            overrides_due_ms: 0,
            review_from: None,
            quarantines: BTreeMap::new(),
            shut_out: BTreeSet::new(),
            skews: crate::set_back::Skews::default(),
            restored_disk: RestoredDisk::default(),
            lost_homes: LostHomes::default(),
            leaving: None,
            fetches: BTreeMap::new(),
            first_sync: FirstSync::default(),
            foreign: Foreign::default(),
            sweep_after: None,
            sweep_at_ms: None,
            next_forgetting_ms: 0,
            stats: ShadowStats::default(),
            idle_exchanges: IdleExchanges::default(),
            history: History::default(),
            dirty: BTreeMap::new(),
            then: Vec::new(),
            acks: BTreeMap::new(),
            moved_peers: BTreeSet::new(),
            last: Vec::new(),
            effects: VecDeque::new(),
            commits: 0,
            config,
        };
        service.save_own();
        service
    }

    /// Keeps only an index and the recently used shadows in memory, and reads others on use. Call this before rows
    /// are loaded. The driver reports durable commits with [`ShadowService::synced`].
    pub fn read_rows_from(&mut self, rows: Box<dyn ShadowRows>) {
        let Limits { hot_shadows_max, cache_bytes, .. } = self.config.limits;
        self.shadows.read_from(rows, hot_shadows_max, cache_bytes);
    }

    /// Commits up to this number are durable: their shadows may leave memory.
    pub fn synced(&mut self, commit: u64) {
        self.shadows.synced(commit);
    }

    /// Evicts every durable shadow from memory.
    pub fn evict_idle(&mut self) {
        self.shadows.evict_idle();
    }

    /// Loads a row of the store, before any other use of the service.
    pub fn load_row(&mut self, key: &[u8], value: &[u8]) -> Result<(), LoadError> {
        self.try_load(key, value)
            .map_err(|cause| LoadError { key: String::from_utf8_lossy(key).into_owned(), cause })
    }

    fn try_load(&mut self, key: &[u8], value: &[u8]) -> Result<(), WireError> {
        if let Some(key) = read_row_key(key)? {
            return self.load_shadow(key, value);
        }
        let mut from = Reader::new(value);
        match key.split_first() {
            _ if key == ROW_OWN => {
                let id = from.u64()?;
                let head = from.varint()?;
                let slot = from.byte()?;
                self.change_log.id = id;
                self.change_log.record_seq(head);
                self.slots.insert(self.config.node, slot % SLOTS);
                if from.end().is_err() {
                    let floor = Hlc(from.u64()?);
                    self.observe_time(floor);
                    self.time_kept_ms = floor.ms();
                    let mut more = || if from.end().is_err() { from.u64() } else { Ok(0) };
                    self.restored_disk = RestoredDisk::from_disk(more()?, more()?);
                    self.change_log.decode_skipped(&mut from)?;
                }
                self.dirty.clear(); // the change log has an id already
            }
            Some((&ROW_PEER, node)) => {
                let node = NodeId(u64::from_be_bytes(
                    node.try_into().map_err(|_| WireError::Range("peer"))?,
                ));
                if node == self.config.node {
                    return Ok(()); // the disk is another node's copy
                }
                let change_log = from.u64()?;
                let read = from.varint()?;
                // Older releases stored one number, which may have skipped changes: everything before it is sent
                // again.
                let is_first = from.left() == 1;
                let floor = if is_first { 0 } else { from.number(read, "floor")? };
                self.slots.insert(node, from.byte()? % SLOTS);
                let last_contact_ms = if is_first { 0 } else { from.varint()? };
                let mut peer = Peer::kept(change_log, read, floor, last_contact_ms);
                peer.has_greeted = from.left() > 0 && from.flag()?;
                self.peers.insert(node, peer);
            }
            Some((&ROW_FIRST_SYNC, rest)) => self.first_sync.load(rest, value)?,
            Some((&ROW_FORGOTTEN, node)) => self.lost_homes.load(node, value)?,
            Some((&kind @ (ROW_HUB | ROW_LEAF | ROW_CURSORS), id)) => {
                self.load_site_row(kind, id, value)?;
            }
            Some((&ROW_BLOCK, block)) => self.history.load_block(block, value)?,
            Some((&ROW_ENTRY, _)) => self.history.load_earlier(key, value)?,
            _ => return Err(WireError::Range("row key")),
        }
        Ok(())
    }

    fn load_shadow(&mut self, key: ShadowKey, row: &[u8]) -> Result<(), WireError> {
        let loaded = self.shadows.load(&key, row)?;
        let policies = &self.config.rules.policies;
        let may_end = loaded.marks && !policies.is_empty();
        if may_end && read_row(row)?.override_ends_ms(&key.thing, policies).is_some() {
            self.overrides.insert(key.clone(), 0); // evaluated when there is a clock
        }
        if !self.sites.is_shared(&key) {
            self.observe_time(loaded.latest);
        }
        self.sites.note_moved(self.config.node, &key, None, Some(loaded.facts.seq));
        self.change_log.record_seq(loaded.facts.seq);
        self.writing.note_loaded(loaded.facts.seq);
        self.lost_homes.note_home(&key, None, loaded.facts.home, loaded.facts.seq);
        self.change_log.seqs.insert(loaded.facts.seq, key);
        Ok(())
    }

    /// Keys of existing shadows whose thing begins with `prefix`, sorted, after `after`.
    pub fn list(&self, prefix: &str, after: Option<&ShadowKey>, limit: usize) -> Vec<ShadowKey> {
        let first = ShadowKey { thing: prefix.to_owned(), name: None };
        let from = after
            .filter(|a| **a >= first)
            .map_or(std::ops::Bound::Included(&first), std::ops::Bound::Excluded);
        let range = self.shadows.range((from, std::ops::Bound::Unbounded));
        let range = range.take_while(|(key, _)| key.thing.starts_with(prefix));
        range.filter(|(_, facts)| facts.exists).take(limit).map(|(key, _)| key.clone()).collect()
    }

    /// The current answer to a get; it may not be durable yet.
    pub fn document(&self, key: &ShadowKey, now: Now) -> Option<Vec<u8>> {
        let shadow = self.shadows.get(key).filter(|shadow| shadow.exists())?;
        Some(shadow.get_accepted(now.wall_s(), None))
    }

    /// The state of a shadow and its delta, without metadata.
    pub fn state_and_delta(&self, key: &ShadowKey) -> Option<[serde_json::Value; 2]> {
        let shadow = self.shadows.get(key).filter(|shadow| shadow.exists())?;
        Some([shadow.state(), shadow.delta().unwrap_or_default()])
    }

    /// Version and home node of a shadow, deleted ones included.
    pub fn version_and_home(&self, key: &ShadowKey) -> Option<(u64, Option<NodeId>)> {
        self.shadows.facts(key).map(|facts| (facts.version, facts.home.map(|home| home.node)))
    }

    pub fn home(&self, key: &ShadowKey) -> Option<Home> {
        self.shadows.facts(key)?.home
    }

    /// The next action; call this until there is none.
    pub fn poll_effect(&mut self) -> Option<Effect> {
        self.effects.pop_front()
    }

    /// The highest stamp generated or observed. Save it for [`ShadowService::new`].
    pub fn hlc_floor(&self) -> Hlc {
        self.clock.floor()
    }

    /// A digest that is equal on two services exactly when all visible states, versions and automerge heads are.
    pub fn fingerprint(&self) -> [u8; 32] {
        let mut hash = Sha256::new();
        for (key, facts) in self.shadows.iter() {
            hash.update(row_key(key));
            hash.update(facts.digest);
        }
        hash.finalize().into()
    }

    pub fn stats(&self) -> ShadowStats {
        ShadowStats {
            shadows: self.shadows.existing(),
            records: self.shadows.len(),
            hot: self.shadows.hot(),
            reads: self.shadows.reads(),
            bytes: self.shadows.memory_bytes() + self.history.bytes(),
            pace_bytes_s: self.slowest_pace(),
            is_in_first_sync: self.is_in_first_sync(),
            ..self.stats
        }
    }

    /// The shadows that peers keep sending although nobody writes to them.
    pub fn endless_exchanges(&self, now: Now) -> Vec<ShadowKey> {
        self.idle_exchanges.endless(now.mono_ms)
    }

    pub(crate) fn slot(&self) -> u8 {
        self.slots.get(&self.config.node).copied().unwrap_or(0)
    }

    /// Stores a changed shadow with a new sequence number, in memory and in the rows to write.
    pub(crate) fn install(&mut self, key: ShadowKey, shadow: Shadow) {
        if let Some(leaving) = &mut self.leaving {
            leaving.note_own_change(shadow.seq);
        }
        self.install_copy(key, shadow);
    }

    /// Like [`Self::install`], for a state that a peer has too.
    pub(crate) fn install_copy(&mut self, key: ShadowKey, shadow: Shadow) {
        self.change_log.head = self.change_log.head.max(shadow.seq);
        let old = self.shadows.facts(&key).map(|old| old.seq);
        let listed = old.and_then(|old| self.change_log.seqs.remove(&old)).filter(|it| *it == key);
        self.sites.note_moved(self.config.node, &key, old, Some(shadow.seq));
        self.change_log.seqs.insert(shadow.seq, listed.unwrap_or_else(|| key.clone()));
        self.install_in_place(key, shadow);
    }

    /// Deletes a record for good. The head of the change log has its own row, so no sequence number is reused.
    pub(crate) fn forget(&mut self, key: &ShadowKey) {
        if let Some(facts) = self.shadows.remove(key) {
            self.change_log.seqs.remove(&facts.seq);
            self.sites.note_moved(self.config.node, key, Some(facts.seq), None);
            self.lost_homes.note_home(key, facts.home, None, 0);
            self.dirty.insert(row_key(key), None);
            self.save_own();
        }
    }

    /// Like [`Self::install`], for a change that peers do not need.
    pub(crate) fn install_in_place(&mut self, key: ShadowKey, shadow: Shadow) {
        self.lost_homes.note_home(&key, self.home(&key), shadow.home, shadow.seq);
        let at = row_key(&key);
        let row = self.shadows.insert(key, shadow, self.commits + 1);
        self.dirty.insert(at, Some(row));
    }

    pub(crate) fn save_row(&mut self, key: Vec<u8>, row: Option<Vec<u8>>) {
        self.dirty.insert(key, row);
    }

    pub(crate) fn save_own(&mut self) {
        let mut out = Writer::default();
        out.u64(self.change_log.id);
        out.varint(self.change_log.head);
        out.byte(self.slot());
        out.u64(self.clock.floor().0);
        self.time_kept_ms = self.clock.floor().ms();
        out.u64(self.restored_disk.below);
        out.u64(self.restored_disk.store_id);
        self.change_log.encode_skipped(&mut out);
        self.dirty.insert(ROW_OWN.to_vec(), Some(out.0));
    }

    pub(crate) fn save_peer(&mut self, node: NodeId) {
        if self.save_site(node) {
            return;
        }
        let Some(peer) = self.peers.get(&node) else { return };
        let mut out = Writer::default();
        out.u64(peer.change_log);
        out.varint(peer.read);
        out.varint(peer.floor);
        out.byte(self.slots.get(&node).copied().unwrap_or(0));
        out.varint(peer.last_contact_ms);
        out.byte(u8::from(peer.has_greeted));
        self.dirty.insert(peer_row_key(node), Some(out.0));
    }

    pub(crate) fn erase_peer(&mut self, node: NodeId) {
        self.dirty.insert(peer_row_key(node), None);
    }

    /// Adds an output that reveals no state.
    pub(crate) fn now(&mut self, output: Output) {
        self.effects.push_back(Effect::Now(output));
    }

    /// Ends every call: sends changes to peers, and commits rows with their dependent outputs.
    pub(crate) fn finish(&mut self) {
        if self.change_log.begins() {
            self.save_own();
        }
        self.send_pending();
        for key in self.shadows.take_damaged() {
            self.writing.end();
            self.then.push(Output::Event(Event::Damaged { key }));
        }
        let last = std::mem::take(&mut self.last);
        self.then.extend(last);
        self.dirty.extend(std::iter::from_fn(|| self.history.poll_row()));
        if self.dirty.is_empty() && self.then.is_empty() {
            return;
        }
        if !self.dirty.is_empty() {
            std::mem::take(&mut self.moved_peers).into_iter().for_each(|peer| self.save_peer(peer));
        }
        if is_active(Mutation::SendsBeforeSync) {
            self.effects.extend(std::mem::take(&mut self.then).into_iter().map(Effect::Now));
        }
        let rows = std::mem::take(&mut self.dirty).into_iter().collect();
        self.commits += 1;
        let number = self.commits;
        let then = std::mem::take(&mut self.then);
        self.effects.push_back(Effect::Commit { number, rows, then });
    }
}

fn peer_row_key(node: NodeId) -> Vec<u8> {
    [&[ROW_PEER], &node.0.to_be_bytes()[..]].concat()
}
