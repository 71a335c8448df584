//! The health of a leaf's devices at the members that are not its hub.
//!
//! ```text
//!  leaf ── Reports ──▶ hub, which keeps the last report of each device
//!                       ◀── WantLeaves (what it has) ── other member
//!                       ─── Leaves (the changes behind that) ──▶
//! ```
//! The other member then treats the leaf like a linked peer. One `WantLeaves` covers all leaves of a hub, and is answered once.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use crate::entry::FOLDED;
use crate::mirror::{Cursor, FRAME_REPORTS, Frame, Report, WITHDRAWN_KEPT};
use crate::rows::encoded;
use crate::table::{NONE, OWN};
use crate::{Health, Id, Kind, Ms};

/// News of one leaf in [`Frame::Leaves`].
#[derive(Debug, Clone, Encode, Decode)]
pub(crate) struct Part {
    #[n(0)]
    leaf: String,
    /// With a new number, all reports of the leaf come again.
    #[n(1)]
    life: u64,
    #[n(2)]
    is_linked: bool,
    #[n(3)]
    reports: Vec<Report>,
    #[n(4)]
    withdrawn: Vec<String>,
    #[n(5)]
    is_last: bool,
    #[n(6)]
    store: Option<u64>,
    /// See [`crate::node_timers::Timers::breaks`]. Earlier releases do not say.
    #[n(7)]
    breaks: Option<u32>,
}

#[derive(Debug)]
pub(crate) struct Relay {
    /// The hub of each leaf of the cluster.
    hubs: BTreeMap<String, String>,
    /// At a hub: its last change. Each change has its leaf and its device, and no device for the state of the leaf itself.
    head: (u64, u64),
    changes: BTreeMap<u64, (Box<str>, Option<Box<str>>)>,
    kept: BTreeMap<Box<str>, Kept>,
    members: BTreeMap<Box<str>, Member>,
    /// At another member: the life of each leaf's reports, whether the leaf has a link to its hub, and the breaks of that link.
    followed: BTreeMap<String, (u64, bool, Option<u32>)>,
}

/// The change, the arrival, and the encoded report of a device. A withdrawn device has no bytes.
type KeptReport = (u64, Ms, Box<[u8]>);

/// At a hub: the reports of one leaf.
#[derive(Debug, Default)]
struct Kept {
    life: u64,
    /// The change of the leaf's own state, which follows the changes of its devices.
    seq: u64,
    is_last: bool,
    store: Option<u64>,
    reports: BTreeMap<Box<str>, KeptReport>,
    withdrawals: usize,
}

#[derive(Debug, Default)]
struct Member {
    /// What this node has of the member's changes.
    has: (u64, u64),
    is_asked: bool,
    /// The member's unanswered `WantLeaves`.
    wants: Option<(u64, u64)>,
}

impl Relay {
    pub fn new(seed: u64) -> Self {
        let (hubs, changes, kept, members, followed) = Default::default();
        Self { hubs, head: (seed | 1, 0), changes, kept, members, followed }
    }

    /// Asks all members for all reports again.
    pub fn start_over(&mut self) {
        self.followed.clear();
        self.members.values_mut().for_each(|it| {
            it.has = (0, 0);
            it.is_asked = false;
        });
    }

    fn number(&mut self, leaf: &str, device: Option<&str>, before: u64) -> u64 {
        self.changes.remove(&before);
        self.head.1 += 1;
        self.changes.insert(self.head.1, (leaf.into(), device.map(Into::into)));
        self.head.1
    }

    fn note_state(&mut self, leaf: &str) {
        if let Some(before) = self.kept.get(leaf).map(|kept| kept.seq) {
            let seq = self.number(leaf, None, before);
            self.kept.entry(leaf.into()).or_default().seq = seq;
        }
    }

    fn keep(&mut self, leaf: &str, device: &str, came: Ms, report: Box<[u8]>) {
        let is_known = self.kept.get(leaf).is_some_and(|kept| kept.reports.contains_key(device));
        if is_known || !report.is_empty() {
            self.note_report(leaf, device, came, report);
        }
    }

    fn note_report(&mut self, leaf: &str, device: &str, came: Ms, report: Box<[u8]>) {
        let Some(kept) = self.kept.get(leaf) else { return };
        let before = kept.reports.get(device).map_or(0, |(seq, ..)| *seq);
        let seq = self.number(leaf, Some(device), before);
        let kept = self.kept.entry(leaf.into()).or_default();
        kept.withdrawals += usize::from(report.is_empty());
        kept.reports.insert(device.into(), (seq, came, report));
    }

    fn remove(&mut self, leaf: &str) -> Kept {
        let kept = self.kept.remove(leaf).unwrap_or_default();
        for seq in kept.reports.values().map(|(seq, ..)| seq).chain([&kept.seq]) {
            self.changes.remove(seq);
        }
        kept
    }

    /// Gives the leaf a new life without reports, and returns the former one.
    fn renew(&mut self, leaf: &str) -> Kept {
        let former = self.remove(leaf);
        self.head.1 += 1;
        let life = self.head.0.wrapping_add(2 * self.head.1);
        self.kept.insert(leaf.into(), Kept { life, ..Kept::default() });
        former
    }
}

impl Health {
    /// Names the hub of each leaf of the cluster.
    pub fn set_hubs(&mut self, hubs: BTreeMap<String, String>) {
        let before = std::mem::replace(&mut self.relay.hubs, hubs);
        let moved = self.relay.hubs.iter().filter(|(leaf, hub)| before.get(*leaf) != Some(hub));
        let mut moved: Vec<String> = moved.map(|(leaf, _)| leaf.clone()).collect();
        moved.extend(before.into_keys().filter(|leaf| !self.relay.hubs.contains_key(leaf)));
        moved.iter().for_each(|leaf| self.handle_move(leaf));
    }

    /// A leaf is new, has another hub, or is gone.
    fn handle_move(&mut self, leaf: &str) {
        let hub = self.relay.hubs.get(leaf);
        if let Some(member) = hub.and_then(|hub| self.relay.members.get_mut(&**hub)) {
            member.has = (0, 0);
            member.is_asked = false;
        }
        if self.relay.followed.remove(leaf).is_some() {
            self.handle_link(leaf, false);
        }
        if !hub_is_other(self, leaf) {
            // The other members must learn of a leaf without a link too, such as one that has died while this hub restarted.
            self.relay.renew(leaf);
            self.relay.note_state(leaf);
        } else if self.relay.remove(leaf).life != 0 {
            self.start_over(leaf);
        }
        if self.hub_of(leaf).is_some() {
            self.expect_leaf(leaf);
        }
        self.find_as(leaf, true).into_iter().for_each(|id| self.touch(id));
    }

    /// Names the hub of one leaf.
    pub fn set_hub(&mut self, leaf: &str, hub: &str) {
        if self.hub_of(leaf) != Some(hub) {
            self.relay.hubs.insert(leaf.to_owned(), hub.to_owned());
            self.handle_move(leaf);
        }
    }

    /// At a hub: keeps the reports in a frame of a leaf, after the table has taken them.
    pub(crate) fn keep_for_members(&mut self, leaf: &str, frame: &Frame, begins_again: bool) {
        let Frame::Reports { reports, withdrawn, is_last, store, .. } = frame else { return };
        if begins_again || !self.relay.kept.contains_key(leaf) {
            self.relay.renew(leaf);
        }
        withdrawn.iter().for_each(|name| self.relay.keep(leaf, name, self.now, Box::default()));
        let site = self.find_as(leaf, true).unwrap_or(NONE);
        for report in reports {
            // Only what the table has taken, so that the limits of the table hold here too.
            let id = self.find_as(&report.name, report.kind == Kind::Node);
            if id.is_some_and(|id| self.at(id).site == site) {
                self.relay.keep(leaf, &report.name, self.now, encoded(report).into());
            }
        }
        if self.relay.kept[leaf].withdrawals > WITHDRAWN_KEPT {
            for (name, (_, came, report)) in self.relay.renew(leaf).reports {
                self.relay.keep(leaf, &name, came, report);
            }
        }
        let kept = self.relay.kept.entry(leaf.into()).or_default();
        kept.is_last = *is_last;
        kept.store = *store;
        self.relay.note_state(leaf);
    }

    /// A direct link has begun or ended. The leaves of a member are linked while that member is.
    pub(crate) fn relay_link(&mut self, node: &str, is_linked: bool) {
        self.relay.note_state(node);
        if let Some(member) = self.relay.members.get_mut(node) {
            member.is_asked = false;
            member.wants = None;
            let linked = self.relay.followed.iter().filter(|(_, (_, is_up, _))| *is_up);
            let of_node = linked.filter(|(leaf, _)| self.hub_of(leaf) == Some(node));
            for leaf in of_node.map(|(leaf, _)| leaf.clone()).collect::<Vec<_>>() {
                self.handle_link(&leaf, is_linked);
            }
        }
    }

    pub(crate) fn forget_members(&mut self, is_gone: &dyn Fn(&str) -> bool) {
        self.relay.members.retain(|name, _| !is_gone(name));
    }

    /// At a hub: an operator forgets a device that the leaf's new machine has never reported, and so does not withdraw.
    pub(crate) fn withdraw_former_device(&mut self, id: Id) {
        let entry = self.at(id);
        if entry.is_remote() && entry.is(FOLDED) {
            let leaf = self.at(entry.site).name.clone();
            let device = entry.name.clone();
            self.relay.note_report(&leaf, &device, self.now, Box::default());
            self.relay.note_state(&leaf);
        }
    }

    /// The next frame about leaves for a linked member.
    pub(crate) fn next_relayed(&mut self, node: &str, has_overview: bool) -> Option<Frame> {
        if self.relay.hubs.is_empty() || self.relay.hubs.contains_key(node) {
            return None;
        }
        let head = self.relay.head;
        let member = self.relay.members.entry(node.into()).or_default();
        if has_overview && !std::mem::replace(&mut member.is_asked, true) {
            return Some(Frame::WantLeaves(member.has));
        }
        if let Some(after) = member.wants.take_if(|wants| *wants != head) {
            return Some(self.leaves_after(after));
        }
        let leaf = self.peers_with_moved().find(|leaf| self.hub_of(leaf) == Some(node))?.to_owned();
        Some(Frame::MovedAt(leaf.clone(), self.take_moved(&leaf)))
    }

    pub(crate) fn handle_want_leaves(&mut self, node: &str, after: (u64, u64)) {
        self.relay.members.entry(node.into()).or_default().wants = Some(after);
    }

    pub(crate) fn handle_leaves(&mut self, hub: &str, span: [(u64, u64); 2], parts: Vec<Part>) {
        // The answer to an earlier question may cross a new start.
        let Some(member) = self.relay.members.get_mut(hub).filter(|it| it.has == span[0]) else {
            return;
        };
        member.has = span[1];
        member.is_asked = false;
        for Part { leaf, life, is_linked, reports, withdrawn, is_last, store, breaks } in parts {
            // All parts come again when the registry names this hub.
            if self.hub_of(&leaf) != Some(hub) {
                continue;
            }
            let before = self.relay.followed.insert(leaf.clone(), (life, is_linked, breaks));
            if before.is_none_or(|(_, was_linked, _)| was_linked != is_linked) {
                self.handle_link(&leaf, is_linked);
            } else if is_linked
                && before.is_some_and(|(.., known)| known != breaks)
                && let Some(site) = self.named_node(&leaf)
            {
                self.note_break(site.id);
            }
            let begins_again = before.is_none_or(|(known, ..)| known != life);
            let upto = Cursor::default();
            let reports = Frame::Reports { upto, reports, withdrawn, is_last, store };
            self.take_reports(&leaf, reports, begins_again);
        }
    }

    pub(crate) fn hub_of(&self, leaf: &str) -> Option<&str> {
        self.relay.hubs.get(leaf).map(String::as_str)
    }

    /// The hub of a leaf, unless that is this node.
    pub(crate) fn other_hub_of(&self, leaf: &str) -> Option<&str> {
        self.hub_of(leaf).filter(|hub| **hub != *self.at(OWN).name)
    }

    pub(crate) fn leaf_names(&self) -> Vec<String> {
        self.relay.hubs.keys().cloned().collect()
    }

    fn leaves_after(&self, after: (u64, u64)) -> Frame {
        let Relay { head, changes, kept, .. } = &self.relay;
        let first = if after.0 == head.0 { after.1.saturating_add(1) } else { 0 };
        let mut parts = Vec::<Part>::new();
        let mut upto = *head;
        for (count, (seq, (leaf, device))) in changes.range(first..).enumerate() {
            if count == FRAME_REPORTS {
                upto.1 = seq - 1;
                break;
            }
            let Kept { life, is_last, store, reports, .. } = &kept[leaf];
            if parts.last().is_none_or(|part| *part.leaf != **leaf) {
                parts.push(Part {
                    leaf: leaf.to_string(),
                    life: *life,
                    is_linked: self.is_linked(leaf),
                    reports: Vec::new(),
                    withdrawn: Vec::new(),
                    is_last: false,
                    store: *store,
                    breaks: self
                        .find_as(leaf, true)
                        .and_then(|id| Some(self.timers.get(&id)?.breaks)),
                });
            }
            let part = parts.last_mut().expect("there is one now");
            let Some(device) = device else {
                part.is_last = *is_last;
                continue;
            };
            let (_, came, report) = &reports[device];
            match minicbor::decode::<Report>(report) {
                Ok(report) => part.reports.push(report.older_by(self.now - came)),
                Err(_) => part.withdrawn.push(device.to_string()),
            }
        }
        Frame::Leaves([after, upto], parts)
    }
}

fn hub_is_other(health: &Health, leaf: &str) -> bool {
    health.hub_of(leaf) != Some(&*health.at(OWN).name)
}
