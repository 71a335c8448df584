//! The health of devices: a state and a cause for each name, from facts and time.
//!
//! ```text
//!  messages, facts, shadows ─▶ Health ─ handle_timeout ─▶ faults ─▶ verdicts ─┬─ take_batch ─▶ rows and events, written together
//!  frames of other nodes ────▶                                                └─ poll_frame ─▶ nodes with an overview
//! ```
//! A driver sets the time, reports what has happened, calls [`Health::handle_timeout`], and takes the outputs. The node and
//! the simulator are such drivers.

mod about;
mod absences;
mod alarms;
mod bad_time;
mod by_topic;
mod channels;
mod check_pauses;
mod checks;
mod classes;
mod clocks;
mod columns;
mod dates;
mod day;
mod entries;
mod entry;
mod evidence;
mod facts;
mod failures;
mod guards;
mod habits;
mod handover;
mod judge;
mod leaf_alarms;
mod leaves;
mod limits;
mod margins;
mod marks;
mod member_alarms;
mod mirror;
mod moved_values;
mod node_timers;
mod open_alarms;
mod orphans;
mod own_checks;
mod pace;
mod pause_ends;
mod pauses;
mod payloads;
mod probes;
mod publishers;
mod quality;
mod radios;
pub mod readings;
mod relapses;
mod relay;
mod removal;
mod replays;
mod restored;
mod rows;
mod sensors;
mod sessions;
mod settings;
mod sites;
mod table;
mod tree;
mod values;
mod verdict;
mod view;
mod watch;
mod wishes;
mod words;

pub use about::{ANCESTORS_MAX, About, TITLE_BYTES_MAX};
pub use alarms::{Alarm, Batch};
pub use by_topic::SHARING_TOPICS_MAX;
pub use channels::DEVICE_TOPICS_MAX;
pub use checks::{CheckResult, Outcome};
pub use classes::Class;
pub use clocks::{DeviceClock, Order};
pub use columns::{COLUMN_VALUE_BYTES_MAX, COLUMNS_MAX, Column};
pub use entry::Source;
pub use facts::{Fact, Wire};
pub use failures::{ALARM_PROBLEMS_MAX, Failure};
pub use guards::{FailedGuard, Guard, GuardCheck, Place};
pub use leaves::{LEAF_DEVICES_MAX, LeafShare};
pub use limits::Limit;
pub use marks::{Expect, Sample, Trouble, UNAVAILABLE, value_key};
pub use mirror::FrameError;
pub use open_alarms::{Acknowledgement, DEVICE_ALARMS_MAX, OpenAlarm};
pub use own_checks::{BATTERY, BATTERY_LOW};
pub use probes::{Bound, IMPOSSIBLE, STUCK, ValueRule, names_check};
pub use quality::Named;
pub use rows::{CHANGES_KEPT_MAX, Change, STATE_ROWS, change_rows};
pub use sensors::{Published, Read, Values};
pub use sessions::{Ending, Opened};
pub use settings::{Pause, Profile, Settings};
pub use table::{Health, Id, THING_NAME_BYTES_MAX};
pub use values::DEVICE_VALUES_BYTES_MAX;
pub use verdict::{Cause, Kind, Protocol, Severity, State, Verdict};
pub use view::Thing;
pub use watch::{TopicPattern, glob_matches, watch_key};
pub use wishes::{Difference, differences};
pub use words::duration;

/// Milliseconds of the monotonic clock. Times from before the start of the node are negative.
type Ms = i64;

/// The time of something that has not happened.
const NEVER: Ms = Ms::MIN / 4;

/// A time in whole seconds, where that is exact enough.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Second(i32);

impl Default for Second {
    fn default() -> Self {
        Self::NEVER
    }
}

impl Second {
    const NEVER: Self = Self(i32::MIN);

    fn of(ms: Ms) -> Self {
        Self(ms.div_euclid(1_000).clamp(i32::MIN.into(), i32::MAX.into()) as i32)
    }

    fn ms(self) -> Ms {
        Ms::from(self.0) * 1_000
    }
}
