//! One job at one node, in all of its roles.
//!
//! A turn is: frames and changes of links, [`Job::advance`], the work on the waiting entries, and [`Job::end_turn`]. The caller syncs the
//! rows of a turn before it sends the frames, and before it begins the next turn.

mod contacts;
mod frames;
mod roles;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Add;

use minicbor::{Decode, Encode};
use outpost_model::NodeId;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use self::contacts::Absences;
pub use self::contacts::Contact;
use crate::choice::{Choice, Role};
use crate::frame::{Body, Frame, Header, Pull, Stand};
use crate::replica::{self, Replica};
use crate::rows::{Change, Rows, Scoped, Unreadable, decode, encode, rows_of_job};
use crate::runner::{Runner, Waiting};
use crate::source::{Page, Source};
use crate::standing::{Facts, Peer, Standing, View};

/// The key of the [`Head`] within the job.
const HEAD: &[u8] = b"h";

/// The interval at which the waits of the choice are looked at.
const LOOK_EVERY_MS: u64 = 250;

/// The facts with which a job is opened.
#[derive(Debug, Clone, Copy)]
pub struct Start {
    pub me: NodeId,
    /// The entries in the feed are below this number, and later ones are not.
    pub next_seq: u64,
    pub date_ms: u64,
    pub now_ms: u64,
    pub seed: u64,
}

/// The result of a turn.
#[derive(Debug, Default)]
pub struct Turn {
    pub writes: Vec<Change>,
    /// The entries of the feed up to this number may be deleted. If the batch takes only some, call [`Job::repeat_release`].
    pub released: Option<u64>,
    pub frames: Vec<(NodeId, Frame)>,
}

/// Counts since the job was opened.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    pub takeovers: u64,
    /// Whole copies that this node has fetched.
    pub copies: u64,
    /// Times at which a short feed has released entries that an absent keeper lacks.
    pub early_releases: u64,
    /// Times at which this node has dropped work that it had done without any other keeper.
    pub lost_branches: u64,
}

/// The one row of a job that belongs to this node alone.
#[derive(Debug, Default, Encode, Decode)]
struct Head {
    #[n(0)]
    replica: replica::Record,
    #[n(1)]
    source: Source,
    #[n(2)]
    offset_ms: i64,
    #[n(3)]
    #[cbor(default)]
    past: Past,
}

/// What this node knows about the age of its copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
struct Past {
    /// This node was about to stop, and another one was the runner.
    #[n(0)]
    has_left: bool,
    /// This node has changed the state, and no other keeper has followed it since.
    #[n(1)]
    has_worked_alone: bool,
}

#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "each is a fact of its own")]
pub struct Job {
    me: NodeId,
    prefix: Vec<u8>,
    started_ms: u64,
    random: u64,
    replica: Replica,
    source: Source,
    /// The job's time minus this node's stamps.
    offset_ms: i64,
    time_ms: u64,
    past: Past,
    /// The job has gone on since this node's last stop, and no runner has updated the copy yet.
    is_stale: bool,
    choice: Option<Choice>,
    standing: Standing,
    /// The monotonic time at which this node has reached enough keepers last.
    had_quorum_ms: u64,
    /// An epoch above that of each branch that has lost against this one.
    raised_epoch: u64,
    /// The nodes whose copies have gone on without this one. They count also while they restart.
    newer_copies: BTreeSet<NodeId>,
    runner: Option<Runner>,
    following: Option<Following>,
    /// For each link: the stand that was sent last.
    links: BTreeMap<NodeId, Option<Stand>>,
    peers: BTreeMap<NodeId, Peer>,
    absences: Absences,
    /// The last question of each runner, and whether it is answered.
    pulls: BTreeMap<NodeId, (Pull, bool)>,
    /// The peers that have to learn that this node has forgotten their frames.
    greeted: Vec<NodeId>,
    stand: Option<Stand>,
    frames: Vec<(NodeId, Body)>,
    released: Option<u64>,
    keeps_dropped: bool,
    is_header_changed: bool,
    is_head_changed: bool,
    counts: Counts,
}

/// This node's session with the runner.
#[derive(Debug, Clone, Copy)]
struct Following {
    runner: NodeId,
    term: u64,
    /// `None`: the runner has offered a copy that lacks more than this node's own.
    session: Option<u64>,
}

impl Add for Counts {
    type Output = Self;

    fn add(self, more: Self) -> Self {
        Self {
            takeovers: self.takeovers + more.takeovers,
            copies: self.copies + more.copies,
            early_releases: self.early_releases + more.early_releases,
            lost_branches: self.lost_branches + more.lost_branches,
        }
    }
}

impl Turn {
    pub fn is_empty(&self) -> bool {
        self.writes.is_empty() && self.frames.is_empty() && self.released.is_none()
    }
}

impl Job {
    pub fn open(name: &str, rows: &dyn Rows, start: Start) -> Result<Self, Unreadable> {
        let prefix = rows_of_job(name);
        let rows = Scoped::new(rows, prefix.clone());
        let head = rows.get(HEAD)?.map(|row| decode("the job's head", &row)).transpose()?;
        let Head { replica, mut source, offset_ms, past } = head.unwrap_or_default();
        source.begin_life(start.next_seq, start.date_ms, start.seed);
        let released = source.deleted_upto();
        Ok(Self {
            me: start.me,
            prefix,
            started_ms: start.now_ms,
            random: start.seed,
            replica: Replica::open(replica, &rows)?,
            source,
            offset_ms,
            time_ms: 0,
            past,
            is_stale: past.has_left,
            choice: None,
            standing: Standing::Choosing,
            had_quorum_ms: start.now_ms,
            raised_epoch: 0,
            newer_copies: BTreeSet::new(),
            runner: None,
            following: None,
            links: BTreeMap::new(),
            peers: BTreeMap::new(),
            absences: Absences::default(),
            pulls: BTreeMap::new(),
            greeted: Vec::new(),
            stand: None,
            frames: Vec::new(),
            released,
            keeps_dropped: false,
            is_header_changed: false,
            is_head_changed: true,
            counts: Counts::default(),
        })
    }

    pub fn standing(&self) -> Standing {
        self.standing
    }

    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// `None`: this node has no copy.
    pub fn header(&self) -> Option<&Header> {
        self.replica.header()
    }

    /// The job's own rows in this node's copy.
    pub fn state<'a>(&self, rows: &'a dyn Rows) -> Scoped<'a> {
        self.replica.state(rows, &self.prefix)
    }

    /// Keeps a copy that is replaced by a state which lacks messages, until the next such copy.
    #[must_use]
    pub fn keeping_dropped(self) -> Self {
        Self { keeps_dropped: true, ..self }
    }

    pub fn dropped<'a>(&self, rows: &'a dyn Rows) -> Option<Scoped<'a>> {
        self.replica.dropped(rows, &self.prefix)
    }

    /// The beginning of the keys of this node's copy in the store.
    pub fn state_prefix(&self) -> Vec<u8> {
        self.replica.state_prefix(&self.prefix)
    }

    /// Whether this node's copy lists no other keeper.
    pub fn is_sole_keeper(&self) -> bool {
        self.header().is_some_and(|header| header.keepers().eq([self.me]))
    }

    /// Whether this node has changed the state, and no other keeper has followed it since.
    pub fn has_worked_alone(&self) -> bool {
        self.past.has_worked_alone
    }

    /// Whether a linked node takes part in the job.
    pub fn has_peer(&self, peer: NodeId) -> bool {
        self.peers.contains_key(&peer)
    }

    /// Whether such a node may run the job.
    pub fn keeps_at(&self, peer: NodeId) -> Option<bool> {
        self.peers.get(&peer).map(|peer| peer.stand.keeps)
    }

    /// The last entry of this node's feed whose outputs a runner has stored.
    pub fn done_upto(&self) -> u64 {
        self.source.done_upto()
    }

    /// The job's time. It counts milliseconds across restarts and takeovers, never goes back, and ignores any setting of a clock.
    pub fn time_ms(&self) -> u64 {
        self.time_ms
    }

    /// The number behind which the next [`Job::advance`] wants a page of the feed.
    pub fn poll_read(&self) -> Option<u64> {
        let (pull, _) = self.pulls.get(&self.runner_id()?).filter(|(_, is_done)| !is_done)?;
        Some(self.source.position(&pull.handled))
    }

    /// The monotonic time at which a turn is due without any news.
    pub fn poll_timeout(&self, now_ms: u64) -> Option<u64> {
        let is_changing = |it: &Runner| it.is_catching_up() || it.yields_since_ms.is_some();
        let wait_ms = match self.standing {
            _ if self.replica.is_sweeping() => 0,
            Standing::Runs if !self.runner.as_ref().is_some_and(is_changing) => return None,
            Standing::Follows(_) => return None,
            Standing::Runs | Standing::Awaits(_) | Standing::Choosing => LOOK_EVERY_MS,
            Standing::Paused { .. }
            | Standing::Behind(_)
            | Standing::Outdated(_)
            | Standing::Stuck => 4 * LOOK_EVERY_MS,
        };
        Some(now_ms + wait_ms)
    }

    /// Whether this node may stop without a pause or a repeat: it hands over no run, and the runner has its entries. Ask after an empty turn.
    pub fn is_at_rest(&self) -> bool {
        match (&self.runner, self.standing) {
            (Some(runner), _) => runner.yields_since_ms.is_none(),
            (None, Standing::Follows(_)) => self.poll_read().is_some(),
            (None, standing) => standing != Standing::Choosing,
        }
    }

    /// Serves the followers, takes the next role, and gives the page to the runner.
    pub fn advance(
        &mut self,
        view: &View,
        page: Option<Page>,
        rows: &dyn Rows,
    ) -> Result<(), Unreadable> {
        let rows = Scoped::new(rows, self.prefix.clone());
        self.set_time(view.stamp_ms);
        if let (Some(runner), Some(header)) = (&mut self.runner, self.replica.header()) {
            runner.followers.review_rounds(self.me, header, view.now_ms);
            runner.followers.send_updates(
                (&self.replica, &rows),
                self.time_ms,
                &mut self.frames,
            )?;
        }
        self.review_absences(view.now_ms);
        self.take_role(view);
        self.serve_runner(view, page);
        self.is_head_changed |= self.replica.sweep(&rows)?;
        Ok(())
    }

    /// The term in which this node may handle entries and change rows now. In a new term, the rows may be those of another branch.
    pub fn working_term(&self) -> Option<u64> {
        let runner = self.runner.as_ref().filter(|it| it.yields_since_ms.is_none())?;
        let term = self.replica.position().term;
        (self.standing == Standing::Runs && runner.stored_term == term).then_some(term)
    }

    /// Whether the run is young, and a source may still have messages from before it.
    pub fn is_catching_up(&self) -> bool {
        self.runner.as_ref().is_none_or(Runner::is_catching_up)
    }

    pub fn peek_entry(&self) -> Option<Waiting<'_>> {
        self.working_term()?;
        self.runner.as_ref()?.peek()
    }

    /// The sources that have more entries than they have sent.
    pub fn sources_with_backlog(&self) -> impl Iterator<Item = NodeId> {
        self.runner.iter().flat_map(Runner::sources_with_backlog)
    }

    /// The handled entries owe no output that is due before this time. A branch that replays them finds it in [`Entry::done`](crate::Entry).
    pub fn set_open_from(&mut self, open_from: u64) {
        self.runner.iter_mut().for_each(|runner| runner.open_from = Some(open_from));
    }

    /// The entry of [`Job::peek_entry`] is handled.
    pub fn take_entry(&mut self) {
        if let Some(runner) = &mut self.runner {
            runner.take(self.replica.found());
            self.is_header_changed = true;
        }
    }

    /// Puts the last release into the next turn again.
    pub fn repeat_release(&mut self) {
        self.released = self.source.deleted_upto();
    }

    /// `changes` are those of the work in this turn.
    pub fn end_turn(&mut self, view: &View, changes: Vec<Change>) -> Turn {
        self.announce();
        self.commit(view, changes);
        let mut writes = std::mem::take(&mut self.replica.writes);
        if std::mem::take(&mut self.is_head_changed) || !writes.is_empty() {
            let replica = self.replica.record.clone();
            let source = self.source.clone();
            let head = Head { replica, source, offset_ms: self.offset_ms, past: self.past };
            writes.push(Change { key: HEAD.to_vec(), value: Some(encode(&head)) });
        }
        writes.iter_mut().for_each(|it| it.key = [&self.prefix[..], &it.key].concat());
        self.replica.end_turn();
        let frames = self.frames.drain(..).map(|(peer, body)| (peer, Frame(body))).collect();
        Turn { writes, released: self.released.take(), frames }
    }

    fn commit(&mut self, view: &View, changes: Vec<Change>) {
        let has_all_sources = self.facts(view).reaches(&view.members);
        let Some(runner) = &mut self.runner else { return };
        let header = self.replica.found();
        let is_alone = header.keepers.len() == 1 && runner.followers.is_empty();
        let has_no_keeper = header.keepers().all(|id| !self.peers.contains_key(&id));
        self.past.has_worked_alone |=
            has_no_keeper && header.keepers.len() > 1 && !changes.is_empty();
        if std::mem::take(&mut self.is_header_changed) || !changes.is_empty() {
            header.position.number += 1;
            header.time_ms = self.time_ms;
            let after_term = std::mem::replace(&mut runner.stored_term, header.position.term);
            self.replica.commit(after_term, changes, is_alone);
            self.is_head_changed = true;
        }
        // A lone keeper releases in the batch of the commit.
        runner.followers.review_rounds(self.me, self.replica.found(), view.now_ms);
        self.replica.trim(runner.followers.trimmed());
        runner.review_catch_up(has_all_sources, view.now_ms);
        let waits_ms = runner.followers.waits_since_ms().map_or(0, |ms| view.now_ms - ms);
        let is_held = waits_ms > view.takeover_ms;
        let header = self.replica.found();
        for peer in self.peers.keys() {
            let bodies = runner.frames_for(*peer, header, is_held, self.time_ms);
            self.frames.extend(bodies.map(|it| (*peer, it)));
        }
        for body in runner.frames_for(self.me, header, is_held, self.time_ms) {
            self.handle_body(self.me, body);
        }
    }

    fn serve_runner(&mut self, view: &View, page: Option<Page>) {
        let runner = self.runner_id();
        let asked = runner.and_then(|runner| self.pulls.get_mut(&runner));
        self.is_head_changed |= self.source.follow(asked.as_ref().map(|(pull, _)| pull));
        let (Some(runner), Some((pull, is_done))) = (runner, asked) else { return };
        if pull.handled.lacks(self.source.released()) > 0 {
            // The runner learns that from the next stand.
            self.pulls.remove(&runner);
            self.links.entry(runner).and_modify(|sent| *sent = None);
            return;
        }
        if pull.is_held
            && view.is_feed_short
            && let Some(upto) = self.source.release(&pull.handled)
        {
            self.released = Some(upto);
            self.is_head_changed = true;
            self.counts.early_releases += 1;
        }
        let fits = |page: &Page| !*is_done && page.after == self.source.position(&pull.handled);
        let Some(page) = page.filter(fits) else { return };
        if pull.needs_answer || !page.entries.is_empty() {
            *is_done = true;
            let entries = self.source.send(page.entries);
            let Pull { term, number, .. } = *pull;
            let body = Body::Entries { term, number, entries, is_all: page.is_all };
            if runner == self.me { self.handle_body(runner, body) } else { self.send(runner, body) }
        }
    }

    fn runner_id(&self) -> Option<NodeId> {
        match self.choice.as_ref()?.part().role {
            Role::Runs { .. } => Some(self.me),
            Role::Follows(id) => Some(NodeId(id)),
            Role::Free | Role::Awaits(_) => None,
        }
    }

    fn facts<'a>(&'a self, view: &'a View) -> Facts<'a> {
        let released = self.source.released();
        Facts { me: self.me, view, header: self.header(), peers: &self.peers, released }
    }

    fn set_time(&mut self, stamp_ms: u64) {
        let last_ms = self.header().map_or(0, |header| header.time_ms);
        self.time_ms = stamp_ms.saturating_add_signed(self.offset_ms).max(last_ms);
        self.offset_ms = self.time_ms.wrapping_sub(stamp_ms).cast_signed();
    }

    fn send(&mut self, peer: NodeId, body: Body) {
        self.frames.push((peer, body));
    }

    /// A number that is not 0, and that no other start of any node draws.
    fn draw(&mut self) -> u64 {
        self.random = xxh3_64_with_seed(&self.random.to_be_bytes(), self.me.0);
        self.random | 1
    }

    /// Stands for the job in the choice, which spreads the jobs over the keepers.
    fn number(&self) -> u64 {
        xxh3_64(&self.prefix)
    }
}
