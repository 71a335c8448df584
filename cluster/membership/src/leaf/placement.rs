//! Which member is the hub of a leaf.
//!
//! A leaf has one link, so no vote is needed: the member that takes the link writes itself into the leaf's [`Placement`]. If two
//! members do so during a cut, the registry keeps one of the writes, and the leaf is taken again where it links next.

use outpost_model::peer_clocks::SKEW_LIMIT_MS;
use outpost_model::{Now, Share};
use serde::{Deserialize, Serialize};

use super::Leaf;

/// Prefix of the [`Placement`] of a leaf in the registry. It is a row of its own, so that a move cannot undo a change of the share.
pub const PLACEMENT_PREFIX: &str = "leaf-hub/";
/// Prefix of the [`HubRow`] of a member in the registry. These rows go down to all leaves.
pub const HUB_PREFIX: &str = "hubs/";
/// Members that offer themselves as hubs, beside those that are given leaves by a command. Each keeps a copy of the messages
/// for all leaves, and a leaf without a link dials each. Choose them with `cluster.leaves_max = 0` at the others.
pub const HUBS_MAX: usize = 8;
/// Time for which a leaf knocks at another member before that member takes it. Shorter: a restart of a hub moves its leaves;
/// longer: sites are cut off for longer when a hub dies.
pub const ADOPTION_WAIT_MS: u64 = 30_000;
/// Time for which a hub cannot store before it sends its leaves to a standby. Shorter: a hiccup of the disk moves the leaves.
pub const STALL_WAIT_MS: u64 = 10_000;
/// A longer pause between two knocks means that the leaf has had a link in between.
const KNOCK_PAUSE_MS: u64 = 20_000;

/// Time in which two linked members exchange their registries.
const CATCH_UP_MS: u64 = 10_000;

/// The present hub of a leaf. The leaf gets this row with its first link, and can then change its hub by itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    pub hub: String,
    /// The hub in the leaf's own row at the time. A command that names another hub there wins over this row.
    pub instead_of: String,
    /// As in the leaf's row, so that a later leaf of the same name starts afresh.
    pub added_wall_ms: u64,
}

/// A member as a hub.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HubRow {
    /// `host:port`, as leaves dial it.
    pub address: String,
    /// The id of the member's store.
    pub store: u64,
    /// False while the member drains.
    pub is_open: bool,
    /// Since this wall time, the member may lack rows of the registry. Its leaves keep their later copies. See [`InStep`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lags_since_ms: Option<u64>,
    /// Always true. A leaf of release 0.3 has its kept copies checked only by a hub with this mark.
    #[serde(default)]
    pub checks_kept: bool,
}

/// The first words of a leaf on a new connection.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Greeting {
    /// The last hub of the leaf.
    pub hub: String,
    /// The members that were hubs or standbys at the leaf's last link, with the ids of their stores.
    pub known: Vec<(String, u64)>,
    /// The digest of the leaf's `things`. A leaf before release 0.3 has none, and is refused.
    pub things: Option<String>,
}

/// The hub's answer to a [`Greeting`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    pub row: Leaf,
    /// The hub's clock.
    #[serde(default)]
    pub wall_ms: u64,
    /// The row lacks its `things`, because they are those of the greeting.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub omits_things: bool,
}

/// A member, as the member at which a leaf knocks sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    pub name: String,
    pub store: u64,
    pub is_open: bool,
    pub is_reachable: bool,
}

/// What a member knows when a leaf knocks.
#[derive(Debug, Clone, Copy)]
pub struct Knock<'a> {
    pub me: &'a Candidate,
    /// The other members with a [`HubRow`].
    pub others: &'a [Candidate],
    /// The leaf's hub by the registry.
    pub hub: &'a str,
    /// That hub drains, has left, or is forgotten.
    pub is_hub_gone: bool,
    /// The store of this member takes writes. A member with a full disk cannot tell the others, because its [`HubRow`] is stored too.
    pub can_store: bool,
    pub greeting: &'a Greeting,
    /// See [`Knocks::note`].
    pub since_ms: u64,
}

/// The decision about a [`Knock`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Admission {
    /// This member is the hub, or becomes the hub.
    Take,
    /// This member is the hub by the registry, and makes the named member the hub instead.
    HandTo(String),
    /// The leaf should try its other addresses, and knock again.
    Wait,
}

/// The knocks of one leaf at one member.
#[derive(Debug, Clone, Copy, Default)]
pub struct Knocks {
    first_ms: u64,
    last_ms: Option<u64>,
}

impl Knocks {
    /// Returns for how long the leaf has been knocking. The member measures that time, because a stolen leaf could claim any.
    pub fn note(&mut self, now_ms: u64) -> u64 {
        if self.last_ms.is_none_or(|last_ms| now_ms > last_ms + KNOCK_PAUSE_MS) {
            self.first_ms = now_ms;
        }
        self.last_ms = Some(now_ms);
        now_ms - self.first_ms
    }
}

/// The time in which a hub cannot store.
#[derive(Debug, Clone, Copy, Default)]
pub struct Stall {
    since_ms: Option<u64>,
    has_sent_away: bool,
}

impl Stall {
    /// Returns whether the hub closes the links of its leaves now. It does so once, because a leaf that comes back has found no standby.
    pub fn note(&mut self, can_store: bool, has_standby: bool, now_ms: u64) -> bool {
        if can_store {
            *self = Self::default();
            return false;
        }
        let has_lasted = now_ms >= *self.since_ms.get_or_insert(now_ms) + STALL_WAIT_MS;
        has_lasted && has_standby && !std::mem::replace(&mut self.has_sent_away, true)
    }
}

/// Whether a member has the registry of the other members that take leaves.
#[derive(Debug, Clone, Copy, Default)]
pub struct InStep {
    /// On the monotonic clock: since when the member has had links to all of them.
    linked_ms: Option<u64>,
    /// The last wall time at which the member was in step.
    last_wall_ms: Option<u64>,
}

impl InStep {
    /// Returns [`HubRow::lags_since_ms`]. `stored` is its present value.
    pub fn note(&mut self, others: &[Candidate], stored: Option<u64>, now: Now) -> Option<u64> {
        let is_linked = others.iter().all(|one| one.is_reachable);
        self.linked_ms = is_linked.then(|| self.linked_ms.unwrap_or(now.mono_ms));
        if others.is_empty() || self.linked_ms.is_some_and(|it| now.mono_ms >= it + CATCH_UP_MS) {
            self.last_wall_ms = Some(now.wall_ms);
            return None;
        }
        // A link can be dead for a while before it ends, and the clocks of members may differ.
        let known = self.last_wall_ms.map(|last_ms| last_ms.saturating_sub(2 * SKEW_LIMIT_MS));
        Some(stored.or(known).unwrap_or(0))
    }
}

impl Placement {
    /// The row that moves a leaf. `row` is the leaf's row as stored.
    pub fn at(hub: &str, row: &Leaf) -> Self {
        Self { hub: hub.to_owned(), instead_of: row.hub.clone(), added_wall_ms: row.added_wall_ms }
    }

    /// The leaf with its present hub. `None`: this row is that of an earlier leaf, or the hub has no valid name.
    pub fn apply(&self, row: &Leaf) -> Option<Leaf> {
        let hub = if self.instead_of == row.hub { &self.hub } else { &row.hub };
        let leaf = Leaf { hub: hub.clone(), ..row.clone() };
        (self.added_wall_ms == row.added_wall_ms && leaf.check().is_ok()).then_some(leaf)
    }
}

impl Welcome {
    pub fn new(row: &Leaf, greeting: &Greeting, wall_ms: u64) -> Self {
        let mut row = row.clone();
        let omits_things = greeting.things == Some(digest(&row.share));
        if omits_things {
            row.share = row.share.with_things_of(&Share::default());
        }
        Self { row, wall_ms, omits_things }
    }

    /// At the leaf: the welcome with its whole row, and with the hub's clock after a transfer that may have taken minutes. `greeted`
    /// is the share that the greeting has named.
    #[must_use]
    pub fn completed(mut self, greeted: &Share, transfer_ms: u64) -> Self {
        if self.wall_ms > 0 {
            self.wall_ms = self.wall_ms.saturating_add(transfer_ms);
        }
        if std::mem::take(&mut self.omits_things) {
            self.row.share = self.row.share.with_things_of(greeted);
        }
        self
    }
}

fn digest(share: &Share) -> String {
    format!("{:x}", share.things_digest())
}

impl Greeting {
    /// The greeting of a leaf that has this share.
    #[must_use]
    pub fn with_share(self, share: &Share) -> Self {
        Self { things: Some(digest(share)), ..self }
    }

    /// Whether a member has kept the messages for this leaf since the leaf's last link. A new or rebuilt member has not.
    pub fn knows(&self, member: &Candidate) -> bool {
        self.known.iter().any(|(name, store)| *name == member.name && *store == member.store)
    }
}

impl Knock<'_> {
    pub fn decide(&self) -> Admission {
        let Self { me, greeting, .. } = self;
        let is_hub = self.hub == me.name;
        let has_waited = self.since_ms >= ADOPTION_WAIT_MS;
        if !self.can_store {
            // Without a standby, this hub still passes on what needs no disk.
            let has_standby = self.others.iter().any(|one| one.is_open && one.is_reachable);
            let is_last_way = !has_standby || self.since_ms >= 2 * ADOPTION_WAIT_MS;
            return if is_hub && is_last_way { Admission::Take } else { Admission::Wait };
        }
        let is_due = is_hub || (me.is_open && (self.is_hub_gone || has_waited));
        let is_first_link = greeting.known.is_empty();
        if is_first_link || greeting.knows(me) {
            return if is_due { Admission::Take } else { Admission::Wait };
        }
        // This member lacks the commands that wait for the leaf, and the subscriptions that wait for the leaf's readings.
        let is_better = |one: &&Candidate| one.is_open && one.is_reachable && greeting.knows(one);
        let has_others = greeting.known.iter().any(|(name, _)| *name != me.name);
        match self.others.iter().find(is_better) {
            Some(better) if is_hub && !has_waited => Admission::HandTo(better.name.clone()),
            // The leaf may have no way to the better member.
            _ if is_due && (has_waited || !has_others) => Admission::Take,
            _ => Admission::Wait,
        }
    }

    /// Whether the leaf's last hub is another member that lives and has its store. The new hub then asks for its cursors.
    pub fn is_handed_over(&self) -> bool {
        let last = self.others.iter().find(|one| one.name == self.greeting.hub);
        last.is_some_and(|last| last.is_reachable && self.greeting.knows(last))
    }
}

/// Spreads leaves over the open members. `None`: there is none.
pub fn successor<'a>(leaf: &Leaf, others: &'a [Candidate]) -> Option<&'a str> {
    let open: Vec<_> = others.iter().filter(|one| one.is_open && one.is_reachable).collect();
    let index = leaf.id().0.checked_rem(open.len() as u64)?;
    Some(&open[index as usize].name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(name: &str, store: u64) -> Candidate {
        Candidate { name: name.to_owned(), store, is_open: true, is_reachable: true }
    }

    /// The leaf knows `a` and `b` with the store 1, and was last at `a`.
    fn decide(me: &Candidate, other: Candidate, is_hub_gone: bool, since_ms: u64) -> Admission {
        let known = vec![("a".to_owned(), 1), ("b".to_owned(), 1)];
        let greeting = &Greeting { hub: "a".to_owned(), known, things: None };
        let others = &[other];
        Knock { me, others, hub: "a", is_hub_gone, can_store: true, greeting, since_ms }.decide()
    }

    #[test]
    fn a_member_that_cannot_store_takes_only_its_own_leaf_that_finds_no_standby() {
        let a = member("a", 1);
        let b = member("b", 1);
        let greeting = &Greeting::default();
        let takes = |me: &Candidate, other: &Candidate, since_ms| {
            let others = std::slice::from_ref(other);
            let hub = "a";
            let knock =
                Knock { me, others, hub, is_hub_gone: false, can_store: false, greeting, since_ms };
            knock.decide() == Admission::Take
        };
        assert!(!takes(&a, &b, 2 * ADOPTION_WAIT_MS - 1) && takes(&a, &b, 2 * ADOPTION_WAIT_MS));
        assert!(takes(&a, &Candidate { is_reachable: false, ..b.clone() }, 0));
        assert!(!takes(&b, &a, 2 * ADOPTION_WAIT_MS));
    }

    #[test]
    fn a_hub_sends_its_leaves_away_once_in_a_lasting_stall_and_only_to_a_standby() {
        let mut stall = Stall::default();
        let closes = |s: &u64| stall.note(matches!(*s, 5 | 60), *s >= 20, s * 1_000);
        assert_eq!((0..100).filter(closes).collect::<Vec<_>>(), [20, 71]);
    }

    #[test]
    fn a_standby_takes_a_leaf_after_the_wait_or_when_the_hub_is_gone() {
        let a = member("a", 1);
        let b = member("b", 1);
        assert_eq!(decide(&a, b.clone(), false, 0), Admission::Take);
        assert_eq!(decide(&b, a.clone(), false, ADOPTION_WAIT_MS - 1), Admission::Wait);
        assert_eq!(decide(&b, a.clone(), false, ADOPTION_WAIT_MS), Admission::Take);
        assert_eq!(decide(&b, a.clone(), true, 0), Admission::Take);
        let draining = Candidate { is_open: false, ..b };
        assert_eq!(decide(&draining, a, true, ADOPTION_WAIT_MS), Admission::Wait);
    }

    #[test]
    fn a_rebuilt_hub_gives_way_to_a_standby_that_has_the_messages() {
        let rebuilt = member("a", 2);
        let b = member("b", 1);
        assert_eq!(decide(&rebuilt, b.clone(), false, 0), Admission::HandTo("b".to_owned()));
        let away = Candidate { is_reachable: false, ..b };
        assert_eq!(decide(&rebuilt, away.clone(), false, 0), Admission::Wait);
        assert_eq!(decide(&rebuilt, away, false, ADOPTION_WAIT_MS), Admission::Take);
    }

    #[test]
    fn a_member_lags_after_its_start_and_from_the_loss_of_a_link() {
        let linked = [member("b", 1)];
        let mut in_step = InStep::default();
        let away = [Candidate { is_reachable: false, ..member("b", 1) }];
        let mut stored = None;
        let mut seen = Vec::new();
        for (others, s) in [(&linked, 0), (&linked, 10), (&away, 50), (&linked, 60), (&linked, 70)]
        {
            let now = Now { mono_ms: s * 1_000, wall_ms: 1_000_000 + s * 1_000 };
            stored = in_step.note(others, stored, now);
            seen.push(stored);
        }
        assert_eq!(seen, [Some(0), None, Some(890_000), Some(890_000), None]);
    }

    #[test]
    fn only_unbroken_knocking_counts() {
        let mut knocks = Knocks::default();
        let times = [1_000, 5_000, 20_000, 100_000, 104_000].map(|now_ms| knocks.note(now_ms));
        assert_eq!(times, [0, 4_000, 19_000, 0, 4_000]);
    }

    #[test]
    fn a_move_keeps_the_share_and_gives_way_to_a_command() {
        let name = "site".to_owned();
        let hub = "a".to_owned();
        let labels = [].into();
        let row = Leaf {
            name,
            hub,
            share: Share::of_site("site").unwrap(),
            labels,
            added_wall_ms: 7,
            alike: false,
            metering: crate::leaf::Metering::default(),
        };
        let moved = Placement::at("b", &row);
        let narrowed = Leaf { share: Share::default(), ..row.clone() };
        assert_eq!(moved.apply(&narrowed), Some(Leaf { hub: "b".to_owned(), ..narrowed }));
        let ordered = Leaf { hub: "c".to_owned(), ..row.clone() };
        assert_eq!(moved.apply(&ordered), Some(ordered));
        assert_eq!(moved.apply(&Leaf { added_wall_ms: 8, ..row }), None);
    }
}
