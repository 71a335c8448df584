//! The second copies of the members' stores: which member holds a copy, and when a copy may go.
//!
//! Only the owner of a store writes about its copy. So the row still says where the copy is when the owner has died.

use std::collections::BTreeMap;

use outpost_registry::Table;
use serde::{Deserialize, Serialize};

use crate::{Change, put, rows};

const COPY_ROWS: &str = "copy/";

/// The row of a member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Keeper {
    /// The member sends its store to a holder, and keeps the copies of other members.
    pub is_on: bool,
    /// The id by which peers know its store.
    pub store: u64,
    /// The store from whose copy this store has begun.
    pub fetched: Option<u64>,
    /// The member to which it sends its store.
    pub holder: Option<String>,
    /// The newest complete copy of its store, or the copy that it has fetched.
    pub copy: Option<Place>,
    /// That copy is over a minute behind, so a start from it would repeat old messages.
    pub is_stale: bool,
}

/// A complete copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    pub holder: String,
    pub store: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// A replacement of the owner may need the copy.
    Needed,
    /// The owner runs on a store that has not begun from this copy. The messages in the copy may exist nowhere else.
    Former,
    Needless,
}

#[derive(Debug, Default)]
pub struct Copies(BTreeMap<String, Keeper>);

impl Copies {
    /// Leaves out the members that have left or are forgotten, and returns the removals of their rows.
    pub fn read(table: &Table, is_gone: impl Fn(&str) -> bool) -> (Self, Vec<Change>) {
        let mut all = rows(table, COPY_ROWS);
        let gone = all.extract_if(.., |name, _| is_gone(name));
        let removals = gone.map(|(name, _)| (format!("{COPY_ROWS}{name}"), None)).collect();
        (Self(all), removals)
    }

    pub fn of(&self, member: &str) -> Option<&Keeper> {
        self.0.get(member)
    }

    /// The next member by name that keeps copies. An absence changes nothing, so a restart moves no copy.
    pub fn holder_for(&self, member: &str) -> Option<&str> {
        let others = self.0.iter().filter(|(name, row)| row.is_on && *name != member);
        others.map(|(name, _)| name.as_str()).min_by_key(|name| (*name < member, *name))
    }

    /// The copy from which a replacement of `member` starts, and whether that copy is stale.
    pub fn place_of(&self, member: &str) -> Option<(&Place, bool)> {
        let row = self.of(member)?;
        let place = row.copy.as_ref().filter(|place| self.0.contains_key(&place.holder))?;
        Some((place, row.is_stale))
    }

    /// The change that brings the row of a member up to date. A member that never took part has no row.
    pub fn review(&self, member: &str, row: &Keeper) -> Option<Change> {
        let is_new = self.of(member).map_or(row.is_on, |before| before != row);
        is_new.then(|| put(COPY_ROWS, member, row))
    }

    /// Decides about a copy at `holder`, of a store of a member that has not gone.
    pub fn fate(&self, holder: &str, owner: &str, store: u64) -> Fate {
        let Some(row) = self.of(owner) else { return Fate::Needed };
        if row.store != store && row.fetched != Some(store) {
            return Fate::Former;
        }
        let Some(wanted) = &row.holder else { return Fate::Needless };
        let is_wanted = wanted == holder && store == row.store;
        let has_successor =
            row.copy.as_ref().is_some_and(|it| it.holder == *wanted && it.store == row.store);
        if has_successor && !is_wanted { Fate::Needless } else { Fate::Needed }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn on() -> Keeper {
        Keeper { is_on: true, ..Keeper::default() }
    }

    fn copies(rows: &[(&str, Keeper)]) -> Copies {
        Copies(rows.iter().map(|(name, row)| ((*name).to_owned(), row.clone())).collect())
    }

    #[test]
    fn the_holder_is_the_next_member_by_name_that_keeps_copies() {
        let all = copies(&[("a", on()), ("b", Keeper::default()), ("c", on()), ("d", on())]);
        let holders = ["a", "c", "d"].map(|name| all.holder_for(name));
        assert_eq!(holders, [Some("c"), Some("d"), Some("a")]);
        assert_eq!(copies(&[("a", on())]).holder_for("a"), None);
    }

    #[test]
    fn a_copy_goes_only_when_its_successor_is_complete() {
        // The copy of the store 1 of a is at b.
        let check = |store, fetched, holder: Option<&str>, copy: (&str, u64), fate| {
            let copy = Some(Place { holder: copy.0.to_owned(), store: copy.1 });
            let row = Keeper { store, fetched, holder: holder.map(Into::into), copy, ..on() };
            assert_eq!(copies(&[("a", row.clone())]).fate("b", "a", 1), fate, "{row:?}");
        };
        check(1, None, Some("b"), ("b", 1), Fate::Needed);
        // The holder changes.
        check(1, None, Some("c"), ("b", 1), Fate::Needed);
        check(1, None, Some("c"), ("c", 1), Fate::Needless);
        check(1, None, Some("b"), ("c", 1), Fate::Needed);
        check(1, None, None, ("b", 1), Fate::Needless);
        // The owner has started from the copy.
        check(2, Some(1), Some("b"), ("b", 1), Fate::Needed);
        check(2, Some(1), Some("b"), ("b", 2), Fate::Needless);
        // The owner has started empty, or from a backup.
        check(2, None, Some("b"), ("b", 2), Fate::Former);
        check(2, None, None, ("b", 2), Fate::Former);
    }

    #[test]
    fn a_copy_is_lost_with_its_holder() {
        let place = Place { holder: "b".to_owned(), store: 1 };
        let owner = ("a", Keeper { copy: Some(place.clone()), ..on() });
        assert_eq!(copies(&[owner.clone(), ("b", on())]).place_of("a"), Some((&place, false)));
        assert_eq!(copies(&[owner]).place_of("a"), None);
    }
}
