//! Desired values that a device has not applied, and the time that it has had for them. A failed output of a wired device counts
//! as such a value at once.

use minicbor::{Decode, Encode};
use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

use crate::entry::WISHED;
use crate::{Cause, Health, Id, Ms, Protocol, Source};

/// Differing keys that are followed in one shadow, and in all shadows of a device. One of them is enough for an alarm.
const KEYS_OF_SHADOW: usize = 16;
const KEYS_OF_DEVICE: usize = 64;

/// Characters of a key or a value in a sentence.
const SHOWN_CHARS: usize = 48;

/// A device without a lasting connection is stuck after so many visits at the earliest.
const VISITS: Ms = 3;

/// A wait is stored at the end of each of so many parts of `stuck_after_s`, and a crash loses at most one part. Higher: more
/// writes for each desired value that a device is slow to apply.
const STORED_PARTS: Ms = 10;

/// A key of `desired` that differs from `reported`.
#[derive(Debug, Clone, PartialEq)]
pub struct Difference<'a> {
    /// The levels of the key, joined by dots.
    pub key: String,
    pub desired: &'a Value,
    pub reported: &'a Value,
}

#[derive(Debug)]
pub(crate) struct Wishes {
    keys: Vec<Wish>,
    /// The time up to which waiting is counted.
    counted: Ms,
    /// The sum of the whole parts of all waits, as the row has it.
    stored_parts: Ms,
}

#[derive(Debug)]
struct Wish {
    wait: Wait,
    text: Box<str>,
}

#[derive(Debug, Clone, Copy, Encode, Decode)]
pub(crate) struct Wait {
    /// Digests of the shadow's name, of the key, and of the two values when the wait began.
    #[n(0)]
    shadow: u32,
    #[n(1)]
    key: u32,
    #[n(2)]
    values: [u32; 2],
    /// The time in which the device was reachable.
    #[n(3)]
    waited_ms: Ms,
}

impl Wishes {
    fn waits(&self) -> impl Iterator<Item = Wait> {
        self.keys.iter().map(|wish| wish.wait)
    }
}

/// The first leaves of a delta, with the reported values beside them.
pub fn differences<'a>(delta: &'a Value, reported: &'a Value) -> Vec<Difference<'a>> {
    let mut found = Vec::new();
    let mut open = vec![(String::new(), delta, reported)];
    while let Some((key, desired, reported)) = open.pop().filter(|_| found.len() < KEYS_OF_SHADOW) {
        match desired.as_object() {
            Some(members) => open.extend(members.iter().rev().map(|(name, desired)| {
                let key = if key.is_empty() { name.clone() } else { format!("{key}.{name}") };
                (key, desired, &reported[name])
            })),
            None if key.is_empty() => {}
            None => found.push(Difference { key, desired, reported }),
        }
    }
    found
}

impl Health {
    /// The present delta of one shadow of a device. `shadow` is the name of a named shadow.
    pub fn handle_delta(&mut self, id: Id, shadow: Option<&str>, differences: &[Difference<'_>]) {
        if differences.is_empty() && !self.at(id).is(WISHED) {
            return;
        }
        self.count_waiting(id);
        // A row may lack the count, and a restart must not look like a recovery.
        let was_stuck = self.at(id).has_fault(Cause::Stuck) && !self.has_shadows;
        let waited_ms = if was_stuck { self.settings.stuck_after_ms } else { 0 };
        let now = self.now;
        let shadow = digest(shadow.unwrap_or_default());
        let wishes = self.wishes.entry(id).or_insert(Wishes {
            keys: Vec::new(),
            counted: now,
            stored_parts: 0,
        });
        let old = wishes.keys.extract_if(.., |wish| wish.wait.shadow == shadow);
        let mut old: Vec<Wait> = old.map(|wish| wish.wait).collect();
        if let Some(restored) = self.restored_waits.get_mut(&id) {
            old.extend(restored.extract_if(.., |wait| wait.shadow == shadow));
        }
        let room = KEYS_OF_DEVICE - wishes.keys.len();
        wishes.keys.extend(differences.iter().take(room).map(|difference| {
            let [desired, reported] =
                [difference.desired, difference.reported].map(Value::to_string);
            let key = digest(&difference.key);
            let values = [digest(&desired), digest(&reported)];
            // A device that follows a moving target changes both values.
            let is_same = |wait: &&Wait| {
                wait.key == key && (wait.values[0] == values[0] || wait.values[1] == values[1])
            };
            let (values, waited_ms) = old.iter().find(is_same).map_or((values, waited_ms), |old| {
                (old.values, old.waited_ms.clamp(waited_ms, Ms::MAX / 2))
            });
            let reported = if difference.reported.is_null() { "nothing" } else { cut(&reported) };
            let text = format!("{} {}; reports {reported}", cut(&difference.key), cut(&desired));
            Wish { wait: Wait { shadow, key, values, waited_ms }, text: text.into() }
        }));
        wishes.keys.shrink_to_fit();
        let is_wished = !wishes.keys.is_empty();
        self.at_mut(id).set(WISHED, is_wished);
        self.store_waits(id);
        if !is_wished {
            self.wishes.remove(&id);
            self.clear_stuck(id);
        }
        self.touch(id);
    }

    /// The device has no shadow any more.
    pub fn handle_no_shadow(&mut self, id: Id) {
        self.set_source(id, Source::Shadow, false);
    }

    /// A client has written `reported` at this node. That is a message if nothing else shows the device.
    pub fn handle_report(&mut self, id: Id, at_ms: u64) {
        let entry = self.at(id);
        let has_other_way = entry.sessions > 0 && entry.heard > crate::NEVER;
        let is_told = matches!(entry.protocol, Some(Protocol::Hardware | Protocol::Lwm2m));
        if entry.profile.has_credential || has_other_way || is_told {
            return;
        }
        if entry.protocol.is_none() {
            self.set_protocol(id, Protocol::Shadow);
        }
        self.handle_message(id, at_ms);
    }

    /// All shadows were read once since the start.
    pub fn handle_shadows_read(&mut self) {
        self.has_shadows = true;
        std::mem::take(&mut self.restored_waits).into_keys().for_each(|id| self.mark_dirty(id));
        for id in 0..self.slots() {
            // The driver of a wired device tells about its outputs.
            if !self.at(id).is(WISHED) && self.at(id).protocol != Some(Protocol::Hardware) {
                self.clear_stuck(id);
            }
        }
    }

    pub(crate) fn handle_outputs(&mut self, id: Id, failure: Option<String>) {
        if let Some(failure) = failure {
            self.failed_outputs.insert(id);
            return self.set_fault(id, Cause::Stuck, &failure);
        }
        self.failed_outputs.remove(&id);
        if self.at(id).is(WISHED) { self.touch(id) } else { self.clear_stuck(id) }
    }

    fn clear_stuck(&mut self, id: Id) {
        if !self.failed_outputs.contains(&id) {
            self.clear_fault(id, Cause::Stuck);
        }
    }

    /// Adds the time since the last call, if the device was connected. Call this before its connection changes.
    pub(crate) fn count_waiting(&mut self, id: Id) {
        let entry = self.entries.at(id);
        let Some(wishes) = entry.is(WISHED).then(|| self.wishes.get_mut(&id)).flatten() else {
            return;
        };
        let passed_ms = self.now - std::mem::replace(&mut wishes.counted, self.now);
        // The gateway holds the session of an LwM2M device also while the device sleeps.
        if entry.is_connected() && entry.protocol != Some(Protocol::Lwm2m) {
            wishes.keys.iter_mut().for_each(|wish| wish.wait.waited_ms += passed_ms);
        }
    }

    /// A device without a lasting connection was here, and could have fetched its delta.
    pub(crate) fn count_visit(&mut self, id: Id, at: Ms) {
        let entry = self.entries.at(id);
        let is_lasting = entry.sessions > 0 && entry.burst > 0;
        if is_lasting && entry.protocol != Some(Protocol::Lwm2m) {
            return;
        }
        let away_ms = at - entry.heard.max(entry.seen).max(self.started);
        let away_ms = away_ms.clamp(0, self.settings.stuck_after_ms / VISITS);
        for wish in self.wishes.get_mut(&id).into_iter().flat_map(|wishes| &mut wishes.keys) {
            // The first visit is the device's first chance.
            wish.wait.waited_ms += if wish.wait.waited_ms == 0 { 1 } else { away_ms };
        }
    }

    pub(crate) fn restart_wishes(&mut self, id: Id) {
        let wishes = self.wishes.get_mut(&id).into_iter();
        wishes.flat_map(|wishes| &mut wishes.keys).for_each(|wish| wish.wait.waited_ms = 0);
    }

    pub(crate) fn watch_wishes(&mut self, id: Id) {
        self.count_waiting(id);
        self.store_waits(id);
        let keys = self.wishes.get(&id).into_iter().flat_map(|wishes| wishes.keys.iter().rev());
        let Some(oldest) = keys.max_by_key(|wish| wish.wait.waited_ms) else { return };
        let left_ms = self.settings.stuck_after_ms - oldest.wait.waited_ms;
        let part_left_ms = self.part_ms() - oldest.wait.waited_ms % self.part_ms();
        let text = oldest.text.clone();
        if left_ms <= 0 {
            return self.set_fault(id, Cause::Stuck, &text);
        }
        self.clear_stuck(id);
        if self.at(id).is_connected() {
            self.wake_by(id, self.now + left_ms.min(part_left_ms));
        }
    }

    /// The node was frozen, so no device was reachable.
    pub(crate) fn pause_waits(&mut self, pause_ms: Ms) {
        for wishes in self.wishes.values_mut() {
            wishes.counted = (wishes.counted + pause_ms).min(self.now);
        }
    }

    /// Queues the rows of all long waits, with their exact counts.
    pub(crate) fn save_waits(&mut self) {
        for id in Vec::from_iter(self.wishes.keys().copied()) {
            self.count_waiting(id);
            if self.waits_to_store(id).is_some() {
                self.mark_dirty(id);
            }
        }
    }

    /// A device that applies its desired values soon has none.
    pub(crate) fn waits_to_store(&self, id: Id) -> Option<Vec<Wait>> {
        let running = self.wishes.get(&id).into_iter().flat_map(Wishes::waits);
        let restored = self.restored_waits.get(&id).into_iter().flatten().copied();
        let long = running.chain(restored).filter(|wait| wait.waited_ms >= self.part_ms());
        Some(long.collect::<Vec<_>>()).filter(|waits| !waits.is_empty())
    }

    /// The longest time that the device has had for a desired value.
    pub(crate) fn waited_ms(&self, id: Id) -> Option<Ms> {
        let wishes = self.wishes.get(&id)?;
        let running_ms = if self.at(id).is_connected() { self.now - wishes.counted } else { 0 };
        wishes.waits().map(|wait| wait.waited_ms + running_ms).max()
    }

    /// Queues the row if a wait has reached a further part, or a stored one has ended.
    fn store_waits(&mut self, id: Id) {
        let part_ms = self.part_ms();
        let Some(wishes) = self.wishes.get_mut(&id) else { return };
        let parts = wishes.waits().map(|wait| (wait.waited_ms / part_ms).min(STORED_PARTS)).sum();
        if std::mem::replace(&mut wishes.stored_parts, parts) != parts {
            self.mark_dirty(id);
        }
    }

    fn part_ms(&self) -> Ms {
        (self.settings.stuck_after_ms / STORED_PARTS).max(1)
    }
}

fn digest(text: &str) -> u32 {
    xxh3_64(text.as_bytes()) as u32
}

fn cut(text: &str) -> &str {
    text.char_indices().nth(SHOWN_CHARS).map_or(text, |(end, _)| &text[..end])
}
