//! The record of a poll: all values of a device with one time, for rules and sinks.

use outpost_model::{Quality, Reading};
use serde_json::{Map, Value, json};

use super::outbox::Parcel;
use super::texts::Labels;
use super::{Device, Inner};

const NO_ANSWER: &str = "the device has not answered";
const SHARED_LABEL: &str = "several values have this label";

/// Polls in a row that each take more than twice their interval, and more than [`SLOW_POLL_MS`], before that is a problem.
const SLOW_POLLS: u32 = 3;
const SLOW_POLL_MS: u64 = 1_000;

/// Shows a port that cannot keep the intervals of its devices.
#[derive(Default)]
pub(super) struct PollPace {
    polled_ms: Option<u64>,
    slow_polls: u32,
    /// The time between the last two polls, and the wanted one.
    last: (u64, u64),
}

impl PollPace {
    pub fn slow(&self) -> Option<(u64, u64)> {
        (self.slow_polls >= SLOW_POLLS).then_some(self.last)
    }

    fn handle_poll(&mut self, interval_ms: u64, now_ms: u64) {
        let gap_ms = self.polled_ms.replace(now_ms).map_or(0, |before_ms| now_ms - before_ms);
        let is_slow = gap_ms > interval_ms.saturating_mul(2).max(SLOW_POLL_MS);
        self.slow_polls = if is_slow { self.slow_polls.saturating_add(1) } else { 0 };
        self.last = (gap_ms, interval_ms);
    }
}

impl Device {
    /// Ends a poll, in which the resources in `missed` had no answer.
    pub fn handle_poll(&self, missed: &[String]) {
        let inner = &mut *self.inner.lock();
        match inner.topics.poll_interval_ms().filter(|_| missed.is_empty()) {
            Some(interval_ms) => inner.pace.handle_poll(interval_ms, self.context.now_ms()),
            None => inner.pace.polled_ms = None,
        }
        if inner.health.is_online() {
            self.record_poll(inner, missed);
        }
    }

    pub(super) fn record_poll(&self, inner: &mut Inner, missed: &[String]) {
        if !self.context.bus.reads_polls() {
            return;
        }
        let now_ms = self.context.now_ms();
        let date = self.context.bus.date();
        let online_ms =
            inner.topics.online_since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms));
        if let Some(mut record) =
            record(&self.config.name, (date.unix_ms(), online_ms), inner.topics.states(), missed)
        {
            if self.config.interval_ms.unwrap_or(self.spec.interval_ms) == 0 {
                record["on_change"] = true.into();
            }
            if inner.is_retired {
                record["stopped"] = true.into();
            }
            if date.is_uncertain() {
                record["time_uncertain"] = true.into();
            }
            self.send_in_order(inner, Parcel::Poll(record.to_string().into()));
        }
    }
}

/// `None`: the device has nothing but events.
fn record<'a>(
    device: &str,
    (time_ms, online_ms): (u64, u64),
    readings: impl Iterator<Item = (&'a str, &'a Reading, Option<&'a Labels>)>,
    missed: &[String],
) -> Option<Value> {
    let [mut values, mut units, mut qualities, mut causes, mut labels] =
        [(); 5].map(|()| Map::new());
    for (name, reading, known) in readings {
        let (quality, mut cause) = match reading.quality {
            Quality::Good if missed.iter().any(|one| one == name) => {
                (Quality::Stale, Some(NO_ANSWER))
            }
            quality => (quality, reading.cause.as_deref()),
        };
        let value = reading.current().filter(|_| quality == Quality::Good);
        let (value, label) = typed(value.unwrap_or(&Value::Null), known);
        if let Some(label) = label {
            labels.insert(name.to_owned(), label.into());
            cause = cause.or(value.is_null().then_some(SHARED_LABEL));
        }
        values.insert(name.to_owned(), value);
        qualities.insert(name.to_owned(), quality.name().into());
        units.extend(reading.unit.as_deref().map(|unit| (name.to_owned(), unit.into())));
        causes.extend(cause.map(|cause| (name.to_owned(), cause.into())));
    }
    (!values.is_empty()).then(|| {
        json!({
            "event": "device.poll", "device": device, "timestamp": time_ms, "online_ms": online_ms,
            "values": values, "units": units, "quality": qualities, "causes": causes, "labels": labels,
        })
    })
}

/// The number or bit behind the value of a register with labels, and its label.
pub(super) fn typed<'a>(value: &'a Value, labels: Option<&Labels>) -> (Value, Option<&'a str>) {
    match labels.zip(value.as_str()) {
        Some((labels, label)) if labels.contains_key(label) => (labels[label].clone(), Some(label)),
        // A register with labels gives each value as a text, also a number or a bit that has no label.
        Some((_, unlabelled)) => (unlabelled.parse().unwrap_or_default(), None),
        None => (value.clone(), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn three_slow_polls_in_a_row_are_a_problem_and_one_freeze_is_none() {
        let mut pace = PollPace::default();
        let slow = [0, 60, 61, 66, 71, 76, 77].map(|second| {
            pace.handle_poll(1_000, second * 1_000);
            pace.slow()
        });
        assert_eq!(slow, [None, None, None, None, None, Some((5_000, 1_000)), None]);
    }

    #[test]
    fn a_register_with_labels_is_always_a_number_and_a_text_stays_one() {
        let [level, off, fault] = ["100", "off", "fault"]
            .map(|text| Reading { value: text.into(), ..Reading::default() });
        let labels = Labels::from([("off".into(), 0.into()), ("fault".into(), Value::Null)]);
        let readings = [
            ("level", &level, Some(&labels)),
            ("mode", &off, Some(&labels)),
            ("code", &fault, Some(&labels)),
            ("serial", &level, None),
        ];
        let record = record("m", (9, 5), readings.into_iter(), &[]).unwrap();
        assert_eq!(
            record["values"],
            json!({ "level": 100, "mode": 0, "code": null, "serial": "100" })
        );
        assert_eq!(record["labels"], json!({ "mode": "off", "code": "fault" }));
        assert_eq!(record["causes"], json!({ "code": SHARED_LABEL }));
    }
}
