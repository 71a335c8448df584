//! The state of a node's clock: its line in `outpost status`, and its problem.

use outpost_api::node::{ClockStatus, Health};
use outpost_model::utc;

use crate::words::duration;
use crate::{Level, ListedProblem, problem};

/// A leaf gets so long for its first link before its uncertain date is listed.
const FIRST_LINK_S: u64 = 60;

/// A machine's clock that is this close to the node's date is not mentioned.
const CLOSE_MS: u64 = 20_000;

/// 2020-01-01. An earlier clock was never set.
const SET_MS: u64 = 1_577_836_800_000;

/// For example `2027-01-08 12:00:05Z, confirmed by the hub; the machine's clock is 3 h behind`.
pub fn describe_clock(clock: &ClockStatus) -> String {
    let basis = match clock.basis.as_str() {
        "synchronized" => "confirmed by the time server",
        "hub" => "confirmed by the hub",
        "own" => "by this machine's clock",
        "inferred" => "by a setting of the clock, or an earlier comparison in this boot",
        _ => "uncertain",
    };
    let date = utc(clock.wall_ms);
    let seconds = date.split('.').next().unwrap_or_default();
    format!("{seconds}Z, {basis}{}", machine(clock).map_or_default(|it| format!("; {it}")))
}

/// A clock that was never set is a warning. Any other uncertain date may well be right.
pub(crate) fn of_clock(health: &Health) -> Option<ListedProblem> {
    let clock = health.clock.as_ref().filter(|clock| clock.basis == "uncertain")?;
    let is_unset = clock.machine_wall_ms < SET_MS;
    if !is_unset && health.uptime_s < FIRST_LINK_S {
        return None;
    }
    let (level, state) = if is_unset {
        (Level::Warning, "this machine's clock was never set")
    } else {
        (Level::Notice, "no trusted clock has confirmed this machine's clock")
    };
    let cause = format!("{state}; timers follow an estimate, and times are marked as uncertain");
    let remedy = "let the machine reach a time server, or this leaf its hub; or set the clock";
    Some(problem(level, "node", "clock", cause, remedy))
}

fn machine(clock: &ClockStatus) -> Option<String> {
    let off_ms = clock.machine_wall_ms.abs_diff(clock.wall_ms);
    let side = if clock.machine_wall_ms < clock.wall_ms { "behind" } else { "ahead" };
    (off_ms > CLOSE_MS)
        .then(|| format!("the machine's clock is {} {side}", duration(off_ms / 1_000)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_000;

    fn clock(basis: &str, machine_wall_ms: u64) -> ClockStatus {
        ClockStatus { basis: basis.into(), wall_ms: NOW_MS, machine_wall_ms }
    }

    #[test]
    fn a_clock_that_was_never_set_is_a_warning_at_once_and_until_a_comparison() {
        let level = |basis, machine_wall_ms, uptime_s| {
            let clock = Some(clock(basis, machine_wall_ms));
            of_clock(&Health { clock, uptime_s, ..Health::default() }).map(|found| found.level)
        };
        assert_eq!(level("uncertain", 5_000, 1), Some(Level::Warning));
        assert_eq!(level("hub", 5_000, 900), None);
        assert_eq!(level("uncertain", NOW_MS, 1), None);
        assert_eq!(level("uncertain", NOW_MS, 900), Some(Level::Notice));
    }

    #[test]
    fn the_line_names_the_machines_clock_only_if_it_differs() {
        let line = |machine_wall_ms| describe_clock(&clock("hub", machine_wall_ms));
        assert_eq!(line(NOW_MS + 900), "2027-01-15 08:00:00Z, confirmed by the hub");
        let behind = line(NOW_MS - 3 * 3_600_000);
        assert!(behind.ends_with(&format!("the machine's clock is {} behind", duration(10_800))));
    }
}
