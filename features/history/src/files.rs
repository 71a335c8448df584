//! The files of a history, and their retention. A name has all that retention needs, so a start reads no old file.

use std::io;
use std::sync::Arc;

use outpost_model::Now;

use crate::doubts::Doubts;
use crate::marks::Marks;

pub(crate) const DAY_MS: u64 = 86_400_000;

/// The hours in one file of summaries are from one such period.
pub(crate) const PERIOD_MS: u64 = 10 * DAY_MS;

/// The size of a history without `history.bytes_max`, unless a twentieth of the disk is less.
const USUAL_BYTES: u64 = 256_000_000;

const FLOOD: &str = "flood.";

/// A file system stores whole blocks.
const BLOCK_BYTES: u64 = 4_096;

/// The files of a history. The node has a folder on disk, and tests have one in memory that loses power.
pub trait Folder: Send + Sync {
    /// The names and lengths of all files. A missing folder is empty.
    fn list(&self) -> io::Result<Vec<(String, u64)>>;

    /// Exactly `length` bytes.
    fn read(&self, name: &str, at: u64, length: usize) -> io::Result<Vec<u8>>;

    /// Creates the file if needed. The file and its bytes are durable after `Ok`; any part of them may be there otherwise.
    fn append(&self, name: &str, bytes: &[u8]) -> io::Result<()>;

    fn remove(&self, name: &str) -> io::Result<()>;

    /// `None`: the file system does not say.
    fn room(&self) -> Option<Room>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Room {
    pub free_bytes: u64,
    pub total_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The size of all files. `None`: 256 MB, or a twentieth of the disk.
    pub bytes: Option<u64>,
    pub messages_days: u32,
    pub summaries_days: u32,
    /// Free space that belongs to the store. History deletes its files to keep that much free.
    pub reserve_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Log,
    Messages,
    Hours,
}

/// Files are ordered by number, so a wrong clock cannot reorder them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct File {
    pub number: u64,
    pub kind: Kind,
    /// The file has the messages or summaries of a [flood](crate::flood).
    pub is_flood: bool,
    /// The file has nothing outside of these seconds since 1970. A log has no times.
    pub first_s: u64,
    pub last_s: u64,
    pub bytes: u64,
}

pub(crate) struct Files {
    pub folder: Arc<dyn Folder>,
    pub settings: Settings,
    /// Without the log that is being written.
    pub all: Vec<File>,
    pub doubts: Doubts,
    pub marks: Marks,
    /// Files that were deleted because of `history.bytes_max`, and because of a full disk.
    pub removed_for_size: u64,
    pub removed_for_disk: u64,
}

impl Settings {
    pub(crate) fn bytes_on(&self, room: Option<Room>) -> u64 {
        let usual = || room.map_or(USUAL_BYTES, |room| USUAL_BYTES.min(room.total_bytes / 20));
        self.bytes.unwrap_or_else(usual)
    }
}

impl File {
    pub fn log(number: u64) -> Self {
        Self { number, kind: Kind::Log, is_flood: false, first_s: 0, last_s: 0, bytes: 0 }
    }

    /// `None` for a foreign file, which is left alone.
    pub fn of(name: &str, bytes: u64) -> Option<Self> {
        let (stem, ending) = name.split_once('.')?;
        let is_flood = ending.starts_with(FLOOD);
        let ending = ending.trim_start_matches(FLOOD);
        let numbers: Option<Vec<u64>> = stem.split('-').map(|part| part.parse().ok()).collect();
        let (kind, [number, first_s, last_s]) = match (ending, &numbers?[..]) {
            ("log", &[number]) => (Kind::Log, [number, 0, 0]),
            ("messages", &[number, first, last]) => (Kind::Messages, [number, first, last]),
            ("hours", &[number, first, last]) => (Kind::Hours, [number, first, last]),
            _ => return None,
        };
        let file = Self { number, kind, is_flood, first_s, last_s, bytes };
        (file.name() == name && number.max(first_s).max(last_s) < 1 << 40).then_some(file)
    }

    pub fn name(&self) -> String {
        let Self { number, first_s, last_s, .. } = self;
        let flood = if self.is_flood { FLOOD } else { "" };
        match self.kind {
            Kind::Log => format!("{number:010}.log"),
            Kind::Messages => format!("{number:010}-{first_s}-{last_s}.{flood}messages"),
            Kind::Hours => format!("{number:010}-{first_s}-{last_s}.{flood}hours"),
        }
    }

    /// Names a file of messages in its summaries. The number alone is used again after all files were deleted.
    pub fn key(&self) -> u64 {
        self.first_s << 24 | u64::from(self.is_flood) << 23 | self.number & 0x7f_ffff
    }

    pub fn first_ms(&self) -> u64 {
        self.first_s * 1_000
    }

    pub fn last_ms(&self) -> u64 {
        self.last_s * 1_000 + 999
    }

    pub fn overlaps(&self, since_ms: u64, until_ms: u64) -> bool {
        self.first_ms() <= until_ms && since_ms <= self.last_ms()
    }

    fn disk_bytes(&self) -> u64 {
        self.bytes.max(1).next_multiple_of(BLOCK_BYTES)
    }
}

impl Files {
    pub fn bytes(&self) -> u64 {
        self.all.iter().map(File::disk_bytes).sum()
    }

    pub fn is_expired(&self, file: &File, wall_ms: u64) -> bool {
        let Settings { messages_days, summaries_days, .. } = self.settings;
        let days = if file.kind == Kind::Hours { summaries_days } else { messages_days };
        let oldest_ms = wall_ms.saturating_sub(u64::from(days) * DAY_MS);
        file.kind != Kind::Log
            && file.last_ms() < oldest_ms
            && self.doubts.kept_from_ms(file).is_some_and(|ms| ms < oldest_ms)
    }

    /// A missing file counts as removed.
    pub fn remove(&self, file: &File) -> io::Result<()> {
        match self.folder.remove(&file.name()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes the files that are too old. `is_trusted`: the clock has run for a day without a leap.
    ///
    /// Until then the time counts as at most a day after the 24th newest file. A clock that is years ahead for some hours
    /// therefore deletes nothing.
    pub fn expire(&mut self, now: Now, is_trusted: bool) {
        let recent = self.all.iter().rev().filter(|file| file.kind == Kind::Messages).take(24);
        let confirmed_ms = recent.map(File::last_ms).min().unwrap_or(0) + DAY_MS;
        let wall_ms = if is_trusted { now.wall_ms } else { now.wall_ms.min(confirmed_ms) };
        let mut all = std::mem::take(&mut self.all);
        all.retain(|file| !self.is_expired(file, wall_ms) || self.remove(file).is_err());
        self.all = all;
    }

    /// Deletes the oldest files until `needed` more bytes fit, beside a log of `log_bytes`. Summaries get a quarter of the
    /// size, and on a full disk they go last. `false`: the disk stays too full.
    pub fn make_room(&mut self, needed: u64, log_bytes: u64) -> bool {
        let room = self.folder.room();
        let limit = self.settings.bytes_on(room);
        let hours = self.all.iter().filter(|file| file.kind == Kind::Hours);
        let mut hours_bytes: u64 = hours.map(File::disk_bytes).sum();
        while hours_bytes > limit / 4
            && let Some(freed) = self.remove_oldest(true)
        {
            hours_bytes -= freed;
            self.removed_for_size += 1;
        }
        let mut bytes = self.bytes();
        while bytes + log_bytes + needed + 2 * BLOCK_BYTES > limit
            && let Some(freed) = self.remove_oldest(false)
        {
            bytes -= freed;
            self.removed_for_size += 1;
        }
        let mut free = room.map_or(u64::MAX, |room| room.free_bytes);
        while free < self.settings.reserve_bytes.saturating_add(needed) {
            let freed = self.remove_oldest(false).or_else(|| self.remove_oldest(true));
            let Some(freed) = freed else { return false };
            free += freed;
            self.removed_for_disk += 1;
        }
        true
    }

    /// Floods go first while they have more than half of the bytes. Returns the freed bytes.
    fn remove_oldest(&mut self, of_hours: bool) -> Option<u64> {
        let is_meant = |file: &File| (file.kind == Kind::Hours) == of_hours;
        let [calm, flood] = [false, true].map(|is_flood| {
            let files = self.all.iter().filter(|file| is_meant(file) && file.is_flood == is_flood);
            files.map(File::disk_bytes).sum::<u64>()
        });
        let index =
            self.all.iter().position(|file| is_meant(file) && (file.is_flood || flood <= calm))?;
        self.remove(&self.all[index]).ok()?;
        let file = self.all.remove(index);
        if file.kind == Kind::Messages {
            self.marks.handle_deletion(file.last_ms());
        }
        Some(file.disk_bytes())
    }
}
