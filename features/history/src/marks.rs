//! What a history lacks, as files without content. A release that does not know such a file leaves it alone.
//!
//! | name, with seconds since 1970 | meaning |
//! |---|---|
//! | `SINCE.run` | messages may be only in memory. An orderly stop deletes the file |
//! | `SINCE-UNTIL.crash` | a start has found such a file, so the messages of this time may be lost |
//! | `UNTIL.deleted` | messages up to this time were deleted early, for lack of room |

use std::collections::BTreeSet;
use std::io;

use crate::bytes::MAGIC;
use crate::files::Folder;
use crate::gaps::{Cause, Gap};
use crate::hours::MINUTE_MS;

/// Crashes that keep a gap of their own. The oldest two then become one.
const CRASHES_KEPT: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct Marks {
    pub run_since_ms: Option<u64>,
    pub deleted_until_ms: Option<u64>,
    /// The start and the end of each, in their order.
    crashes: Vec<(u64, u64)>,
    stored: Names,
}

/// The files without content that a folder has, of one kind.
#[derive(Debug, Default)]
pub(crate) struct Names(pub BTreeSet<String>);

impl Marks {
    /// Adds the marks among the names of a folder. Returns the start of a run that has not ended in order.
    pub fn restore<'a>(&mut self, names: impl Iterator<Item = &'a str>) -> Option<u64> {
        let mut unended_ms = None;
        for name in names {
            let Some((stem, ending)) = name.split_once('.') else { continue };
            let ms =
                |part: &str| Some(part.parse::<u64>().ok().filter(|it| *it < 1 << 40)? * 1_000);
            let times: Option<Vec<_>> = stem.split('-').map(ms).collect();
            match (ending, times.as_deref()) {
                ("run", Some(&[since_ms])) => unended_ms = unended_ms.max(Some(since_ms)),
                ("crash", Some(&[since_ms, until_ms])) => self.crashes.push((since_ms, until_ms)),
                ("deleted", Some(&[until_ms])) => self.handle_deletion(until_ms),
                _ => continue,
            }
            self.stored.0.insert(name.to_owned());
        }
        self.crashes.sort_unstable();
        unended_ms
    }

    pub fn handle_deletion(&mut self, until_ms: u64) {
        self.deleted_until_ms = self.deleted_until_ms.max(Some(until_ms));
    }

    /// `since_ms` is the time of the last stored message. A clock that is behind at this start does not shorten the gap.
    pub fn handle_crash(&mut self, since_ms: u64, now_ms: u64) {
        let until_ms = if now_ms < since_ms { since_ms + MINUTE_MS } else { now_ms };
        self.crashes.push((since_ms / 1_000 * 1_000, until_ms.next_multiple_of(1_000)));
        self.crashes.sort_unstable();
        if self.crashes.len() > CRASHES_KEPT {
            let (since_ms, until_ms) = self.crashes.remove(0);
            self.crashes[0] = (since_ms, until_ms.max(self.crashes[0].1));
        }
    }

    pub fn gaps(&self) -> impl Iterator<Item = Gap> {
        let gap =
            |&(since_ms, until_ms)| Gap { since_ms, until_ms, cause: Cause::Crash, messages: 0 };
        self.crashes.iter().map(gap)
    }

    pub fn store(&mut self, folder: &dyn Folder) -> io::Result<()> {
        let crash = |(since_ms, until_ms): &(u64, u64)| {
            format!("{}-{}.crash", since_ms / 1_000, until_ms / 1_000)
        };
        let run = self.run_since_ms.map(|ms| format!("{}.run", ms / 1_000));
        let deleted = self.deleted_until_ms.map(|ms| format!("{}.deleted", ms.div_ceil(1_000)));
        self.stored
            .store(self.crashes.iter().map(crash).chain(run).chain(deleted).collect(), folder)
    }
}

impl Names {
    /// Brings the folder up to date. A new file is there before the one that it replaces goes.
    pub fn store(&mut self, wanted: BTreeSet<String>, folder: &dyn Folder) -> io::Result<()> {
        let outdated = &self.0 - &wanted;
        for name in wanted {
            if !self.0.contains(&name) {
                folder.append(&name, MAGIC)?;
                self.0.insert(name);
            }
        }
        for name in outdated {
            match folder.remove(&name) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => self.0.remove(&name),
            };
        }
        Ok(())
    }
}
