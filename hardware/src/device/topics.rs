//! The topics of a device: values by exception, `availability`, and the heartbeat that repeats both.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use outpost_model::{Date, Quality, Reading};
use outpost_peripherals::sampling::{exceeds_deadband, next_period_ms};
use tracing::{error, warn};

use super::outbox::{BUSY, Parcel};
use super::texts::{Labels, labelled_resources};
use super::values::Traits;
use super::{Device, Inner, text_resources};
use crate::config::check_resources;
use crate::{
    DeviceConfig, DeviceState, DriverSpec, Event, Held, Readings, Report, Resource, Value,
};

const AVAILABILITY: &str = "availability";
pub(super) const OFFLINE: &str = "the device is offline";
const CAUSES_SHOWN: usize = 5;

pub(super) struct Topics {
    slots: Vec<Slot>,
    by_name: BTreeMap<String, usize>,
    /// The availability that exporters have.
    announced: Option<bool>,
    /// The availability that the bus has.
    published: Option<bool>,
    heartbeat_ms: Option<u64>,
    /// The time at which the device came online, by the monotonic clock.
    pub online_since_ms: Option<u64>,
}

pub(super) struct Slot {
    pub resource: Resource,
    pub traits: Traits,
    /// See [`text_resources`].
    is_text: bool,
    pub labels: Option<Labels>,
    pub reading: Reading,
    /// The time of the last good reading, by the monotonic clock.
    pub read_ms: u64,
    /// The value was too old at its heartbeat, as after a freeze. The next reading is published instead.
    owes_heartbeat: bool,
    /// The last published value, from which the dead-band counts.
    reported: Option<Value>,
    /// The value of `reading`, while the dead-band keeps it from being published.
    held_back: Option<Value>,
    /// The bus does not have `reported` yet.
    is_pending: bool,
    /// The next change confirms a command, so the dead-band does not apply to it.
    is_commanded: bool,
    /// The time of the reading `reported`, in milliseconds since 1970.
    reported_at: Date,
    /// No trusted clock had confirmed the time of `reading`.
    is_time_uncertain: bool,
}

impl Topics {
    pub fn new(resources: Vec<Resource>, config: &DeviceConfig, spec: &DriverSpec) -> Self {
        let by_name = resources.iter().map(|resource| resource.name.clone()).zip(0..).collect();
        let texts = text_resources(config, &resources);
        let mut labelled = labelled_resources(config);
        let traits = Traits::of_all(&resources, config, spec);
        let slot = |(mut resource, traits): (Resource, Traits)| {
            if let Some(deadband) = config.deadband.get(&resource.name) {
                resource.deadband = *deadband;
            }
            let unit = Some(resource.unit.clone()).filter(|unit| !unit.is_empty());
            Slot {
                is_text: texts.contains(&resource.name),
                labels: labelled.remove(&resource.name),
                resource,
                traits,
                read_ms: 0,
                owes_heartbeat: false,
                reading: Reading { unit, quality: Quality::Stale, ..Reading::default() },
                reported: None,
                held_back: None,
                is_pending: false,
                is_commanded: false,
                reported_at: Date::default(),
                is_time_uncertain: false,
            }
        };
        let slots = resources.into_iter().zip(traits).map(slot).collect();
        Self {
            slots,
            by_name,
            announced: None,
            published: None,
            heartbeat_ms: None,
            online_since_ms: None,
        }
    }

    pub fn slots(&self) -> impl Iterator<Item = &Slot> {
        self.slots.iter()
    }

    pub fn find(&self, resource: &str) -> Option<&Slot> {
        self.by_name.get(resource).map(|index| &self.slots[*index])
    }

    pub fn values(&self) -> Vec<(Resource, Option<Value>)> {
        self.slots.iter().map(|slot| (slot.resource.clone(), slot.reported.clone())).collect()
    }

    pub fn readings(&self) -> Vec<Reading> {
        self.slots.iter().map(|slot| slot.reading.clone()).collect()
    }

    /// The readings that hold until the next one, which those of events do not. Each has its name, and its labels if it has some.
    pub fn states(&self) -> impl Iterator<Item = (&str, &Reading, Option<&Labels>)> {
        let slots = self.slots.iter().filter(|slot| slot.is_retained());
        slots.map(|slot| (slot.resource.name.as_str(), &slot.reading, slot.labels.as_ref()))
    }

    pub fn total_names(&self) -> Vec<String> {
        self.resources().filter(|one| one.is_total).map(|one| one.name.clone()).collect()
    }

    pub fn withdrawn(&self) -> Option<String> {
        let causes: Vec<_> = self
            .slots
            .iter()
            .filter_map(|slot| {
                let cause = slot.failure().filter(|cause| is_fault(cause))?;
                Some(format!("{}: {cause}", slot.resource.name))
            })
            .take(CAUSES_SHOWN)
            .collect();
        (!causes.is_empty()).then(|| causes.join(" | "))
    }

    fn resources(&self) -> impl Iterator<Item = &Resource> {
        self.slots.iter().map(|slot| &slot.resource)
    }

    pub fn writable(&self, name: Option<&str>) -> Result<&Resource, String> {
        let writable = || self.resources().filter(|resource| resource.writable);
        let found = match name {
            Some(name) => self.find(name).map(|slot| &slot.resource),
            None => writable().next().filter(|_| writable().nth(1).is_none()),
        };
        if let Some(resource) = found.filter(|resource| resource.writable) {
            return Ok(resource);
        }
        let topics: Vec<_> = writable().map(|resource| format!("{}/set", resource.name)).collect();
        if topics.is_empty() {
            return Err("the device takes no commands".into());
        }
        Err(format!("the device takes commands on: {}", topics.join(", ")))
    }

    pub fn handle_command(&mut self, resource: &str) {
        if let Some(index) = self.by_name.get(resource) {
            self.slots[*index].is_commanded = true;
        }
    }

    /// Finds the slot of each reading.
    pub fn check(&self, readings: Readings) -> Result<Vec<(usize, Value)>, String> {
        let check = |(name, value): (String, Value)| match self.by_name.get(&name) {
            None => Err(format!("the driver has read {name:?}, which it does not declare")),
            Some(index) => Ok((*index, value)),
        };
        readings.0.into_iter().map(check).collect()
    }

    /// A restarted broker may have lost the last messages.
    pub fn publish_again(&mut self) {
        self.published = None;
        self.slots.iter_mut().for_each(|slot| slot.is_pending |= slot.current().is_some());
    }
}

/// An inverter marks its values as missing each night, which is no fault.
fn is_fault(cause: &str) -> bool {
    !outpost_modbus::is_marked_missing(cause)
}

impl Slot {
    /// The payload for `reported`. An empty one deletes the retained message.
    fn payload(&self, has_timestamp: bool) -> String {
        match &self.reported {
            Some(value) if has_timestamp => {
                let time_ms = self.reported_at.unix_ms();
                let mark =
                    if self.reported_at.is_uncertain() { r#","time_uncertain":true"# } else { "" };
                format!(r#"{{"value":{},"time_ms":{time_ms}{mark}}}"#, value.to_json())
            }
            value => value.as_ref().map_or_default(Value::to_string),
        }
    }

    pub fn is_retained(&self) -> bool {
        self.resource.report != Report::Event
    }

    /// The value that a heartbeat repeats. An event has none.
    pub fn current(&self) -> Option<&Value> {
        self.reading.current().filter(|_| self.is_retained())?;
        self.held_back.as_ref().or(self.reported.as_ref())
    }

    fn failure(&self) -> Option<&str> {
        self.reading.cause.as_deref().filter(|_| self.reading.quality == Quality::Failed)
    }

    fn is_news(&self, value: &Value) -> bool {
        let Resource { report, deadband, .. } = self.resource;
        let (Report::OnChange, Some(reported), Quality::Good) =
            (report, &self.reported, self.reading.quality)
        else {
            return true;
        };
        match reported.as_f64().zip(value.as_f64()) {
            Some((old, new)) if deadband > 0.0 && !self.is_commanded => {
                exceeds_deadband(old, new, deadband)
            }
            _ => reported != value,
        }
    }

    /// The state of a button is not repeated, because subscribers take each message for a press.
    fn has_heartbeat(&self) -> bool {
        self.resource.states.is_none() || self.resource.writable
    }
}

impl Device {
    /// Takes the resources that a driver has found on its device.
    pub fn set_resources(&self, resources: Vec<Resource>) -> Result<(), String> {
        check_resources(&resources)?;
        let topics = Topics::new(resources, &self.config, &self.spec);
        let inner = &mut *self.inner.lock();
        if !topics.resources().eq(inner.topics.resources()) {
            self.clear_except(&inner.topics, &topics.by_name);
            inner.topics = topics;
        }
        Ok(())
    }

    pub(super) fn publish_values(&self, inner: &mut Inner, values: Vec<(usize, Value)>) {
        let date = self.context.bus.date();
        let time_ms = Some(date.unix_ms());
        let now_ms = self.context.now_ms();
        for (index, value) in values {
            let slot = &mut inner.topics.slots[index];
            if let Some(number) = value.as_f64().filter(|number| !number.is_finite()) {
                let cause = format!("the value is {number}");
                if slot.failure() != Some(&cause) {
                    self.fail(inner, index, &cause);
                }
                continue;
            }
            let is_news = std::mem::take(&mut slot.owes_heartbeat) || slot.is_news(&value);
            let unit = slot.reading.unit.take();
            slot.reading = Reading {
                value: value.to_json(),
                unit,
                time_ms,
                quality: Quality::Good,
                cause: None,
            };
            slot.read_ms = now_ms;
            slot.is_time_uncertain = date.is_uncertain();
            slot.is_commanded &= !is_news;
            if let Some(total) = value.as_i64().filter(|_| slot.resource.is_total) {
                let name = slot.resource.name.clone();
                self.handle_total(inner, &name, total, is_news);
            }
            if is_news {
                self.report(inner, index, value);
            } else {
                inner.topics.slots[index].held_back = Some(value);
            }
        }
        self.announce(inner);
    }

    pub fn publish_again(&self) {
        self.inner.lock().topics.publish_again();
    }

    /// Deletes the value of one resource, so that no heartbeat repeats it.
    pub fn withdraw(&self, resource: &str, cause: &str) {
        let inner = &mut *self.inner.lock();
        if let Some(&index) = inner.topics.by_name.get(resource) {
            self.fail(inner, index, cause);
        }
    }

    fn fail(&self, inner: &mut Inner, index: usize, cause: &str) {
        let slot = &mut inner.topics.slots[index];
        let resource = slot.resource.name.clone();
        slot.is_pending = slot.is_retained() && !self.withdraw_retained(&resource);
        slot.reading.quality = Quality::Failed;
        slot.reading.cause = Some(cause.to_owned());
        if slot.reported.take().is_some() {
            self.context.emit(|| Event::Device(Arc::new(self.status_of(inner))));
        }
        if !is_fault(cause) {
            return;
        }
        self.publish("error", format!("{resource}: {cause}"), false);
        if inner.notices.admit("withdrawn", self.context.now_ms()) {
            warn!(device = self.config.name, resource, cause, "a resource has no value");
        }
    }

    /// Reports a driver that has stopped without reaching the safe state.
    pub fn report_unsafe(&self, cause: &str) {
        const UNSAFE: &str = "the outputs did not return to their safe state";
        self.context.counters.unsafe_stops.fetch_add(1, Relaxed);
        self.publish("error", format!("{UNSAFE}: {cause}"), false);
        if self.inner.lock().notices.admit("unsafe", self.context.now_ms()) {
            error!(device = self.config.name, cause, "{UNSAFE}");
        }
    }

    /// Publishes the state that a stopped driver has left behind.
    pub fn publish_last(&self, readings: Readings) {
        let inner = &mut *self.inner.lock();
        let values = inner.topics.check(readings).unwrap_or_default();
        self.publish_values(inner, values);
    }

    fn report(&self, inner: &mut Inner, index: usize, value: Value) {
        let slot = &mut inner.topics.slots[index];
        slot.reported = Some(value.clone());
        slot.held_back = None;
        slot.reported_at = Date::new(slot.reading.time_ms.unwrap_or(0), slot.is_time_uncertain);
        if inner.topics.announced == Some(true) {
            self.context.emit(|| Event::Reading {
                device: Arc::clone(&self.config),
                resource: slot.resource.name.clone(),
                value,
            });
        }
        if !slot.is_retained() {
            let topic = self.config.topic(&slot.resource.name);
            let payload = slot.payload(self.config.timestamps).into();
            let is_text = slot.is_text;
            return self.send_in_order(inner, Parcel::Event { topic, payload, is_text });
        }
        let is_sent = self.publish_retained(slot);
        let has_replaced = std::mem::replace(&mut slot.is_pending, !is_sent);
        self.count_lost(inner, has_replaced.into(), BUSY);
    }

    /// Passes a changed availability to the bus and to exporters.
    pub(super) fn announce(&self, inner: &mut Inner) {
        let is_online = inner.health.is_online();
        let word = if is_online { "online" } else { "offline" };
        if inner.topics.published != Some(is_online)
            && self.publish(AVAILABILITY, word.into(), true)
        {
            inner.topics.published = Some(is_online);
        }
        let was_online = inner.topics.announced.replace(is_online);
        if was_online != Some(is_online) {
            inner.topics.online_since_ms = is_online.then(|| self.context.now_ms());
            if !is_online {
                let readings = inner.topics.slots.iter_mut().map(|slot| &mut slot.reading);
                for reading in readings.filter(|reading| reading.quality == Quality::Good) {
                    reading.quality = Quality::Stale;
                    reading.cause = Some(OFFLINE.to_owned());
                }
                if was_online.is_some() {
                    self.record_poll(inner, &[]);
                }
            }
            self.context.emit(|| Event::Device(Arc::new(self.status_of(inner))));
        }
    }

    /// Sends the heartbeat when it is due, and the messages that the bus had no room for.
    pub fn flush(&self) {
        let inner = &mut *self.inner.lock();
        self.store_totals(inner, false);
        self.flush_outbox(inner);
        for slot in inner.topics.slots.iter_mut().filter(|slot| slot.is_pending) {
            slot.is_pending = !self.publish_retained(slot);
        }
        let now_ms = self.context.now_ms();
        let period_ms = self.config.heartbeat_s.saturating_mul(1_000);
        let due_ms = inner.topics.heartbeat_ms.get_or_insert(now_ms.saturating_add(period_ms));
        if period_ms > 0 && *due_ms <= now_ms {
            *due_ms = next_period_ms(*due_ms, period_ms, now_ms);
            self.heartbeat(inner);
        }
        self.announce(inner);
    }

    fn heartbeat(&self, inner: &mut Inner) {
        inner.topics.published = None;
        if inner.health.state() != DeviceState::Running {
            return;
        }
        for index in 0..inner.topics.slots.len() {
            let slot = &inner.topics.slots[index];
            let Some(value) = slot.current().cloned().filter(|_| slot.has_heartbeat()) else {
                continue;
            };
            if self.is_late(inner, slot) {
                inner.topics.slots[index].owes_heartbeat = true;
            } else {
                self.report(inner, index, value);
            }
        }
    }

    /// Announces the end of a retired device.
    pub fn finish(&self) {
        let inner = &mut *self.inner.lock();
        inner.health.stop();
        self.store_totals(inner, true);
        self.end_outcomes(inner, "the device is stopped");
        self.store_outputs(inner);
        self.announce(inner);
        self.close_outbox(inner);
    }

    /// Deletes the retained messages that the next device of this name will not replace.
    pub fn hand_over(&self, successor: Option<&Self>) {
        let inner = &mut *self.inner.lock();
        let mut kept = BTreeMap::new();
        match successor.filter(|next| next.config.topic_prefix == self.config.topic_prefix) {
            Some(next) => kept.clone_from(&next.inner.lock().topics.by_name),
            None => _ = self.publish(AVAILABILITY, String::new(), true),
        }
        self.clear_except(&inner.topics, &kept);
        if successor.is_none() {
            self.forget_outputs(inner);
            self.context.emit(|| Event::Removed(Arc::clone(&self.config)));
        }
    }

    fn clear_except(&self, topics: &Topics, kept: &BTreeMap<String, usize>) {
        for slot in &topics.slots {
            if slot.is_retained() && !kept.contains_key(&slot.resource.name) {
                self.withdraw_retained(&slot.resource.name);
            }
        }
    }

    fn publish_retained(&self, slot: &Slot) -> bool {
        let name = &slot.resource.name;
        let payload = slot.payload(self.config.timestamps);
        let held = Held {
            is_text: slot.is_text && slot.reported.is_some(),
            interval_ms: self.config.interval_ms.unwrap_or(self.spec.interval_ms),
            heartbeat_s: if slot.has_heartbeat() { self.config.heartbeat_s } else { 0 },
        };
        self.context.bus.publish_held(&self.config.topic(name), payload.into(), held).is_ok()
    }

    fn withdraw_retained(&self, resource: &str) -> bool {
        self.context.bus.publish_number(&self.config.topic(resource), Bytes::new(), true).is_ok()
    }

    fn publish(&self, level: &str, payload: String, retain: bool) -> bool {
        self.context.bus.publish(&self.config.topic(level), payload.into(), retain).is_ok()
    }
}
