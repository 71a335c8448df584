//! Version numbers that never stand for two different states, not even in a partition.
//!
//! Of each block of 1024 numbers the home node assigns 0 to 959 in order; a node with slot `s` assigns only 960 + s.
//! Numbers assigned on two sides are therefore never equal. Normal operation shows 1, 2, 3, and only a write accepted
//! without the home node costs a jump of at most 1024. A node that shares a shadow with no other node uses all numbers.

use crate::mutations::{Mutation, is_active};

pub const BLOCK: u64 = 1024;
/// The first number in a block that belongs to a slot.
pub const SLOT_BASE: u64 = 960;
/// Number of slots, and so of nodes that can write without the home node.
pub const SLOTS: u8 = 64;
/// AWS SDKs store versions as signed 32-bit integers.
pub const VERSION_MAX: u64 = i32::MAX as u64;

/// Digest of a visible state. Eight bytes: each shadow on the wire has one, and a collision only gives two states the
/// same version number.
pub type StateDigest = [u8; 8];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// Numbers of the home node.
    Owner,
    Slot(u8),
    /// All numbers. A node that gets the shadow later begins above them.
    Alone,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Known {
    pub digest: StateDigest,
    pub version: u64,
}

/// The next number of a class above `above`; stays at [`VERSION_MAX`] when there is none.
pub fn next(above: u64, class: Class) -> u64 {
    let wanted = match class {
        Class::Owner if (above + 1) % BLOCK >= SLOT_BASE => (above / BLOCK + 1) * BLOCK,
        Class::Owner | Class::Alone => above + 1,
        Class::Slot(slot) => {
            let here = above / BLOCK * BLOCK + SLOT_BASE + u64::from(slot % SLOTS);
            if here > above { here } else { here + BLOCK }
        }
    };
    wanted.min(VERSION_MAX)
}

/// The version after a merge. Equal states take the higher number; without any change from the peer the own higher
/// number stays; otherwise a new number above both is assigned.
pub fn merged(before: Known, after: StateDigest, theirs: Known, class: Class) -> u64 {
    if is_active(Mutation::MergeTakesHigherNumber) {
        return before.version.max(theirs.version);
    }
    let unchanged = before.digest == after;
    if after == theirs.digest && (unchanged || theirs.version > before.version) {
        before.version.max(theirs.version)
    } else if unchanged && theirs.version < before.version {
        before.version
    } else {
        next(before.version.max(theirs.version), class)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn r5_the_owner_counts_by_one_and_leaves_the_slots_out() {
        assert_eq!(next(0, Class::Owner), 1);
        assert_eq!(next(958, Class::Owner), 959);
        assert_eq!(next(959, Class::Owner), 1024);
        assert_eq!(next(970, Class::Owner), 1024);
    }

    #[test]
    fn r5_a_slot_takes_only_its_own_number_of_each_block() {
        assert_eq!(next(5, Class::Slot(3)), 963);
        assert_eq!(next(963, Class::Slot(3)), 1987);
        assert_eq!(next(962, Class::Slot(3)), 963);
        assert_eq!(next(1023, Class::Slot(63)), 2047);
        assert_eq!(next(VERSION_MAX, Class::Owner), VERSION_MAX);
    }

    #[test]
    fn r6_a_merge_keeps_takes_or_renews_the_number() {
        let known = |digest: u8, version| Known { digest: [digest; 8], version };
        let merge = |before, after: u8, theirs| merged(before, [after; 8], theirs, Class::Owner);
        assert_eq!(merge(known(1, 5), 1, known(1, 9)), 9, "equal states take the higher number");
        assert_eq!(merge(known(1, 9), 1, known(1, 5)), 9);
        assert_eq!(merge(known(1, 9), 1, known(2, 5)), 9, "nothing new, own number is higher");
        assert_eq!(merge(known(1, 5), 2, known(2, 6)), 6, "what they have is what I have now");
        assert_eq!(merge(known(1, 5), 2, known(2, 4)), 6, "their number is used up here");
        assert_eq!(merge(known(1, 5), 3, known(2, 7)), 8, "a third state needs a third number");
        assert_eq!(merge(known(1, 5), 1, known(2, 7)), 8, "their number stands for something else");
    }
}
