//! The checks that a device has without a watch: one for its battery, one for each flag that shows trouble, and one
//! for each value that it lacks. Those of [`crate::probes`] join them. A check of a watch with the same name replaces such a check.

use outpost_json::Text;
use outpost_model::Quality;

use crate::marks::{Expect, Mark, Trouble, key_below};
use crate::{CheckResult, Health, Id, Outcome, Second, Thing, duration};

/// The value with the charge of a battery in percent, and the name of the check that reads it.
pub const BATTERY: &str = "battery";

/// The flag of a device that only says whether its battery is weak.
pub const BATTERY_LOW: &str = "battery_low";

/// The start of the name of the check for a lacking value.
pub(crate) const OF_VALUE: &str = "reported.";

/// The check fails below the first charge, and passes again from the second. A weak battery recovers a little when it gets warm.
const BATTERY_PERCENT: (f64, f64) = (15.0, 25.0);

pub(crate) const BATTERY_KEY: u32 = u32::MAX;

/// Lacking values of one device that have a check, and flags that show trouble. A further one gets its check when one of
/// these has recovered.
const VALUE_CHECKS: usize = 16;

/// Values that one note names.
const VALUES_NAMED: usize = 4;

impl Health {
    pub(crate) fn own_checks(&self, id: Id) -> Vec<CheckResult<'static>> {
        if self.at(id).is_remote() {
            return Vec::new();
        }
        let mut all = self.value_checks(id);
        all.extend(self.trouble_checks(id));
        all.extend(self.battery_check(id));
        all.extend(self.probe_checks(id, VALUE_CHECKS));
        all
    }

    fn value_checks(&self, id: Id) -> Vec<CheckResult<'static>> {
        let floor_ms = self.settings.silent_after_ms_min;
        let age_ms = |mark: &Mark| self.now - mark.at.ms();
        let is_lacking = |mark: &Mark| {
            let is_old = mark.expect == Expect::Standing || age_ms(mark) >= floor_ms;
            // An impossible value has a check of its own.
            let is_failed = mark.quality(self.now) == Quality::Failed;
            let is_impossible = is_failed && self.is_impossible(id, mark.key);
            mark.is_lacking() && is_old && self.matters(id, mark) && !is_impossible
        };
        // A check that has failed must pass, or else its alarm would end as that of a removed check.
        let mut marks = self.named_marks(id, VALUE_CHECKS, &|it| self.has_open_check(id, it.key));
        // The first word at this node may stand in for a number. The former judge knows, and its habit is on the way.
        marks.retain(|(_, mark, _)| {
            mark.has_number() || mark.has_period() || !self.has_reported_check(id, mark.key)
        });
        let is_new = |mark: &Mark| is_lacking(mark) && !self.has_open_check(id, mark.key);
        marks.extend(self.named_marks(id, VALUE_CHECKS - marks.len(), &is_new));
        let result = |(name, mark, _): (String, Mark, _)| {
            let cause = self.cause_of(id, mark.key).map(|cause| format!(" ({cause})"));
            let text = format!("no value{}", cause.unwrap_or_default());
            let (outcome, hold_ms) = match mark.expect {
                _ if !is_lacking(&mark) => (Outcome::Passes, 0),
                Expect::Standing => (Outcome::Fails(text), floor_ms as u64),
                // A sensor may need some time after its start.
                _ if mark.at == Second::NEVER => (Outcome::Fails(text), floor_ms as u64),
                _ => (Outcome::Fails(format!("{text} for {}", duration(age_ms(&mark) as u64))), 0),
            };
            CheckResult {
                key: mark.key,
                name: format!("{OF_VALUE}{name}").into(),
                outcome,
                hold_ms,
            }
        };
        marks.into_iter().map(result).collect()
    }

    /// Each flag has a check of its own, with the name of its class. A flag whose reading has failed keeps its last state.
    fn trouble_checks(&self, id: Id) -> Vec<CheckResult<'static>> {
        let key_of = |mark: &Mark| key_below(mark.key, "trouble");
        let named = self.named_marks(id, VALUE_CHECKS, &Mark::shows_trouble);
        let result = |mark: &Mark| {
            let class = mark.trouble?;
            let key = key_of(mark);
            let outcome = match named.iter().find(|(_, it, _)| it.key == mark.key) {
                Some((name, _, value)) => Outcome::Fails(format!("reported.{name} is {value}")),
                // The values of the device have found no room.
                None if mark.shows_trouble() => Outcome::Fails("a flag shows trouble".to_owned()),
                None => self.has_open_check(id, key).then_some(Outcome::Passes)?,
            };
            // Any connection may break for a moment.
            let hold_ms =
                u64::from(class == Trouble::Connectivity) * self.settings.lost_after_ms as u64;
            Some(CheckResult { key, name: class.word().into(), outcome, hold_ms })
        };
        self.marks_of(id).iter().filter_map(result).take(VALUE_CHECKS).collect()
    }

    fn battery_check(&self, id: Id) -> Option<CheckResult<'static>> {
        if !self.about(id).has_battery {
            return None;
        }
        let values = self.sensors.get(&id).and_then(|sensor| Text::new(&sensor.values).ok());
        let percent = values.and_then(|values| values.get(BATTERY)?.parse::<f64>().ok());
        let is_low = values.and_then(|values| values.get(BATTERY_LOW)?.parse::<bool>().ok());
        let is_failing = self.view(id).checks().any(|it| it.name == BATTERY && it.has_failed());
        let needed = if is_failing { BATTERY_PERCENT.1 } else { BATTERY_PERCENT.0 };
        let outcome = match (percent, is_low) {
            (Some(percent), _) if percent < needed => {
                Outcome::Fails(format!("reported.{BATTERY} is {percent}"))
            }
            (_, Some(true)) => Outcome::Fails(format!("reported.{BATTERY_LOW} is true")),
            (None, None) => Outcome::Unread(format!("reported.{BATTERY}")),
            _ => Outcome::Passes,
        };
        Some(CheckResult { key: BATTERY_KEY, name: BATTERY.into(), outcome, hold_ms: 0 })
    }

    pub(crate) fn is_checked(&self, id: Id, key: u32) -> bool {
        let watches = self.at(id).profile.checks.iter();
        watches.filter_map(|at| self.settings.checked_values.get(*at)).any(|it| it.contains(&key))
    }

    pub(crate) fn matters(&self, id: Id, mark: &Mark) -> bool {
        // A check such as `reported.error IS NULL` expects its value to end.
        let is_fleeting = |name: &String| key_below(0, name) == mark.key;
        mark.matters(self.is_checked(id, mark.key))
            && !self.settings.fleeting_keys.iter().any(is_fleeting)
    }
}

impl Thing<'_> {
    /// A sentence about the values that have failed or stay away, while that is no alarm.
    pub(crate) fn failed_values(self) -> Option<String> {
        let Self { health, id, .. } = self;
        let is_named = |mark: &Mark| {
            let is_checked = health.is_checked(id, mark.key);
            let counts = health.matters(id, mark)
                || mark.trouble.is_some()
                || is_checked
                || (mark.expect != Expect::Nothing && health.cause_of(id, mark.key).is_some());
            let is_alarm = self.entry.verdict.is_failure() && health.has_open_check(id, mark.key);
            let has_failed = mark.quality(health.now) == Quality::Failed && counts;
            (has_failed || mark.stays_away(is_checked)) && !is_alarm
        };
        let text = |(name, mark, _): (String, Mark, _)| match health.cause_of(id, mark.key) {
            Some(cause) => format!("{name} ({cause})"),
            None => name,
        };
        let all: Vec<String> =
            health.named_marks(id, VALUES_NAMED, &is_named).into_iter().map(text).collect();
        (!all.is_empty() && self.entry.is_own())
            .then(|| format!("Has sent no usable value for {}", all.join(", ")))
    }
}
