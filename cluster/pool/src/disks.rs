//! The messages that wait on the disk of each member. The others can then say what a lost disk held.

use std::collections::BTreeMap;

use outpost_api::cluster::Waiting;
use outpost_problems::{Level, ListedProblem, problem};
use outpost_registry::Table;
use serde::{Deserialize, Serialize};

use crate::{Change, Gone, put, rows};

pub const DISK_ROWS: &str = "disk/";

/// A count that keeps changing is written so often.
const BUSY_PAUSE_MS: u64 = 20_000;

const LISTED_MS: u64 = 86_400_000;

/// Long, so that a member with a wrong date does not remove a fresh loss.
const KEPT_MS: u64 = 30 * LISTED_MS;

/// The count of this member, from samples.
#[derive(Debug, Default)]
pub struct Count {
    sample: Option<Waiting>,
    told: Waiting,
    next_ms: u64,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Disk {
    waiting: Waiting,
    /// The date at which a member has found that the disk is lost.
    lost_ms: Option<u64>,
    /// The member has started from the copy of this disk.
    is_fetched: bool,
}

/// By `NAME/STORE`, so that a replaced member does not overwrite the count of its former disk.
#[derive(Debug, Default)]
pub struct Disks(BTreeMap<String, Disk>);

impl Count {
    /// Returns the count to tell. Messages that only pass through are in one sample, and so cause no write.
    pub fn handle_sample(&mut self, now: Waiting, mono_ms: u64) -> Waiting {
        let before = self.sample.replace(now).unwrap_or(now);
        let lasting = Waiting {
            sessions: now.sessions.min(before.sessions),
            feeds: now.feeds.min(before.feeds),
            nodes: now.nodes.min(before.nodes),
        };
        let begins_or_ends = (lasting.messages() == 0) != (self.told.messages() == 0);
        if lasting != self.told && (now == before || begins_or_ends || mono_ms >= self.next_ms) {
            self.told = lasting;
            self.next_ms = mono_ms + BUSY_PAUSE_MS;
        }
        self.told
    }
}

impl Disks {
    pub fn read(table: &Table) -> Self {
        Self(rows(table, DISK_ROWS))
    }

    /// Brings the row of this member up to date, and marks the disks that are lost: its own former ones, and those of forgotten members.
    /// `fetched` is the store from whose copy this member has started.
    pub fn review(
        &self,
        (me, store_id): (&str, u64),
        fetched: Option<u64>,
        waiting: Waiting,
        gone: impl Fn(&str) -> Option<Gone>,
        wall_ms: u64,
    ) -> Vec<Change> {
        let own_store = format!("{store_id:016x}");
        let own_key = format!("{me}/{own_store}");
        let own = Disk { waiting, ..Disk::default() };
        let news = (self.0.get(&own_key) != Some(&own)).then(|| put(DISK_ROWS, &own_key, &own));
        let review = |(key, disk): (&String, &Disk)| {
            let (name, store) = key.split_once('/')?;
            let removal = || (format!("{DISK_ROWS}{key}"), None);
            let fate = if name == me { Some(Gone::Forgotten) } else { gone(name) };
            let is_fetched = fetched.is_some_and(|id| store == format!("{id:016x}"));
            match (disk.lost_ms, fate) {
                // The store lives on under the name of this member.
                _ if store == own_store => Some(removal()),
                (Some(_), _) if is_fetched && !disk.is_fetched => {
                    Some(put(DISK_ROWS, key, &Disk { is_fetched, ..*disk }))
                }
                (Some(lost_ms), _) => (wall_ms > lost_ms.saturating_add(KEPT_MS)).then(removal),
                (None, None) => None,
                (None, Some(Gone::Left)) => Some(removal()),
                (None, Some(Gone::Forgotten)) => {
                    Some(put(DISK_ROWS, key, &Disk { lost_ms: Some(wall_ms), is_fetched, ..*disk }))
                }
            }
        };
        self.0.iter().filter(|(key, _)| **key != own_key).filter_map(review).chain(news).collect()
    }

    /// The last count of a member's newest disk. `None`: the member has told none.
    pub fn last_count(&self, member: &str) -> Option<Waiting> {
        self.of(member).max_by_key(|it| it.lost_ms.unwrap_or(u64::MAX)).map(|disk| disk.waiting)
    }

    /// Whether a member has started from the copy of the disk that it has lost last.
    pub fn is_fetched(&self, member: &str) -> bool {
        self.of(member).max_by_key(|disk| disk.lost_ms).is_some_and(|disk| disk.is_fetched)
    }

    /// For a day: a warning for each disk that was lost with messages, and a notice for each start from a copy.
    pub fn losses(&self, wall_ms: u64) -> Vec<ListedProblem> {
        let describe = |(name, disk): (&str, &Disk)| {
            let lost_ms = disk.lost_ms.filter(|ms| ms.abs_diff(wall_ms) < LISTED_MS)?;
            let part = format!("lost disk of {name}");
            let found = if disk.is_fetched {
                let cause = "the member has started from its copy; messages from after the \
                             copy's last change may be missing, or may have arrived twice";
                problem(Level::Notice, "peers", part, cause, "check the messages of that moment")
            } else {
                let cause = format!("at its last count, it held {}", disk.waiting);
                let remedy = "unless a restored backup had these messages, their senders must send them again";
                problem(Level::Warning, "peers", part, cause, remedy)
            };
            Some(ListedProblem { since_wall_ms: Some(lost_ms), past: true, ..found })
        };
        let is_listed = |(_, disk): &(&str, &Disk)| disk.is_fetched || disk.waiting.messages() > 0;
        self.all().filter(is_listed).filter_map(describe).collect()
    }

    fn of(&self, member: &str) -> impl Iterator<Item = &Disk> {
        self.all().filter(move |(name, _)| *name == member).map(|(_, disk)| disk)
    }

    fn all(&self) -> impl Iterator<Item = (&str, &Disk)> {
        self.0.iter().filter_map(|(key, disk)| Some((key.split_once('/')?.0, disk)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The store from whose copy each member of these tests has started.
    const FETCHED: u64 = 7;

    fn waiting(sessions: u64) -> Waiting {
        Waiting { sessions, ..Waiting::default() }
    }

    impl Disks {
        /// Returns the number of changes.
        fn run(&mut self, me: (&str, u64), count: u64, gone: Option<Gone>, wall_ms: u64) -> usize {
            let changes = self.review(me, Some(FETCHED), waiting(count), |_| gone, wall_ms);
            for (key, value) in &changes {
                let key = key[DISK_ROWS.len()..].to_owned();
                match value {
                    Some(value) => self.0.insert(key, serde_json::from_slice(value).unwrap()),
                    None => self.0.remove(&key),
                };
            }
            changes.len()
        }
    }

    #[test]
    fn passing_messages_are_not_told_and_a_growing_queue_seldom() {
        let told = |samples: &[u64]| {
            let mut count = Count::default();
            let tell = |(turn, now): (u64, &u64)| count.handle_sample(waiting(*now), turn * 5_000);
            (0..).zip(samples).map(tell).map(|it| it.sessions).collect::<Vec<_>>()
        };
        assert_eq!(told(&[0, 3, 0, 1, 0]), [0; 5]);
        assert_eq!(told(&[0, 1, 2, 3, 4, 5, 6, 7, 7, 0]), [0, 0, 1, 1, 1, 1, 5, 5, 7, 0]);
    }

    #[test]
    fn a_replaced_or_forgotten_disk_is_lost_for_a_day() {
        for (me, gone) in [(("b", 2), None), (("a", 2), Some(Gone::Forgotten))] {
            let mut disks = Disks::default();
            assert_eq!([0, 1].map(|at_ms| disks.run(("b", 1), 20, None, at_ms)), [1, 0]);
            assert_eq!(disks.losses(0).len(), 0);
            assert_eq!([5, 6].map(|at_ms| disks.run(me, 0, gone, at_ms)), [2, 0]);
            let [loss] = &disks.losses(6)[..] else { panic!("one disk is lost") };
            assert_eq!((&*loss.part, loss.since_wall_ms), ("lost disk of b", Some(5)));
            assert_eq!(disks.last_count("b"), Some(waiting(if gone.is_some() { 20 } else { 0 })));
            assert_eq!(disks.losses(LISTED_MS + 5).len(), 0);
            disks.run(me, 0, gone, KEPT_MS + 6);
            assert_eq!(disks.0.len(), 1);
        }
    }

    #[test]
    fn a_start_from_the_copy_is_a_notice_also_without_messages() {
        let mut disks = Disks::default();
        disks.run(("b", FETCHED), 0, None, 0);
        disks.run(("b", 2), 0, None, 5);
        let [loss] = &disks.losses(6)[..] else { panic!("one disk is lost") };
        assert_eq!((&*loss.part, loss.level), ("lost disk of b", Level::Notice));
    }

    #[test]
    fn a_member_that_leaves_returns_or_is_renamed_has_lost_nothing() {
        let forgotten = (("a", 2), Some(Gone::Forgotten));
        let stories = [
            vec![(("a", 2), Some(Gone::Left))],
            vec![forgotten, (("b", 1), None)],
            vec![forgotten, (("c", 1), None)],
        ];
        for story in stories {
            let mut disks = Disks::default();
            disks.run(("b", 1), 20, None, 0);
            story.iter().for_each(|(me, gone)| _ = disks.run(*me, 20, *gone, 1));
            assert_eq!(disks.losses(1).len(), 0, "{story:?}");
        }
    }
}
