//! The record of a poll: all values of a device with one time, for rules and sinks.

use outpost_model::{Quality, Reading};
use serde_json::{Map, Value, json};

use super::outbox::Parcel;
use super::texts::Labels;
use super::{Device, Inner};

const NO_ANSWER: &str = "the device has not answered";
const SHARED_LABEL: &str = "several values have this label";

impl Device {
    /// Ends a poll, in which the resources in `missed` had no answer.
    pub fn handle_poll(&self, missed: &[String]) {
        let inner = &mut *self.inner.lock();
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
        let value = match known.zip(value.and_then(Value::as_str)) {
            Some((known, label)) if known.contains_key(label) => {
                labels.insert(name.to_owned(), label.into());
                cause = cause.or(known[label].is_null().then_some(SHARED_LABEL));
                Some(known[label].clone())
            }
            // A register with labels gives each value as a text, also a number or a bit that has no label.
            Some((_, unlabelled)) => unlabelled.parse().ok(),
            None => value.cloned(),
        };
        values.insert(name.to_owned(), value.unwrap_or_default());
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

#[cfg(test)]
mod tests {
    use super::*;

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
