//! The files that were written under a wrong or an uncertain date. Their retention begins when the date is certain.
//!
//! A doubt is a file without content, named `FIRST-LAST-SECOND.doubt`. It covers the files with the numbers from `FIRST` to
//! `LAST`, which count as written in that second. While the date is uncertain, the doubt is open: `FIRST-0-0.doubt`.

use std::io;

use crate::files::{File, Folder};
use crate::marks::Names;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Doubt {
    first: u64,
    /// The last number, and the second at which the date was certain.
    end: Option<(u64, u64)>,
}

#[derive(Debug, Default)]
pub(crate) struct Doubts {
    all: Vec<Doubt>,
    stored: Names,
}

impl Doubts {
    /// Adds the doubts among the names of a folder.
    pub fn restore<'a>(&mut self, names: impl Iterator<Item = &'a str>) {
        for doubt in names.filter_map(Doubt::of) {
            self.stored.0.insert(doubt.name());
            self.all.push(doubt);
        }
    }

    /// The time from which the retention of a file counts. `None`: it has not begun.
    pub fn kept_from_ms(&self, file: &File) -> Option<u64> {
        let mut covering = self.all.iter().filter(|doubt| doubt.covers(file.number));
        covering.try_fold(file.last_ms(), |ms, doubt| Some(ms.max(doubt.end?.1 * 1_000)))
    }

    /// The files from this number on are in doubt, until [`Doubts::close`].
    pub fn begin(&mut self, number: u64) {
        if !self.all.iter().any(|doubt| doubt.end.is_none() && doubt.covers(number)) {
            self.all.push(Doubt { first: number, end: None });
        }
    }

    /// Like [`Doubts::begin`], for a message of another node. One doubt serves all such messages in a log.
    pub fn cover(&mut self, log: u64) {
        if !self.all.iter().any(|doubt| doubt.covers(log)) {
            self.begin(log);
        }
    }

    pub fn is_open(&self) -> bool {
        self.all.iter().any(|doubt| doubt.end.is_none())
    }

    /// The date is certain, and no file has a higher number yet.
    pub fn close(&mut self, last: u64, wall_ms: u64) {
        for doubt in &mut self.all {
            doubt.end.get_or_insert((last, wall_ms / 1_000));
        }
    }

    /// A date that was certain may have been far ahead, and must not keep the files until then.
    pub fn limit(&mut self, wall_ms: u64) {
        for (_, second) in self.all.iter_mut().filter_map(|doubt| doubt.end.as_mut()) {
            *second = (*second).min(wall_ms / 1_000);
        }
    }

    /// Drops the doubts whose files are gone. `log` is the number of the log that is being written.
    pub fn drop_unused(&mut self, files: &[File], log: u64) {
        let is_used = |doubt: &Doubt| files.iter().any(|file| doubt.covers(file.number));
        self.all.retain(|doubt| doubt.covers(log) || is_used(doubt));
    }

    pub fn store(&mut self, folder: &dyn Folder) -> io::Result<()> {
        self.stored.store(self.all.iter().map(|doubt| doubt.name()).collect(), folder)
    }
}

impl Doubt {
    fn of(name: &str) -> Option<Self> {
        let numbers = name.strip_suffix(".doubt")?.split('-').map(|part| part.parse().ok());
        let numbers: Vec<u64> = numbers.collect::<Option<_>>()?;
        let [first, last, second] = numbers[..] else { return None };
        let doubt = Self { first, end: (last > 0).then_some((last, second)) };
        (doubt.name() == name && second < 1 << 40).then_some(doubt)
    }

    fn name(self) -> String {
        let (last, second) = self.end.unwrap_or_default();
        format!("{}-{last}-{second}.doubt", self.first)
    }

    fn covers(self, number: u64) -> bool {
        number >= self.first && self.end.is_none_or(|(last, _)| number <= last)
    }
}
