//! Keeps the [`Mark`] of each value in step with the messages of a device, and makes readings of values and marks.

use std::collections::BTreeMap;

use outpost_model::{Quality, Reading};
use serde_json::{Map, Value};

use crate::entry::OFFLINE;
use crate::marks::{Expect, Mark, RESTORED, RETAINED, Sample, Trouble, key_below, value_key};
use crate::readings::{SINGLE, flaw_in};
use crate::sensors::Sensor;
use crate::{Health, Id, NEVER, Second, Source, State, Thing};

/// Bytes of the dotted path of a reading. A value with a longer path can be checked, and is not listed.
const PATH_BYTES: usize = 512;

/// Bytes of the cause of a failed reading.
const CAUSE_BYTES: usize = 120;

/// A value of a device, as pages list it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Named {
    /// The dotted path below `reported`.
    pub name: String,
    pub reading: Reading,
    /// The last good state of a flag.
    pub is_on: Option<bool>,
    /// Conditions read [`crate::UNAVAILABLE`] in place of the value.
    pub is_unavailable: bool,
}

/// The values of one message or poll.
pub(crate) struct Arrival<'a> {
    /// `None` for a copy of an earlier message.
    pub at: Option<Second>,
    /// 0 for a poll.
    pub topic: u16,
    pub is_retained: bool,
    pub samples: &'a [Sample],
    /// For the values without a sample.
    pub expect: Expect,
}

impl Health {
    /// Marks the values of a message. Each spoiled value becomes null in `news`.
    pub(crate) fn mark_values(&mut self, id: Id, news: &mut Map<String, Value>, it: &Arrival<'_>) {
        let samples: BTreeMap<u32, &Sample> =
            it.samples.iter().map(|sample| (value_key(&sample.path), sample)).collect();
        let copy = has_copy_of_single(news).then(|| key_below(0, SINGLE));
        let impossible = self.probe_values(id, news, &samples, it);
        let mut marks = self.take_marks(id);
        let known = marks.len();
        let mut has_learned = false;
        let needs_number: Vec<u32> =
            marks.iter().filter(|it| it.is_regular_number()).map(|it| it.key).collect();
        each_value_mut(news, 0, &needs_number, &mut |key, value| {
            let found = marks[..known].binary_search_by_key(&key, |mark| mark.key).ok();
            let mut mark = found.map_or_else(|| Mark::new(key), |at| marks[at]);
            let (quality, cause) = if let Some(sample) = samples.get(&key) {
                // Only an answer ends the failure of a wired value.
                let is_unread =
                    sample.expect == Expect::Standing && sample.reading.quality == Quality::Stale;
                if is_unread && mark.quality(self.now) == Quality::Failed {
                    return;
                }
                if sample.ends_key() {
                    mark = Mark::new(key);
                }
                mark.take_traits(sample);
                (sample.reading.quality, sample.reading.cause.as_deref())
            } else {
                let expect = if Some(key) == copy { Expect::Nothing } else { it.expect };
                mark.expect = expect;
                mark.trouble = None;
                let cause = flaw_in(value, mark.is_regular_number());
                let has_failed = cause.is_some() || value.is_null();
                (if has_failed { Quality::Failed } else { Quality::Good }, cause)
            };
            let (quality, cause) = match impossible.get(&key) {
                Some(cause) => (Quality::Failed, Some(&**cause)),
                None => (quality, cause),
            };
            // Zigbee2MQTT sends null for each value that a device has never reported.
            if found.is_none() && value.is_null() && cause.is_none() {
                return;
            }
            let read_ms = samples.get(&key).and_then(|sample| sample.reading.time_ms);
            let read_at = read_ms.map(|wall_ms| Second::of(self.monotonic(wall_ms).min(self.now)));
            match quality {
                Quality::Good => {
                    let steady_after_ms = self.settings.steady_after_ms;
                    has_learned |= mark.take_good(value, read_at.or(it.at), steady_after_ms);
                }
                Quality::Stale => mark.take_stale(),
                Quality::Failed => mark.take_failed(it.at),
            }
            if (quality != Quality::Good && read_at.is_none()) || impossible.contains_key(&key) {
                *value = Value::Null;
            }
            mark.at = read_at.unwrap_or(mark.at);
            mark.topic = it.topic;
            mark.set(RETAINED, it.is_retained);
            self.set_cause(id, key, cause);
            match found {
                Some(at) => marks[at] = mark,
                None => marks.push(mark),
            }
        });
        marks.sort_unstable_by_key(|mark| mark.key);
        marks.dedup_by_key(|mark| mark.key);
        self.keep_marks(id, marks);
        if has_learned {
            self.mark_dirty(id);
        }
    }

    /// The device was heard. For a message with values, call this after [`Health::mark_values`].
    pub(crate) fn count_absences(&mut self, id: Id, at: Second) {
        let Some(Sensor { marks, .. }) = self.sensors.get_mut(&id) else { return };
        // The flag explains the absence, as for an inverter at night, and has a check of its own.
        let is_cut_off =
            |it: &Mark| it.trouble == Some(Trouble::Connectivity) && it.shows_trouble();
        if !marks.iter().any(is_cut_off)
            && marks.iter_mut().fold(false, |is_any, mark| mark.take_absence(at) | is_any)
        {
            self.unchecked.insert(id);
        }
    }

    /// Forgets the watches of a device that no longer exist. The values that only they have read stop, and are not missing.
    pub fn end_watches(&mut self, id: Id, exists: &dyn Fn(u32) -> bool) {
        let (entry, Some(sensor)) = (self.entries.at_mut(id), self.sensors.get_mut(&id)) else {
            return;
        };
        let mut has_ended = sensor.watches.extract_if(.., |key| !exists(*key)).count() > 0;
        if entry.watch != 0 && !exists(entry.watch) {
            entry.watch = sensor.watches.pop().unwrap_or(0);
            has_ended = true;
        }
        if has_ended {
            sensor.marks.iter_mut().for_each(Mark::lose_track);
            self.mark_dirty(id);
        }
    }

    /// The marks for a row that has values and no marks.
    pub(crate) fn marks_of_stored(&self, id: Id) -> Vec<Mark> {
        let mut marks = Vec::new();
        each_value(&self.values_of(id).unwrap_or_default(), &mut |_, key, value| {
            marks.extend((!value.is_null()).then(|| Mark::of_stored(key, value)));
        });
        marks.sort_unstable_by_key(|mark| mark.key);
        marks
    }

    /// Removes those values from a retained message of unknown age of which the node may have a later one.
    pub(crate) fn keep_to_gaps(&self, id: Id, news: &mut Map<String, Value>, above: u32) {
        news.retain(|name, value| {
            let key = key_below(above, name);
            if let Value::Object(parts) = value {
                self.keep_to_gaps(id, parts, key);
                return !parts.is_empty();
            }
            self.mark_of(id, key).is_none_or(|mark| mark.is(RESTORED) && mark.is(RETAINED))
        });
    }

    /// Removes what would replace an object that has an expected value, such as the text `error`. That value is then absent.
    pub(crate) fn keep_parts(
        &self,
        id: Id,
        values: &Map<String, Value>,
        news: &mut Map<String, Value>,
        above: u32,
    ) {
        news.retain(|name, new| {
            let Some(Value::Object(parts)) = values.get(name) else { return true };
            let key = key_below(above, name);
            if let Value::Object(news) = new {
                self.keep_parts(id, parts, news, key);
                return true;
            }
            let mut marks = parts.keys().filter_map(|part| self.mark_of(id, key_below(key, part)));
            !marks.any(|mark| self.matters(id, mark))
        });
    }

    /// Drops the marks of the values that are gone.
    pub(crate) fn prune_marks(&mut self, id: Id, values: &Map<String, Value>) {
        let mut keys = Vec::new();
        each_value(values, &mut |_, key, _| keys.push(key));
        keys.sort_unstable();
        let mut marks = self.take_marks(id);
        marks.retain(|mark| keys.binary_search(&mark.key).is_ok());
        self.keep_marks(id, marks);
    }

    /// Visits the mark of each of these values, with its path and the value.
    pub(crate) fn each_mark(&mut self, id: Id, values: &Map<String, Value>, visit: VisitMark<'_>) {
        let Some(Sensor { marks, .. }) = self.sensors.get_mut(&id) else { return };
        each_value(values, &mut |path, key, value| {
            if let Ok(at) = marks.binary_search_by_key(&key, |mark| mark.key) {
                visit(&mut marks[at], path, value);
            }
        });
    }

    /// The values as conditions read them: without those that are missing or have failed.
    pub(crate) fn without_spoiled(
        &self,
        id: Id,
        mut values: Map<String, Value>,
    ) -> Map<String, Value> {
        if self.marks_of(id).iter().any(|mark| mark.stand_in().is_some()) {
            each_value_mut(&mut values, 0, &[], &mut |key, value| {
                if let Some(stand_in) = self.mark_of(id, key).and_then(Mark::stand_in) {
                    *value = stand_in;
                }
            });
        }
        values
    }

    /// Marks beyond their room are dropped together, and the times of the device's values are unknown.
    pub(crate) fn keep_marks(&mut self, id: Id, mut marks: Vec<Mark>) {
        self.take_marks(id);
        if !marks.is_empty() && self.marks_bytes + size_of_val(&*marks) > self.marks_bytes_max() {
            self.left_out += 1;
            marks.clear();
        }
        let is_gone = |key: u32| marks.binary_search_by_key(&key, |mark| mark.key).is_err();
        let gone = self.causes.extract_if((id, 0)..=(id, u32::MAX), |(_, key), _| is_gone(*key));
        self.marks_bytes -= gone.map(|(_, cause)| cause_bytes(&cause)).sum::<usize>();
        self.units.extract_if((id, 0)..=(id, u32::MAX), |(_, key), _| is_gone(*key)).count();
        if !marks.is_empty() {
            self.marks_bytes += size_of_val(&*marks);
            self.sensors.entry(id).or_default().marks = marks.into();
        }
        self.prune_probes(id);
    }

    pub(crate) fn marks_of(&self, id: Id) -> &[Mark] {
        self.sensors.get(&id).map_or(&[], |sensor| &sensor.marks)
    }

    pub(crate) fn mark_of(&self, id: Id, key: u32) -> Option<&Mark> {
        let marks = self.marks_of(id);
        marks.binary_search_by_key(&key, |mark| mark.key).ok().map(|at| &marks[at])
    }

    /// Why the last reading of a value has failed, or is stale. `None` also for a null.
    pub(crate) fn cause_of(&self, id: Id, key: u32) -> Option<&str> {
        self.causes.get(&(id, key)).map(|cause| &**cause)
    }

    /// The dotted paths, marks and values of the first so many marks that are wanted.
    pub(crate) fn named_marks(
        &self,
        id: Id,
        count_max: usize,
        is_wanted: &dyn Fn(&Mark) -> bool,
    ) -> Vec<(String, Mark, Value)> {
        let mut found = Vec::new();
        let has_any = self.marks_of(id).iter().any(is_wanted);
        let values = has_any.then(|| self.values_of(id)).flatten().unwrap_or_default();
        each_value(&values, &mut |path, key, value| {
            let mark = self.mark_of(id, key).filter(|it| found.len() < count_max && is_wanted(it));
            if let Some((mark, name)) = mark.and_then(|mark| Some((*mark, dotted(path)?))) {
                found.push((name, mark, value.clone()));
            }
        });
        found
    }

    fn take_marks(&mut self, id: Id) -> Vec<Mark> {
        let marks = self.sensors.get_mut(&id).map(|sensor| std::mem::take(&mut sensor.marks));
        let marks = marks.unwrap_or_default();
        self.marks_bytes -= size_of_val(&*marks);
        marks.into_vec()
    }

    /// Without room, a reading has no cause.
    fn set_cause(&mut self, id: Id, key: u32, cause: Option<&str>) {
        self.marks_bytes -= self.causes.remove(&(id, key)).map_or(0, |old| cause_bytes(&old));
        if let Some(cause) = cause.filter(|_| self.marks_bytes < self.marks_bytes_max()) {
            let cause = &cause[..cause.floor_char_boundary(CAUSE_BYTES)];
            self.marks_bytes += cause_bytes(cause);
            self.causes.insert((id, key), cause.into());
        }
    }

    /// A short value has less JSON than its mark has bytes.
    pub(crate) fn marks_bytes_max(&self) -> usize {
        self.settings.values_bytes_max.saturating_mul(2)
    }
}

impl Thing<'_> {
    /// The values of its messages or polls, at the node that hears the device.
    pub fn readings(self) -> Vec<Named> {
        let Self { health, id, .. } = self;
        let mut all = Vec::new();
        each_value(&health.values_of(id).unwrap_or_default(), &mut |path, key, value| {
            let mark = health.mark_of(id, key);
            let quality = mark.map_or(Quality::Good, |mark| mark.quality(health.now));
            let is_listed = match mark {
                // Null has ended a key of a Shelly, as that of a timer.
                Some(mark) if mark.expect == Expect::Nothing && quality == Quality::Failed => {
                    self.about().is_described || health.cause_of(id, key).is_some()
                }
                Some(_) => true,
                // A watch on the topics of a wired device copies its values under further names.
                None => !value.is_null() && !self.has_source(Source::Hardware),
            };
            let Some(name) = dotted(path).filter(|_| is_listed) else { return };
            let known = health.cause_of(id, key).filter(|_| quality != Quality::Good);
            let cause = known.or(match quality {
                Quality::Good => None,
                Quality::Failed => Some("the device sends no value"),
                Quality::Stale if mark.is_some_and(|mark| mark.is(RESTORED)) => {
                    Some("no value has come since the node began to listen")
                }
                Quality::Stale => Some("no new value has come in time"),
            });
            let at = mark.filter(|mark| mark.at != Second::NEVER).map_or(NEVER, |it| it.at.ms());
            let reading = Reading {
                value: value.clone(),
                unit: health.units.get(&(id, key)).map(ToString::to_string),
                time_ms: health.wall_if_ever(at),
                quality,
                cause: cause.map(str::to_owned),
            };
            let is_unavailable = mark.and_then(Mark::stand_in).is_some_and(|it| !it.is_null());
            all.push(Named { name, reading, is_on: mark.and_then(Mark::is_on), is_unavailable });
        });
        if let Some(cause) = self.why_out_of_date() {
            all.iter_mut().for_each(|one| one.outdate(cause));
        }
        all
    }

    /// Why no value of this device counts as current.
    pub fn why_out_of_date(self) -> Option<&'static str> {
        let entry = self.entry;
        if entry.known.state == State::Down || entry.is_absent() || entry.is(OFFLINE) {
            Some("the device is away")
        } else if entry.is_remote() {
            Some("the device has moved to another node")
        } else if entry.verdict.state == State::Unknown {
            Some("the state of the device is unknown")
        } else {
            None
        }
    }
}

impl Named {
    /// The values of a shadow, which have no time.
    pub fn all_in(values: &Map<String, Value>) -> Vec<Self> {
        let mut all = Vec::new();
        each_value(values, &mut |path, _, value| {
            all.extend(dotted(path).filter(|_| !value.is_null()).map(|name| Self {
                name,
                reading: Reading { value: value.clone(), ..Reading::default() },
                is_on: None,
                is_unavailable: false,
            }));
        });
        all
    }

    /// Makes a good reading stale.
    pub fn outdate(&mut self, cause: &str) {
        if self.reading.quality == Quality::Good {
            self.reading.quality = Quality::Stale;
            self.reading.cause = Some(cause.to_owned());
        }
    }
}

/// Where a topic names its single value, `value` is only a copy.
pub(crate) fn has_copy_of_single(news: &Map<String, Value>) -> bool {
    news.len() > 1 && news.values().all(|value| Some(value) == news.get(SINGLE))
}

fn cause_bytes(cause: &str) -> usize {
    size_of::<((Id, u32), Box<str>)>() + cause.len()
}

pub(crate) fn dotted(path: &[&str]) -> Option<String> {
    (path.iter().map(|name| name.len()).sum::<usize>() <= PATH_BYTES).then(|| path.join("."))
}

type VisitMark<'v> = &'v mut dyn FnMut(&mut Mark, &[&str], &Value);

/// Takes the path, the key and the value.
type Visit<'v> = &'v mut dyn FnMut(&[&str], u32, &Value);

/// Visits each value that is no object. The JSON parser bounds the depth.
pub(crate) fn each_value(values: &Map<String, Value>, visit: Visit<'_>) {
    fn below<'a>(
        all: &'a Map<String, Value>,
        path: &mut Vec<&'a str>,
        above: u32,
        visit: Visit<'_>,
    ) {
        for (name, value) in all {
            path.push(name);
            match value {
                Value::Object(parts) => below(parts, path, key_below(above, name), visit),
                _ => visit(path, key_below(above, name), value),
            }
            path.pop();
        }
    }
    below(values, &mut Vec::new(), 0, visit);
}

/// Also visits the objects with one of the sorted keys `whole`.
pub(crate) fn each_value_mut(
    all: &mut Map<String, Value>,
    above: u32,
    whole: &[u32],
    visit: &mut dyn FnMut(u32, &mut Value),
) {
    for (name, value) in all {
        let key = key_below(above, name);
        match value {
            Value::Object(parts) if whole.binary_search(&key).is_err() => {
                each_value_mut(parts, key, whole, visit);
            }
            _ => visit(key, value),
        }
    }
}
