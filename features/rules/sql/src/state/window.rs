//! The kinds of windows: their arguments, their panes and their ends.
//!
//! The [steps](super::step) of the date within a process move the state. The date may also step back between two processes. After a
//! short step, messages count in the oldest window that is still open. After a long one, the windows that lie ahead are closed.
//!
//! A message from another node counts at its own time, however late it is.

use super::group::{Group, Pane};
use super::span::Span;
use crate::Value;
use crate::expr::Expr;
use crate::limits::{PANES_MAX, WINDOW_DAYS_MAX};

pub(super) const NAMES: [&str; 5] =
    ["tumblingwindow", "hoppingwindow", "slidingwindow", "sessionwindow", "countwindow"];

/// Later times count as this one, so that no sum of times overflows.
pub(super) const LATEST_MS: u64 = 1 << 53;

pub(super) const DAY_MS: u64 = 86_400_000;

const UNITS: [(&str, u64); 5] =
    [("ms", 1), ("ss", 1_000), ("mi", 60_000), ("hh", 3_600_000), ("dd", DAY_MS)];

/// A step back is short if it is within the window's length and this time.
const SHORT_STEP_MS: u64 = 60_000;

/// A sliding window takes a message of another node that is older than its newest one by this much.
const DISORDER_MS: u64 = 1_000;

/// The panes of a sliding window. Messages that are closer than one pane leave the window together.
const SLIDING_PANES: u64 = 100;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Window {
    /// Ends at each multiple of the hop since 1970. A tumbling window hops by its length.
    Hopping {
        length_ms: u64,
        hop_ms: u64,
    },
    /// Ends with each message.
    Sliding {
        length_ms: u64,
    },
    /// Ends after a pause, or at its greatest length.
    Session {
        length_ms: u64,
        timeout_ms: u64,
    },
    Count {
        length: u64,
        hop: u64,
    },
}

/// A window over the oldest panes of a group.
#[derive(Debug, Clone, Copy)]
pub(super) struct Extent {
    pub start_ms: u64,
    pub end_ms: u64,
    pub panes: usize,
}

impl Window {
    pub fn new(name: &str, args: &[Expr]) -> Result<Self, String> {
        let numbers = if name == "countwindow" { counts(args) } else { durations_ms(args)? };
        let window = match (name, numbers.as_deref()) {
            ("tumblingwindow", Some(&[length_ms])) => {
                Self::Hopping { length_ms, hop_ms: length_ms }
            }
            ("hoppingwindow", Some(&[length_ms, hop_ms])) if hop_ms <= length_ms => {
                Self::Hopping { length_ms, hop_ms }
            }
            ("slidingwindow", Some(&[length_ms])) => Self::Sliding { length_ms },
            ("sessionwindow", Some(&[length_ms, timeout_ms])) if timeout_ms <= length_ms => {
                Self::Session { length_ms, timeout_ms }
            }
            ("countwindow", Some(&[length])) => Self::Count { length, hop: length },
            ("countwindow", Some(&[length, hop])) if hop <= length => Self::Count { length, hop },
            _ => return Err(usage(name)),
        };
        match window {
            Self::Hopping { length_ms: length, hop_ms: hop } | Self::Count { length, hop }
                if length / gcd(length, hop) > PANES_MAX as u64 =>
            {
                Err(format!(
                    "the window has more than {PANES_MAX} panes (PANES_MAX); choose a longer hop that divides the length"
                ))
            }
            _ => Ok(window),
        }
    }

    pub fn is_timed(self) -> bool {
        matches!(self, Self::Hopping { .. } | Self::Session { .. })
    }

    /// Whether a group has gone past the time of a message from another node.
    pub fn has_passed(self, group: &Group, time_ms: u64) -> bool {
        match self {
            Self::Hopping { .. } => time_ms < group.closed_ms,
            Self::Sliding { .. } => group
                .panes
                .last()
                .is_some_and(|pane| time_ms.saturating_add(DISORDER_MS) < pane.last_ms),
            Self::Session { .. } | Self::Count { .. } => false,
        }
    }

    /// Whether a time is in an open window of a group, or before one.
    pub fn reaches(self, group: &Group, time_ms: u64) -> bool {
        match (self, group.panes.last()) {
            (Self::Hopping { length_ms, hop_ms }, Some(pane)) => {
                time_ms < (pane.first_ms + length_ms) / hop_ms * hop_ms
            }
            _ => false,
        }
    }

    /// The index of the pane for a message, and whether that pane exists.
    pub fn place(self, panes: &[Pane], time_ms: u64) -> (usize, bool) {
        let later = if self.is_timed() {
            panes.partition_point(|pane| pane.first_ms <= time_ms)
        } else {
            panes.len()
        };
        if later > 0 && self.continues(&panes[later - 1], time_ms) {
            return (later - 1, true);
        }
        let precedes = |pane: &Pane| match self {
            Self::Session { length_ms, timeout_ms } => {
                pane.first_ms < time_ms + timeout_ms && pane.last_ms < time_ms + length_ms
            }
            _ => self.continues(pane, time_ms),
        };
        (later, panes.get(later).is_some_and(precedes))
    }

    /// The time at which a message of this node counts.
    pub fn time_ms(self, group: &Group, wall_ms: u64, closed_ms: u64) -> u64 {
        let last_ms = group.panes.last().map_or(0, |pane| pane.last_ms);
        let time_ms = match self {
            Self::Hopping { .. } => {
                self.steady_ms(wall_ms, closed_ms).max(last_ms).max(group.closed_ms)
            }
            Self::Sliding { .. } => self.steady_ms(wall_ms, last_ms),
            Self::Session { .. } => wall_ms.max(last_ms),
            Self::Count { .. } => wall_ms,
        };
        time_ms.min(LATEST_MS)
    }

    /// The clock, held at a time that it has reached before a short step back.
    pub fn steady_ms(self, wall_ms: u64, reached_ms: u64) -> u64 {
        let is_short = reached_ms.saturating_sub(wall_ms) <= self.short_step_ms();
        if is_short { wall_ms.max(reached_ms) } else { wall_ms }
    }

    /// No window of the calendar that has begun at this time ends later.
    pub fn last_end_ms(self, time_ms: u64) -> u64 {
        match self {
            Self::Hopping { length_ms, .. } => time_ms.saturating_add(length_ms),
            _ => time_ms,
        }
    }

    /// Whether a deadline was set before a long step back.
    pub fn is_stranded(self, due_ms: u64, wall_ms: u64) -> bool {
        let (Self::Hopping { hop_ms: wait_ms, .. } | Self::Session { timeout_ms: wait_ms, .. }) =
            self
        else {
            return false;
        };
        due_ms.saturating_sub(wall_ms) > wait_ms + self.short_step_ms()
    }

    /// Whether a message belongs to a pane.
    pub fn continues(self, pane: &Pane, time_ms: u64) -> bool {
        match self {
            Self::Hopping { length_ms, hop_ms } => {
                let pane_ms = gcd(length_ms, hop_ms);
                time_ms / pane_ms == pane.first_ms / pane_ms
            }
            Self::Sliding { length_ms } => {
                (pane.last_ms..=pane.first_ms + length_ms / SLIDING_PANES).contains(&time_ms)
            }
            Self::Session { length_ms, timeout_ms } => {
                time_ms < session_end_ms(pane, length_ms, timeout_ms)
            }
            Self::Count { length, hop } => pane.messages < gcd(length, hop),
        }
    }

    pub fn due_ms(self, group: &Group) -> Option<u64> {
        self.timed(group).map(|extent| extent.end_ms)
    }

    /// The next window that time will close.
    pub fn timed(self, group: &Group) -> Option<Extent> {
        let oldest = group.panes.first();
        match self {
            Self::Hopping { length_ms, hop_ms } => {
                let end_after = |time_ms: u64| (time_ms.max(group.closed_ms) / hop_ms + 1) * hop_ms;
                let end_of_span = |span: &Span| {
                    let until_ms = span.to_ms.min(span.opens_until_ms);
                    Some(end_after(span.from_ms))
                        .filter(|end_ms| end_ms.saturating_sub(length_ms) < until_ms)
                };
                let ends = group.spans.iter().filter_map(end_of_span);
                let end_ms = ends.chain(oldest.map(|pane| end_after(pane.first_ms))).min()?;
                let panes = group.panes.iter().take_while(|pane| pane.first_ms < end_ms).count();
                Some(Extent { start_ms: end_ms.saturating_sub(length_ms), end_ms, panes })
            }
            Self::Session { length_ms, timeout_ms } => {
                let oldest = oldest?;
                let end_ms = session_end_ms(oldest, length_ms, timeout_ms);
                Some(Extent { start_ms: oldest.first_ms, end_ms, panes: 1 })
            }
            Self::Sliding { .. } | Self::Count { .. } => None,
        }
    }

    /// The window that the group's newest message completes. A sliding window first drops the panes outside it.
    pub fn completed(self, group: &mut Group) -> Option<Extent> {
        let end_ms = group.panes.last()?.last_ms;
        let start_ms = match self {
            Self::Sliding { length_ms } => {
                group
                    .panes
                    .retain(|pane| pane.last_ms <= end_ms && end_ms - pane.last_ms < length_ms);
                group.spans.retain(|span| span.from_ms <= end_ms);
                end_ms.saturating_sub(length_ms)
            }
            Self::Count { length, .. } if group.messages() >= length => end_ms,
            _ => return None,
        };
        let start_ms = start_ms.min(group.panes.first()?.first_ms);
        Some(Extent { start_ms, end_ms, panes: group.panes.len() })
    }

    /// Drops the panes that no window after this one needs.
    pub fn advance(self, group: &mut Group, extent: Extent) {
        match self {
            Self::Hopping { length_ms, hop_ms } => {
                group.closed_ms = extent.end_ms;
                group.panes.retain(|pane| pane.first_ms + length_ms >= extent.end_ms + hop_ms);
            }
            Self::Sliding { .. } => {}
            Self::Session { .. } => drop(group.panes.remove(0)),
            Self::Count { length, hop } => {
                group.panes.drain(..extent.panes.min((hop / gcd(length, hop)) as usize));
            }
        }
    }

    /// No further window of the group begins before this time.
    pub fn next_start_ms(self, group: &Group, now_ms: u64) -> u64 {
        let oldest_ms = group.panes.first().map_or(now_ms, |pane| pane.first_ms);
        match self {
            Self::Hopping { length_ms, hop_ms } => {
                (group.closed_ms + hop_ms).saturating_sub(length_ms)
            }
            Self::Sliding { length_ms } => oldest_ms.min(now_ms.saturating_sub(length_ms)),
            Self::Session { .. } | Self::Count { .. } => oldest_ms,
        }
    }

    /// A sentence on the open window of a group.
    pub fn progress(self, group: &Group, wall_ms: u64) -> String {
        let messages = group.messages();
        let rest = if let Self::Count { length, .. } = self {
            format!("closes with message {length}")
        } else {
            let wait_ms = self.due_ms(group).unwrap_or_default().saturating_sub(wall_ms);
            format!("closes in {} s", wait_ms as f64 / 1000.0)
        };
        format!("the message is number {messages} in a window that {rest}")
    }

    fn short_step_ms(self) -> u64 {
        match self {
            Self::Hopping { length_ms, .. }
            | Self::Sliding { length_ms }
            | Self::Session { length_ms, .. } => length_ms + SHORT_STEP_MS,
            Self::Count { .. } => 0,
        }
    }
}

fn session_end_ms(session: &Pane, length_ms: u64, timeout_ms: u64) -> u64 {
    (session.last_ms + timeout_ms).min(session.first_ms + length_ms)
}

fn counts(args: &[Expr]) -> Option<Vec<u64>> {
    let count = |arg: &Expr| match arg.constant()? {
        Value::Int(count @ 1..) => Some(u64::try_from(*count).unwrap_or(u64::MAX)),
        _ => None,
    };
    args.iter().map(count).collect()
}

fn durations_ms(args: &[Expr]) -> Result<Option<Vec<u64>>, String> {
    let unit = args.first().and_then(Expr::constant).and_then(Value::as_str).unwrap_or_default();
    let Some((_, unit_ms)) = UNITS.iter().find(|(name, _)| name.eq_ignore_ascii_case(unit)) else {
        return Err("the first argument of a window is its unit: ms, ss, mi, hh or dd".into());
    };
    let Some(counts) = counts(&args[1..]) else { return Ok(None) };
    if counts.iter().any(|count| count.saturating_mul(*unit_ms) > WINDOW_DAYS_MAX * DAY_MS) {
        return Err(format!("the window is longer than {WINDOW_DAYS_MAX} days (WINDOW_DAYS_MAX)"));
    }
    Ok(Some(counts.iter().map(|count| count * unit_ms).collect()))
}

fn usage(name: &str) -> String {
    let (arguments, order) = match name {
        "hoppingwindow" => ("unit, length, hop", ", and a hop of at most the length"),
        "sessionwindow" => ("unit, length, timeout", ", and a timeout of at most the length"),
        "countwindow" => ("length[, hop]", ", and a hop of at most the length"),
        _ => ("unit, length", ""),
    };
    format!("expected {}({arguments}) with whole numbers above 0{order}", name.to_uppercase())
}

fn gcd(a: u64, b: u64) -> u64 {
    if b == 0 { a } else { gcd(b, a % b) }
}
