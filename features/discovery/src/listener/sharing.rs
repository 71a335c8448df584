//! The members of the pool have the same descriptions, because a device that describes itself at one member sends its data to any.
//!
//! ```text
//!  change here ─▶ stamp ─┬─▶ numbered changes ── Listener::changes_after ──▶ another member: the later stamp wins
//!  change of a member ───┘
//! ```
//! Each link begins with all descriptions. Removals are kept in memory only, so that devices cannot fill the disk with them.

use std::collections::{BTreeMap, VecDeque};

use minicbor::{Decode, Encode};
use outpost_health::Health;

use super::{Host, Listener};
use crate::catalog::UNKNOWN;
use crate::description::Description;

/// Removed descriptions that a member remembers until it restarts. A member that was away brings an earlier one back, and
/// `outpost fleet forget` removes that again (`outpost_fleet_removals_forgotten_total`).
pub const SHARED_REMOVALS_MAX: usize = 4_096;

/// An owner and a topic.
type Place = (String, String);

#[derive(Debug, Default)]
pub(super) struct Sharing {
    last_stamp_ms: u64,
    /// `None` outside the pool.
    changes: Option<Changes>,
}

#[derive(Debug, Default)]
struct Changes {
    /// The stamp and the number of the last change at each place.
    last: BTreeMap<Place, (u64, u64)>,
    by_number: BTreeMap<u64, Place>,
    /// The numbers of removals, of which some may be outdated.
    removals: VecDeque<u64>,
    forgotten: u64,
}

#[derive(Encode, Decode)]
struct Change {
    #[n(0)]
    place: Place,
    #[n(1)]
    stamp_ms: u64,
    /// `None`: the description was removed.
    #[n(2)]
    description: Option<Description>,
}

impl Listener {
    /// The number of the last change. 0 outside the pool.
    pub fn last_change(&self) -> u64 {
        self.sharing.changes.as_ref().map_or(0, Changes::last_number)
    }

    /// Removals that have fallen out of [`SHARED_REMOVALS_MAX`].
    pub fn forgotten_removals(&self) -> u64 {
        self.sharing.changes.as_ref().map_or(0, |changes| changes.forgotten)
    }

    /// The next changes for another member, in about so many bytes, and the number of the last of them.
    pub fn changes_after(&self, number: u64, bytes: usize) -> Option<(Vec<u8>, u64)> {
        let changes = self.sharing.changes.as_ref()?;
        let mut page = Vec::new();
        let mut last = None;
        for (number, place) in changes.by_number.range(number + 1..) {
            let description = self.catalog.description(&place.0, &place.1).cloned();
            let change =
                Change { place: place.clone(), stamp_ms: changes.last[place].0, description };
            minicbor::encode(change, &mut page).expect("a vector takes any bytes");
            last = Some(*number);
            if page.len() >= bytes {
                break;
            }
        }
        Some((page, last?))
    }

    /// Takes the changes of another member. An unreadable change ends the page.
    pub fn handle_changes(
        &mut self,
        health: &mut Health,
        page: &[u8],
        now_ms: u64,
        host: &dyn Host,
    ) {
        self.settle(health, host);
        self.stamp_changes(health.time_at(now_ms).wall_ms);
        let mut decoder = minicbor::Decoder::new(page);
        while let Ok(change) = decoder.decode() {
            self.take_change(change);
        }
        // The member that has got the description reads the retained values. Each further one would raise their alarms again.
        let unread = std::mem::take(&mut self.unread);
        self.settle(health, host);
        self.unread = unread;
    }

    pub(super) fn stamp_changes(&mut self, wall_ms: u64) {
        if self.options.is_shared != self.sharing.changes.is_some() {
            self.sharing.changes = self.options.is_shared.then(Changes::default);
            let owners = self.catalog.owners.keys().filter(|owner| *owner != UNKNOWN);
            let topics = |owner: &String| {
                self.catalog.topics_of(owner).into_iter().map({
                    let owner = owner.clone();
                    move |topic| (owner.clone(), topic)
                })
            };
            for place in owners.flat_map(topics).collect::<Vec<_>>() {
                let stamp_ms =
                    self.catalog.description(&place.0, &place.1).map_or(0, |it| it.stamp_ms);
                self.note_change(place, stamp_ms);
            }
        }
        for place in std::mem::take(&mut self.catalog.unstamped) {
            let stamp_ms = wall_ms.max(self.sharing.last_stamp_ms.saturating_add(1));
            self.catalog.set_stamp(&place, stamp_ms);
            self.note_change(place, stamp_ms);
        }
    }

    fn take_change(&mut self, Change { place, stamp_ms, description }: Change) {
        let Some(changes) = &self.sharing.changes else { return };
        let (owner, topic) = &place;
        if owner == UNKNOWN
            || changes.last.get(&place).is_some_and(|(own_ms, _)| *own_ms >= stamp_ms)
        {
            return;
        }
        match description.map(|new| self.catalog.insert(owner, topic, new)) {
            Some(Err(why)) => return self.catalog.refuse(owner, topic, why),
            Some(Ok(())) => self.catalog.keep(place.clone()),
            None => _ = self.catalog.remove(owner, topic),
        }
        self.catalog.remove(UNKNOWN, topic);
        self.catalog.unstamped.remove(&place);
        self.catalog.set_stamp(&place, stamp_ms);
        self.note_change(place, stamp_ms);
    }

    fn note_change(&mut self, place: Place, stamp_ms: u64) {
        self.sharing.last_stamp_ms = self.sharing.last_stamp_ms.max(stamp_ms);
        if let Some(changes) = &mut self.sharing.changes {
            let is_removal = self.catalog.description(&place.0, &place.1).is_none();
            changes.add(place, stamp_ms, is_removal);
        }
    }
}

impl Changes {
    fn last_number(&self) -> u64 {
        self.by_number.last_key_value().map_or(0, |(number, _)| *number)
    }

    fn add(&mut self, place: Place, stamp_ms: u64, is_removal: bool) {
        let number = self.last_number() + 1;
        if let Some((_, earlier)) = self.last.insert(place.clone(), (stamp_ms, number)) {
            self.by_number.remove(&earlier);
        }
        self.by_number.insert(number, place);
        self.removals.extend(is_removal.then_some(number));
        if self.removals.len() > SHARED_REMOVALS_MAX
            && let Some(place) = self.removals.pop_front().and_then(|it| self.by_number.remove(&it))
        {
            self.last.remove(&place);
            self.forgotten += 1;
        }
    }
}
