//! The values of a device as rules and holds need them: live, at the resolution of the device, and safe.

use std::collections::BTreeMap;
use std::time::Duration;

use outpost_modbus::Register;
use outpost_model::{Quality, Reading};

use super::polls::typed;
use super::topics::{OFFLINE, Slot, Topics};
use super::{Device, Inner};
use crate::modbus::Profile;
use crate::{
    DeviceConfig, DriverSpec, Open, PortKind, Readings, Report, Resource, Value, ValueType,
};

/// Intervals, or time-outs, without a reading after which a value is stale.
const STALE_INTERVALS: u64 = 3;

/// The word of `safe` for an output that keeps its value.
const KEEP: &str = "keep";

const LATE: &str = "no reading has come for three intervals";

/// The facts about a resource that follow from the configuration.
pub(super) struct Traits {
    /// Only of a writable register.
    register: Option<Box<Register>>,
    /// 0: the resource is not polled.
    pub interval_ms: u64,
    /// The value of a pin at each start of its driver.
    initial: Option<Value>,
    /// The payload from the key `safe`.
    safe: Option<String>,
}

impl Traits {
    /// One for each of the resources.
    pub fn of_all(resources: &[Resource], config: &DeviceConfig, spec: &DriverSpec) -> Vec<Self> {
        let profile = Profile::of(config).unwrap_or_default();
        let registers: BTreeMap<_, _> =
            profile.resources.iter().map(|one| (&one.register.name, &one.register)).collect();
        let traits = |resource: &Resource| {
            let register = registers.get(&resource.name).copied();
            let own_ms =
                register.map(|it| if it.readable { it.interval.as_millis() as u64 } else { 0 });
            let text =
                |json: &serde_json::Value| json.as_str().map_or(json.to_string(), Into::into);
            Self {
                register: register.filter(|it| it.writable).cloned().map(Box::new),
                interval_ms: own_ms.or(config.interval_ms).unwrap_or(spec.interval_ms),
                initial: initial(resource, config, spec),
                safe: config.safe.get(&resource.name).map(text),
            }
        };
        resources.iter().map(traits).collect()
    }
}

/// Checks each entry of the key `safe`.
pub(crate) fn check_safe(
    resources: &[Resource],
    config: &DeviceConfig,
    spec: &DriverSpec,
) -> Result<(), String> {
    if config.safe.is_empty() {
        return Ok(());
    }
    let topics = Topics::new(resources.to_vec(), config, spec);
    let check =
        |name: &String| topics.configured_safe(name).map_err(|why| format!("safe.{name}: {why}"));
    config.safe.keys().try_for_each(|name| check(name).map(drop))
}

fn initial(resource: &Resource, config: &DeviceConfig, spec: &DriverSpec) -> Option<Value> {
    match (spec.port, resource.states, resource.value_type) {
        _ if !resource.writable => None,
        (PortKind::Gpio, Some(states), _) => Some(states[usize::from(config.initial)].into()),
        // The pins of a port expander.
        (PortKind::I2c, _, ValueType::Bool) => Some(config.initial.into()),
        _ => None,
    }
}

impl Topics {
    /// The value of a command for a writable resource.
    pub fn parse(&self, resource: &str, payload: &[u8]) -> Result<Value, String> {
        let resource = self.writable(Some(resource))?;
        resource.parse(payload).map_err(|form| format!("{} takes {form}", resource.name))
    }

    /// The reading that shows the value of a command. The error says why the command gives no lasting value.
    pub fn level(&self, resource: &str, value: &Value) -> Result<Value, String> {
        let slot = self.slot(resource)?;
        if let Some(states) = slot.resource.states
            && !value.as_str().is_some_and(|word| states.contains(&word))
        {
            return Err(format!("{resource} is {} or {}", states[0], states[1]));
        }
        let Some(register) = &slot.traits.register else { return Ok(value.clone()) };
        let reading = register.reading_of(&value.to_string())?;
        Ok(reading.map_or_else(|| value.clone(), crate::modbus::value))
    }

    /// The newest value, while its reading is good.
    pub fn current(&self, resource: &str) -> Option<&Value> {
        self.find(resource)?.current()
    }

    pub fn initial(&self, resource: &str) -> Option<&Value> {
        self.find(resource)?.traits.initial.as_ref()
    }

    /// Whether only the node switches the resource, and resets it at each start.
    pub fn is_pin(&self, resource: &str) -> bool {
        self.initial(resource).is_some()
    }

    /// The safe value of a resource that a rule can hold. `None`: the resource keeps its value.
    pub fn safe_value(&self, resource: &str) -> Result<Option<Value>, String> {
        let slot = self.slot(resource)?;
        let is_read_back = slot.traits.register.as_ref().is_none_or(|register| register.readable);
        if !slot.resource.writable {
            return Err(format!("{resource} is not writable"));
        }
        if !is_read_back || slot.resource.report == Report::Event || slot.resource.is_total {
            return Err(format!("{resource} does not keep a written value that can be read back"));
        }
        if slot.traits.safe.is_none() && slot.traits.initial.is_none() {
            return Err(format!(
                "{resource} has no safe value; give its device `safe = {{ {resource} = 0 }}`, or \"{KEEP}\" for the value"
            ));
        }
        self.configured_safe(resource)
    }

    /// Whether a command is the safe value. Without the key `safe`, that is `initial` at a pin, and otherwise off or 0.
    pub fn is_safe(&self, resource: &str, value: &Value) -> bool {
        let Ok(slot) = self.slot(resource) else { return false };
        let usual = || ["0", "off"].iter().find_map(|it| self.parse(resource, it.as_bytes()).ok());
        let safe = if slot.traits.safe.is_some() || slot.traits.initial.is_some() {
            self.configured_safe(resource).ok().flatten()
        } else if value.as_str().is_some_and(|word| word.eq_ignore_ascii_case("off")) {
            return true;
        } else {
            usual().and_then(|usual| self.level(resource, &usual).ok())
        };
        safe.is_some() && safe == self.level(resource, value).ok()
    }

    /// The shortest interval of the polled resources.
    pub fn poll_interval_ms(&self) -> Option<u64> {
        self.slots().map(|slot| slot.traits.interval_ms).filter(|ms| *ms > 0).min()
    }

    fn configured_safe(&self, resource: &str) -> Result<Option<Value>, String> {
        self.writable(Some(resource))?;
        let traits = &self.slot(resource)?.traits;
        match traits.safe.as_deref() {
            None => Ok(traits.initial.clone()),
            Some(KEEP) => Ok(None),
            Some(safe) => self.level(resource, &self.parse(resource, safe.as_bytes())?).map(Some),
        }
    }

    fn slot(&self, resource: &str) -> Result<&Slot, String> {
        self.find(resource).ok_or_else(|| {
            let names: Vec<_> = self.slots().take(20).map(|slot| &*slot.resource.name).collect();
            format!("the device has no resource {resource:.64?}; it has: {}", names.join(", "))
        })
    }
}

impl Device {
    /// The newest reading, with the number behind a label as its value, and that label. A rule needs the device, so a pause ends soon.
    pub fn live(&self, resource: &str) -> Result<(Reading, Option<String>), String> {
        let inner = &mut *self.inner.lock();
        self.hurry(inner);
        let slot = inner.topics.slot(resource)?;
        if slot.resource.report == Report::Event {
            return Err(format!("{resource} gives events, which have no present value"));
        }
        let reading = self.reading_now(inner, slot);
        let (number, label) = typed(&reading.value, slot.labels.as_ref());
        let label = label.map(str::to_owned);
        // Several numbers may share a label.
        let value = if number.is_null() { reading.value } else { number };
        Ok((Reading { value, ..reading }, label))
    }

    /// The newest value of each resource, or null unless its reading is good.
    pub fn live_values(&self) -> Vec<(String, serde_json::Value)> {
        let inner = self.inner.lock();
        let value = |slot: &Slot| {
            let value = self.reading_now(&inner, slot).current().cloned();
            (slot.resource.name.clone(), value.unwrap_or_default())
        };
        inner.topics.slots().filter(|slot| slot.is_retained()).map(value).collect()
    }

    /// `resource` is left out in a short command.
    pub fn is_safe(&self, resource: Option<&str>, payload: &[u8]) -> Option<bool> {
        let topics = &self.inner.lock().topics;
        let resource = &topics.writable(resource).ok()?.name;
        Some(topics.parse(resource, payload).is_ok_and(|value| topics.is_safe(resource, &value)))
    }

    /// The reason why a command would reach no resource.
    pub fn check_command(&self, resource: Option<&str>) -> Result<(), String> {
        self.inner.lock().topics.writable(resource).map(drop)
    }

    /// Removes the readings that would be late already at this age. Their next poll is due.
    pub fn drop_late(&self, readings: &mut Readings, age: Duration) {
        let topics = &self.inner.lock().topics;
        let is_late = |slot: &Slot| {
            self.late_after_ms(slot).is_some_and(|ms| age > Duration::from_millis(ms))
        };
        readings.0.retain(|(name, _)| !topics.find(name).is_some_and(is_late));
    }

    /// `None`: the resource is not polled.
    fn late_after_ms(&self, slot: &Slot) -> Option<u64> {
        let interval_ms = Some(slot.traits.interval_ms).filter(|ms| *ms > 0)?;
        Some(interval_ms.max(self.config.timeout_ms).saturating_mul(STALE_INTERVALS))
    }

    /// Whether a polled resource has had no reading for three intervals.
    pub(super) fn is_late(&self, inner: &Inner, slot: &Slot) -> bool {
        // A driver that is not a protocol reports a silent sensor by itself, so its last call counts.
        let is_protocol = matches!(self.spec.open, Open::Protocol(_));
        let read_ms = if is_protocol { slot.read_ms } else { inner.answered_ms };
        self.late_after_ms(slot)
            .is_some_and(|ms| self.context.now_ms() > read_ms.saturating_add(ms))
    }

    fn reading_now(&self, inner: &Inner, slot: &Slot) -> Reading {
        let is_late = self.is_late(inner, slot);
        let is_polled_unit =
            matches!(self.spec.open, Open::Protocol(_)) && slot.traits.interval_ms > 0;
        let reading = slot.reading.clone();
        if is_late && reading.quality == Quality::Good {
            return Reading { quality: Quality::Stale, cause: Some(LATE.to_owned()), ..reading };
        }
        // A few lost frames in a row take a unit offline for a moment.
        if is_polled_unit && !is_late && reading.cause.as_deref() == Some(OFFLINE) {
            return Reading { quality: Quality::Good, cause: None, ..reading };
        }
        reading
    }

    /// Ends the pause of a device that a rule reads or holds.
    pub(super) fn hurry(&self, inner: &mut Inner) {
        let due_ms = inner.health.due_ms();
        inner.health.try_soon(self.context.now_ms());
        if inner.health.due_ms() < due_ms {
            inner.wake();
        }
    }
}
