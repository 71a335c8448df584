//! Times in which history lacks messages that the node has accepted. They are stored with the messages around them.

use serde::{Deserialize, Serialize};

use crate::bytes::{Put as _, Reader};

/// Losses of one cause with less time between them are one gap.
const JOIN_MS: u64 = 60_000;

/// Gaps in one list. A further one widens an earlier gap of its cause.
const KEPT: usize = 64;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// Messages came faster than they were written.
    Overload,
    TooLarge,
    DiskFull,
    WriteFailed,
    /// A file cannot be read. The number of its messages is not known.
    Damaged,
    /// The node has not stopped in order, so it may have lost the messages that were only in memory.
    Crash,
    /// The messages are deleted, and their hourly summaries lack some fields.
    Unsummarized,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    pub since_ms: u64,
    pub until_ms: u64,
    pub cause: Cause,
    pub messages: u64,
}

impl Cause {
    /// Those whose messages are counted, in the order of their numbers in files.
    pub const COUNTED: [Self; 4] =
        [Self::Overload, Self::TooLarge, Self::DiskFull, Self::WriteFailed];

    pub fn word(self) -> &'static str {
        match self {
            Self::Overload => "overload",
            Self::TooLarge => "too_large",
            Self::DiskFull => "disk_full",
            Self::WriteFailed => "write_failed",
            Self::Damaged => "damaged",
            Self::Crash => "crash",
            Self::Unsummarized => "unsummarized",
        }
    }
}

pub(crate) fn add(gaps: &mut Vec<Gap>, gap: Gap) {
    let is_full = gaps.len() >= KEPT;
    let is_near = |earlier: &Gap| {
        gap.since_ms <= earlier.until_ms.saturating_add(JOIN_MS)
            && earlier.since_ms <= gap.until_ms.saturating_add(JOIN_MS)
    };
    match gaps.iter_mut().rfind(|earlier| earlier.cause == gap.cause) {
        Some(earlier) if is_full || is_near(earlier) => {
            earlier.since_ms = earlier.since_ms.min(gap.since_ms);
            earlier.until_ms = earlier.until_ms.max(gap.until_ms);
            earlier.messages = earlier.messages.saturating_add(gap.messages);
        }
        _ => gaps.push(gap),
    }
}

pub(crate) fn latest(gaps: impl IntoIterator<Item = Gap>) -> Option<Gap> {
    gaps.into_iter().max_by_key(|gap| gap.until_ms)
}

pub(crate) fn write(gaps: &[Gap], out: &mut Vec<u8>) {
    out.put(gaps.len() as u64);
    for gap in gaps {
        for number in [gap.since_ms, gap.until_ms, gap.cause as u64, gap.messages] {
            out.put(number);
        }
    }
}

pub(crate) fn read(from: &mut Reader<'_>) -> Option<Vec<Gap>> {
    let mut gaps = Vec::new();
    for _ in 0..from.count()? {
        let since_ms = from.number()?;
        let until_ms = from.number()?;
        let cause = *Cause::COUNTED.get(from.count()?)?;
        add(&mut gaps, Gap { since_ms, until_ms, cause, messages: from.number()? });
    }
    Some(gaps)
}
