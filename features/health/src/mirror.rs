//! The health of other nodes' devices, on a node with an overview.
//!
//! ```text
//!  overview ── Want (what it has) ──▶ site
//!           ◀─ Reports (the changes behind that, once there are any)
//!           ── Moved (another node has heard these devices later) ──▶
//! ```
//! Each `Want` is answered once, so a slow link holds at most one frame. Without a change nothing is sent. Times travel as
//! ages, so the clocks of the nodes need not agree.

use std::collections::{BTreeMap, VecDeque};

use minicbor::{Decode, Encode};

use crate::checks::Check;
use crate::entry::{CONTESTED, FOLDED, QUIET, UNCONFIRMED, UNSUPERVISED, WAS_FAILING};
use crate::habits::Habit;
use crate::relay::Part;
use crate::rows::encoded;
use crate::table::{NONE, OWN};
use crate::words::REPORTED_BLIND_SPOTS;
use crate::{Cause, Health, Id, Kind, Ms, NEVER, Protocol, Second, Source, State, Verdict};

/// Reports in one frame, and devices in one notice.
pub(crate) const FRAME_REPORTS: usize = 250;

/// Habits in one frame. A habit has up to 8 kB, beside the values of its device and their marks.
const FRAME_HABITS: usize = 16;

/// Devices that have left this node and are remembered for peers that catch up. Beyond that, peers get all reports again.
pub(crate) const WITHDRAWN_KEPT: usize = 4_096;

/// The greatest age of a contact. In [`Frame::Moved`], this age only asks for the device's report again.
const OLDEST_MS: u64 = 1 << 40;

/// A frame that does not follow the format. Frames of later releases count as such, and are skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameError;

#[derive(Debug, Clone, Encode, Decode)]
pub(crate) enum Frame {
    #[n(0)]
    Want(#[n(0)] Cursor),
    #[n(1)]
    Reports {
        #[n(0)]
        upto: Cursor,
        #[n(1)]
        reports: Vec<Report>,
        /// Names that this node no longer judges.
        #[n(2)]
        withdrawn: Vec<String>,
        /// No further changes wait.
        #[n(3)]
        is_last: bool,
        /// See [`Health::set_store`]. Earlier releases do not say.
        #[n(4)]
        store: Option<u64>,
    },
    /// Each name with the age of the later contact. `None`: an operator has asked to forget the device.
    #[n(2)]
    Moved(#[n(0)] Vec<(String, Option<u64>)>),
    /// The three frames of [`crate::relay`].
    #[n(3)]
    WantLeaves(#[n(0)] (u64, u64)),
    /// The changes from the first place to the second.
    #[n(4)]
    Leaves(#[n(0)] [(u64, u64); 2], #[n(1)] Vec<Part>),
    /// `Moved`, for a leaf of the receiver.
    #[n(5)]
    MovedAt(#[n(0)] String, #[n(1)] Vec<(String, Option<u64>)>),
    /// See [`crate::habits`].
    #[n(6)]
    Habits(#[n(0)] Vec<Habit>),
}

/// A place in the changes of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Cursor {
    /// Differs after a restart, when the numbers begin again.
    #[n(0)]
    life: u64,
    #[n(1)]
    seq: u32,
}

#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct Report {
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub kind: Kind,
    #[n(2)]
    protocol: Option<Protocol>,
    #[n(3)]
    pub verdict: Verdict,
    #[n(4)]
    pub text: String,
    #[n(5)]
    pub parent: Option<(String, Kind)>,
    /// The ages of the verdict, the last message and the last contact, in milliseconds.
    #[n(6)]
    ages: [Option<u64>; 3],
    #[n(7)]
    attempt: u8,
    /// Earlier releases do not say.
    #[n(8)]
    is_unsupervised: Option<bool>,
    #[n(9)]
    failing_checks: Option<Vec<Check>>,
    #[n(10)]
    unread_values: Option<String>,
    #[n(11)]
    title: Option<String>,
    // Earlier releases use the number 12.
    #[n(13)]
    firmware: Option<String>,
    /// See [`crate::member_alarms`].
    #[n(14)]
    handed_over: Option<String>,
    #[n(15)]
    is_quiet: Option<bool>,
    /// Only in the report about a node itself.
    #[n(16)]
    findings: Option<crate::guards::Findings>,
    /// Earlier releases do not say.
    #[n(17)]
    alarms: Option<crate::open_alarms::Open>,
    /// Only for a device that is ok. Earlier releases do not say.
    #[n(18)]
    evidence: Option<crate::evidence::Evidence>,
    /// See [`crate::handover`].
    #[n(19)]
    taken: Option<Verdict>,
    /// Only among members. See [`crate::habits`].
    #[n(20)]
    limit: Option<crate::habits::KnownLimit>,
    /// The key of the watch that has last named the device. Only among members.
    #[n(21)]
    watch: Option<u32>,
}

#[derive(Debug)]
pub(crate) struct Mirror {
    head: Cursor,
    withdrawn: VecDeque<(u32, Box<str>)>,
    has_overview: bool,
    /// This node supervises the peers that have an overview, also if it has none itself.
    watches_overviews: bool,
    peers: BTreeMap<Box<str>, Peer>,
    /// The report of the other node, for each contested device.
    contested: BTreeMap<Id, (Box<str>, Report, Ms)>,
}

#[derive(Debug, Default)]
struct Peer {
    is_linked: bool,
    /// The peer was forgotten during this link, whose end is then no failure.
    is_forgotten: bool,
    /// The peer has asked for reports on this link.
    has_overview: bool,
    /// What this node has of the peer's changes.
    has: Cursor,
    /// The peer has this node's `Want`, and owes an answer.
    is_asked: bool,
    /// The peer sends all reports again.
    is_resending: bool,
    /// The peer's unanswered `Want`.
    wants: Option<Cursor>,
    moved: Vec<(String, Option<Ms>)>,
    habits: Vec<Habit>,
}

impl Report {
    pub fn older_by(self, time_ms: Ms) -> Self {
        let older = |age_ms: u64| age_ms.saturating_add(time_ms.max(0) as u64);
        Self { ages: self.ages.map(|age_ms| age_ms.map(older)), ..self }
    }
}

impl Mirror {
    pub fn new(seed: u64) -> Self {
        Self {
            head: Cursor { life: seed | 1, seq: 0 },
            withdrawn: VecDeque::new(),
            has_overview: false,
            watches_overviews: false,
            peers: BTreeMap::new(),
            contested: BTreeMap::new(),
        }
    }
}

impl Health {
    /// Whether this node asks its peers for the health of their devices.
    pub fn set_overview(&mut self, has_overview: bool) {
        self.mirror.has_overview = has_overview;
        if has_overview {
            let linked =
                self.mirror.peers.iter().filter(|(_, it)| it.is_linked && !it.is_forgotten);
            self.add_nodes(&linked.map(|(name, _)| name.clone()).collect::<Vec<_>>());
        } else if self.has_sites() || !self.mirror.watches_overviews {
            self.drop_reports(|_| true);
            self.sites().into_iter().for_each(|id| self.end_site(id));
            self.mirror.peers.values_mut().for_each(|peer| peer.has = Cursor::default());
            self.relay.start_over();
        }
    }

    /// Whether this node raises the alarm of a peer that has an overview. That peer may be the only node with one.
    pub fn set_watches_overviews(&mut self, watches_overviews: bool) {
        self.mirror.watches_overviews = watches_overviews;
    }

    pub(crate) fn has_overview(&self) -> bool {
        self.mirror.has_overview
    }

    /// Whether the table has reports of other nodes.
    pub fn has_sites(&self) -> bool {
        let is_reported = |id: Id| {
            self.at(id).kind != Kind::Node
                || self.stores.contains_key(&id)
                || self.leaves.contains_key(&id)
        };
        (1..self.slots()).any(|id| self.at(id).is_remote() && is_reported(id))
    }

    pub fn handle_link(&mut self, node: &str, is_linked: bool) {
        let peer = self.mirror.peers.entry(node.into()).or_default();
        if !peer.moved.is_empty() {
            peer.has = Cursor::default(); // its next reports show again what has moved
        }
        let Peer { is_linked: was_linked, is_forgotten, .. } = *peer;
        *peer =
            Peer { is_linked, has: peer.has, is_resending: peer.is_resending, ..Peer::default() };
        if is_linked {
            self.add_linked(node);
        }
        if let Some(id) = self.named_node(node).map(|site| site.id).filter(|id| *id != OWN) {
            if was_linked && is_linked && self.other_hub_of(node).is_none() {
                self.note_break(id);
            }
            self.time_link(id);
            let now = self.now;
            let entry = self.at_mut(id);
            entry.changed = now;
            entry.hold_until = Second::NEVER;
            self.note_leaf_link(id, is_linked);
            self.touch(id);
            if is_forgotten && !is_linked {
                self.end_unused_site(id);
            }
        }
        self.relay_link(node, is_linked);
    }

    /// The nodes for which `is_gone` holds have left the cluster for good. For a leaf, call this before [`Health::set_hubs`].
    pub fn forget_nodes(&mut self, is_gone: &dyn Fn(&str) -> bool) {
        self.mirror.peers.retain(|name, peer| {
            peer.is_forgotten |= is_gone(name);
            peer.is_linked || !peer.is_forgotten
        });
        self.forget_members(is_gone);
        let mut gone = self.sites();
        gone.retain(|id| is_gone(&self.at(*id).name));
        self.adopt_devices(&gone);
        self.abandon_reports(|entry| gone.contains(&entry.site));
        for id in gone {
            self.end_unused_site(id);
            self.touch(id);
        }
    }

    /// The entries of the other nodes.
    fn sites(&self) -> Vec<Id> {
        (1..self.slots()).filter(|id| self.at(*id).kind == Kind::Node).collect()
    }

    /// The next frame for a linked peer.
    pub fn poll_frame(&mut self, node: &str) -> Option<Vec<u8>> {
        self.next_frame(node).map(|frame| encoded(&frame))
    }

    pub fn handle_frame(&mut self, node: &str, frame: &[u8]) -> Result<(), FrameError> {
        self.take_frame(node, minicbor::decode(frame).map_err(|_| FrameError)?);
        Ok(())
    }

    /// The next `Want` asks the node for all its reports.
    pub(crate) fn start_over(&mut self, node: &str) {
        if let Some(peer) = self.mirror.peers.get_mut(node) {
            peer.has = Cursor::default();
        }
    }

    pub(crate) fn next_frame(&mut self, node: &str) -> Option<Frame> {
        let head = self.mirror.head;
        let has_overview = self.mirror.has_overview;
        let peer = self.mirror.peers.get_mut(node).filter(|peer| peer.is_linked)?;
        if !peer.moved.is_empty() {
            Some(Frame::Moved(self.take_moved(node)))
        } else if !peer.habits.is_empty() {
            let count = peer.habits.len().min(FRAME_HABITS);
            Some(Frame::Habits(peer.habits.drain(..count).collect()))
        } else if has_overview && !peer.is_asked {
            peer.is_asked = true;
            Some(Frame::Want(peer.has))
        } else if let Some(wants) = peer.wants.take_if(|wants| *wants != head) {
            Some(self.reports(if wants.life == head.life { wants.seq } else { 0 }))
        } else {
            self.next_relayed(node, has_overview)
        }
    }

    /// Returns whether the table has taken reports, and whether these begin again.
    pub(crate) fn take_frame(&mut self, node: &str, frame: Frame) -> Option<bool> {
        let is_other = *self.at(OWN).name != *node;
        let peer = self.mirror.peers.get_mut(node).filter(|peer| peer.is_linked && is_other)?;
        match frame {
            Frame::Want(cursor) => {
                peer.wants = Some(cursor);
                peer.has_overview = true;
                if self.mirror.watches_overviews && !peer.is_forgotten {
                    self.add_site(node);
                }
            }
            Frame::Moved(moved) => {
                moved.iter().for_each(|(name, age_ms)| self.handle_moved(name, *age_ms));
            }
            Frame::Habits(all) => all.into_iter().for_each(|habit| self.handle_habit(habit)),
            Frame::WantLeaves(after) => self.handle_want_leaves(node, after),
            Frame::MovedAt(leaf, moved) => {
                let site = self.find_as(&leaf, true);
                for (name, age_ms) in moved {
                    match self.find(&name).filter(|id| Some(self.at(*id).site) == site) {
                        // The leaf does not know a device of its former machine.
                        Some(id) if age_ms.is_none() => self.forget(id),
                        _ => {
                            self.queue_moved(&leaf, name, age_ms.map(|_| time_of(age_ms, self.now)))
                        }
                    }
                }
            }
            Frame::Leaves(..) if !self.mirror.has_overview => self.relay.start_over(),
            Frame::Leaves(span, parts) => self.handle_leaves(node, span, parts),
            Frame::Reports { .. } if !self.mirror.has_overview => peer.is_asked = false,
            Frame::Reports { upto, .. } => {
                let begins_again = peer.has.life != upto.life;
                self.take_reports(node, frame, begins_again);
                return Some(begins_again);
            }
        }
        None
    }

    pub(crate) fn take_reports(&mut self, node: &str, frame: Frame, begins_again: bool) {
        let Frame::Reports { upto, reports, withdrawn, is_last, store } = frame else { return };
        let peer = self.mirror.peers.entry(node.into()).or_default();
        let is_resent = begins_again || peer.is_resending;
        peer.has = upto;
        peer.is_asked = false;
        peer.is_resending = is_resent && !is_last;
        let site = self.find_as(node, true);
        if let Some(site) = site.filter(|site| begins_again && self.is_replaced(*site, store)) {
            self.orphan_alarms(|entry| entry.site == site);
        }
        self.handle_reports(node, reports, &withdrawn, begins_again);
        if is_last && let Some(site) = self.find_as(node, true) {
            self.handle_last_report(site, store, is_resent);
        }
    }

    pub(crate) fn peers_with_moved(&self) -> impl Iterator<Item = &str> {
        self.mirror.peers.iter().filter(|(_, it)| !it.moved.is_empty()).map(|(name, _)| &**name)
    }

    pub(crate) fn take_moved(&mut self, node: &str) -> Vec<(String, Option<u64>)> {
        let now = self.now;
        let moved = &mut self.mirror.peers.entry(node.into()).or_default().moved;
        let first = moved.drain(..moved.len().min(FRAME_REPORTS));
        first.map(|(name, at)| (name, at.and_then(|at| age(at, now)))).collect()
    }

    /// Other nodes must learn the present state of this entry.
    pub(crate) fn publish(&mut self, id: Id) {
        if self.at(id).is_own() {
            self.number_change(id);
            self.mark_dirty(id);
        }
    }

    /// As [`Health::publish`], for news that need no row because each start finds them again.
    pub(crate) fn report_again(&mut self, id: Id) {
        if self.at(id).is_own() {
            self.number_change(id);
        }
    }

    pub(crate) fn number_change(&mut self, id: Id) {
        self.at_mut(id).seq = self.next_seq();
    }

    /// This node no longer judges the entry.
    pub(crate) fn withdraw(&mut self, id: Id) {
        if self.mirror.withdrawn.len() == WITHDRAWN_KEPT {
            self.mirror.withdrawn.clear();
            self.mirror.head.life = self.mirror.head.life.wrapping_add(2);
        }
        let change = (self.next_seq(), self.at(id).name.clone());
        self.mirror.withdrawn.push_back(change);
        self.mirror.contested.remove(&id);
    }

    /// The node that has judged the device so far must know of a contact at this time.
    pub(crate) fn tell_former_site(&mut self, id: Id, contact: Ms) {
        self.tell_site(id, Some(contact));
    }

    pub(crate) fn tell_habit(&mut self, habit: &Habit) {
        let peers = self.mirror.peers.values_mut().filter(|it| it.is_linked && it.has_overview);
        peers.for_each(|peer| peer.habits.push(habit.clone()));
    }

    /// This node drops a report that may still be valid.
    pub(crate) fn ask_to_report_again(&mut self, id: Id) {
        self.tell_site(id, Some(time_of(Some(OLDEST_MS), self.now)));
    }

    pub(crate) fn ask_to_forget(&mut self, id: Id) {
        self.tell_site(id, None);
        self.withdraw_former_device(id);
    }

    /// A contested device has shown up here again.
    pub(crate) fn keep_contested(&mut self, id: Id) {
        self.at_mut(id).set(CONTESTED, false);
        if let Some((node, report, _)) = self.mirror.contested.remove(&id) {
            self.queue_moved(&node, report.name, Some(self.now));
        }
        self.publish(id);
    }

    /// The device goes on at another node.
    pub(crate) fn give_way(&mut self, id: Id) {
        let report = self.mirror.contested.remove(&id);
        self.pass_on(id);
        if let Some((node, report, came)) = report {
            self.handle_report_of(&node, report, came);
        }
    }

    /// Whether the node is a member that gets the reports of this one, or may do so when it is back.
    pub(crate) fn gets_own_reports(&self, node: &str) -> bool {
        let peer = self.mirror.peers.get(node);
        self.hub_of(node).is_none() && peer.is_none_or(|peer| peer.has_overview || !peer.is_linked)
    }

    /// The first name among this node and the linked ones that have an overview.
    pub(crate) fn first_overview(&self) -> Option<&str> {
        let peers = self.mirror.peers.iter().filter(|(_, it)| it.has_overview && !it.is_forgotten);
        let own = self.has_overview().then_some(&*self.at(OWN).name);
        peers.map(|(name, _)| &**name).chain(own).min()
    }

    pub(crate) fn is_linked(&self, node: &str) -> bool {
        self.mirror.peers.get(node).is_some_and(|peer| peer.is_linked)
    }

    pub(crate) fn is_in_overview_of_member(&self) -> bool {
        self.mirror.peers.iter().any(|(name, it)| it.has_overview && self.hub_of(name).is_none())
    }

    fn next_seq(&mut self) -> u32 {
        if self.mirror.head.seq == u32::MAX {
            self.mirror.withdrawn.clear();
            self.entries.iter_mut().zip(1..).for_each(|(entry, seq)| entry.seq = seq);
            self.mirror.head =
                Cursor { life: self.mirror.head.life.wrapping_add(2), seq: self.slots() };
        }
        self.mirror.head.seq += 1;
        self.mirror.head.seq
    }

    fn reports(&self, after: u32) -> Frame {
        let changed =
            self.entries.iter().zip(0..).filter(|(entry, _)| entry.is_own() && entry.seq > after);
        let mut changed: Vec<(u32, Id)> = changed.map(|(entry, id)| (entry.seq, id)).collect();
        let mut upto = self.mirror.head;
        if changed.len() > FRAME_REPORTS {
            upto.seq = changed.select_nth_unstable(FRAME_REPORTS - 1).1.0;
            changed.truncate(FRAME_REPORTS);
        }
        let withdrawn = self.mirror.withdrawn.iter().filter(|(seq, _)| *seq > after);
        if let Some((seq, _)) =
            withdrawn.clone().nth(FRAME_REPORTS).filter(|(seq, _)| *seq < upto.seq)
        {
            upto.seq = *seq;
            changed.retain(|(seq, _)| *seq <= upto.seq);
        }
        let withdrawn = withdrawn.filter(|(seq, _)| *seq <= upto.seq);
        Frame::Reports {
            upto,
            reports: changed.into_iter().map(|(_, id)| self.report(id)).collect(),
            withdrawn: withdrawn.map(|(_, name)| name.to_string()).collect(),
            is_last: upto == self.mirror.head,
            store: self.stores.get(&OWN).copied(),
        }
    }

    fn report(&self, id: Id) -> Report {
        let entry = self.at(id);
        // Each node applies pauses by itself, and earlier releases cannot read the cause `failing`.
        let is_local =
            entry.verdict.state == State::Paused || entry.verdict.cause == Some(Cause::Failing);
        let verdict = if is_local { entry.known } else { entry.verdict };
        let parent =
            Some(entry.parent).filter(|id| *id != OWN && *id != NONE).map(|id| self.at(id));
        Report {
            name: entry.name.to_string(),
            kind: entry.kind,
            protocol: entry.protocol,
            verdict,
            text: self.view(id).text_of(verdict),
            parent: parent.map(|parent| (parent.name.to_string(), parent.kind)),
            ages: [entry.since, entry.heard, entry.contact()].map(|at| age(at, self.now)),
            attempt: entry.attempt,
            is_unsupervised: entry.is(UNSUPERVISED).then_some(true),
            failing_checks: Some(self.reported_checks(id)),
            unread_values: Some(self.view(id).unread_values().join(". "))
                .filter(|it| !it.is_empty()),
            title: self.view(id).title().map(str::to_owned),
            alarms: Some(self.reported_alarms(id)),
            evidence: (verdict == Verdict::OK).then(|| self.evidence(id)),
            taken: self.taken.get(&id).copied(),
            limit: self.habits.limits.get(&id).copied(),
            watch: Some(entry.watch).filter(|key| *key != 0 && self.has_overview()),
            firmware: self.view(id).firmware().map(str::to_owned),
            findings: (id == OWN).then(|| self.reported_findings()).flatten(),
            handed_over: self.handed_over().filter(|_| id == OWN),
            is_quiet: (verdict.is_failure() && self.is_quiet(id)).then_some(true),
        }
    }

    fn handle_reports(
        &mut self,
        node: &str,
        reports: Vec<Report>,
        withdrawn: &[String],
        begins_again: bool,
    ) {
        let site = self.find_as(node, true).unwrap_or(OWN);
        if begins_again && site != OWN && !self.is_new_site(site) {
            let theirs = self.entries.iter_mut().filter(|it| it.site == site && !it.is(FOLDED));
            theirs.for_each(|entry| entry.set(UNCONFIRMED, entry.kind != Kind::Node));
            self.at_mut(site).known = Verdict::OK;
            self.take_over(site, None);
            self.touch(site);
        }
        for name in withdrawn {
            if let Some(id) = self.find(name).filter(|id| site != OWN && self.at(*id).site == site)
            {
                self.drop_report(id);
            }
        }
        reports.into_iter().for_each(|report| self.handle_report_of(node, report, self.now));
    }

    /// `came` is the time at which the report arrived.
    fn handle_report_of(&mut self, node: &str, report: Report, came: Ms) {
        let [since, heard, contact] = report.ages.map(|age_ms| time_of(age_ms, came));
        let Some(site) = self.add_site(node) else { return };
        let id = if report.kind == Kind::Node {
            site
        } else {
            let Some(id) = self.add_as(&report.name, report.kind, Source::Peer) else { return };
            id
        };
        if report.evidence.as_ref().is_some_and(|it| self.awaits_values(id, it, heard > NEVER)) {
            return;
        }
        let entry = self.at(id);
        if entry.site != site && entry.site != NONE {
            if contact < entry.contact() || entry.wire.is_some() {
                let ours = entry.contact();
                return self.queue_moved(node, report.name, Some(ours));
            }
            if entry.is_own() && entry.sessions > 0 {
                self.at_mut(id).set(CONTESTED, true);
                self.mirror.contested.insert(id, (node.into(), report, came));
                return;
            }
            self.tell_former_site(id, contact);
            self.pass_on(id);
        }
        if id != site {
            let parent = report.parent.as_ref().filter(|(_, kind)| *kind != Kind::Node);
            let parent = parent.and_then(|(name, kind)| self.add_as(name, *kind, Source::Peer));
            self.at_mut(id).sources |= 1 << Source::Peer as u8;
            self.at_mut(id).site = site;
            self.handle_answer(id, report.taken);
            self.take_reported_limit(id, report.limit);
            self.habits.watches.extend(report.watch.map(|key| (id, key)));
            self.unfold(id);
            self.set_parent(id, parent.filter(|parent| *parent != id).unwrap_or(site));
        }
        self.review_orphan(id, report.verdict);
        let entry = self.at_mut(id);
        if report.verdict.is_failure() {
            entry.set(QUIET, report.is_quiet == Some(true));
        }
        let was_failing = entry.known.is_failure() || entry.is(WAS_FAILING);
        entry.set(WAS_FAILING, was_failing && report.verdict == Verdict::BEHIND_PARENT);
        entry.known = report.verdict;
        entry.known_since = Second::of(since.max(NEVER / 2));
        entry.heard = heard;
        entry.seen = contact;
        entry.protocol = report.protocol;
        if id != site {
            entry.attempt = report.attempt;
        }
        entry.set(UNCONFIRMED, false);
        entry.set(UNSUPERVISED, report.is_unsupervised == Some(true));
        self.take_reported_title(id, report.title.as_deref().unwrap_or_default());
        self.set_version(id, report.firmware.as_deref(), false);
        self.set_note(id, None, &report.text);
        self.set_note(
            id,
            REPORTED_BLIND_SPOTS,
            report.unread_values.as_deref().unwrap_or_default(),
        );
        if id == site {
            self.take_over(site, report.handed_over);
            self.take_findings(site, report.findings);
        } else if let Some(checks) = report.failing_checks {
            self.take_reported_checks(id, &checks);
        }
        if id != site {
            self.take_reported_alarms(id, report.alarms, since);
        }
        self.touch(id);
        self.mark_dirty(id);
    }

    fn handle_moved(&mut self, name: &str, age_ms: Option<u64>) {
        let Some(id) = self.find_for_hub(name).filter(|id| self.at(*id).is_own()) else { return };
        let entry = self.at(id);
        if age_ms.is_none() {
            self.forget(id);
        } else if age_ms >= Some(OLDEST_MS) {
            self.report_again(id);
        } else if entry.wire.is_some() || entry.kind != Kind::Device {
            // A wire does not move.
        } else if time_of(age_ms, self.now) < entry.contact() {
            self.publish(id);
        } else if entry.sessions > 0 {
            self.at_mut(id).set(CONTESTED, true);
        } else {
            self.pass_on(id);
        }
    }

    fn tell_site(&mut self, id: Id, contact: Option<Ms>) {
        let entry = self.at(id);
        if entry.is_remote() {
            let node = self.at(entry.site).name.clone();
            let name = entry.name.to_string();
            self.queue_moved(&node, name, contact);
        }
    }

    fn queue_moved(&mut self, node: &str, name: String, contact: Option<Ms>) {
        let Some(peer) = self.mirror.peers.get_mut(node) else { return };
        if peer.is_linked && peer.moved.len() < self.settings.watched_max {
            peer.moved.push((name, contact));
        } else {
            peer.has = Cursor::default(); // its next reports show again what has moved
        }
    }

    pub(crate) fn drop_reports(&mut self, is_meant: impl Fn(&crate::entry::Entry) -> bool) {
        for id in 1..self.slots() {
            let entry = self.at(id);
            if entry.is_remote() && entry.kind != Kind::Node && is_meant(entry) {
                self.drop_report(id);
            }
        }
    }

    fn drop_report(&mut self, id: Id) {
        self.release(id);
        // A site goes on reporting a removed device until it has the removal, however long its link was down.
        if self.at(id).profile.is_passed_on {
            self.forget_contact(id);
        }
        self.set_source(id, Source::Parent, false);
    }
}

pub(crate) fn age(at: Ms, now: Ms) -> Option<u64> {
    (at > NEVER).then(|| (now - at).max(0) as u64)
}

pub(crate) fn time_of(age_ms: Option<u64>, now: Ms) -> Ms {
    age_ms.map_or(NEVER, |age_ms| now - age_ms.min(OLDEST_MS) as Ms)
}
