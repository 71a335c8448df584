//! Manual changes at a device: once the device has reported a desired value, that write is satisfied, and a later
//! change at the device does not return to the delta ([`Policy::LocalOverride`]).
//!
//! A mark records that one write of `desired` is satisfied. A new write, even of the same value, is a new request.
//! Marks are replicated with the shadow and merged as a set; a mark for an outdated write is dropped.

use std::collections::BTreeMap;

use outpost_model::Now;

use crate::document::{Shadow, same};
use crate::hub::Hub;
use crate::key::ShadowKey;
use crate::leaves::{LEAVES_MAX, Leaf, PATH_BYTES_MAX, check_path};
use crate::policy::{Policies, Policy};
use crate::stamp::Stamp;
use crate::wire::{Reader, WireError, Writer};

/// Approximate memory of a mark without its path.
pub const MARK_MEMORY: usize = 2 * size_of::<(Box<str>, Mark)>();

/// Satisfied writes of `desired`, and those currently left out of the delta.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Marks(BTreeMap<Box<str>, Mark>);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Mark {
    /// Stamp of the write; the default stamp when none was satisfied and the leaf is never in the delta.
    satisfied: Stamp,
    /// Currently left out of the delta.
    muted: bool,
}

impl Marks {
    pub fn is_muted(&self, path: &str) -> bool {
        self.0.get(path).is_some_and(|mark| mark.muted)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn satisfied(&self) -> impl Iterator<Item = (&str, Stamp)> {
        let real = self.0.iter().filter(|(_, mark)| mark.satisfied != Stamp::default());
        real.map(|(path, mark)| (&**path, mark.satisfied))
    }

    /// `true` when it is new.
    pub fn satisfy(&mut self, path: &str, stamp: Stamp) -> bool {
        let muted = self.is_muted(path);
        let old = self.0.insert(path.into(), Mark { satisfied: stamp, muted });
        old.is_none_or(|old| old.satisfied != stamp)
    }

    pub fn restamp(&mut self, change: impl Fn(&mut Stamp)) {
        self.0.values_mut().for_each(|mark| change(&mut mark.satisfied));
    }

    pub fn encode(&self, out: &mut Writer) {
        out.varint(self.0.len() as u64);
        for (path, mark) in &self.0 {
            out.bytes(path.as_bytes());
            out.stamp(&mark.satisfied);
            out.byte(u8::from(mark.muted));
        }
    }

    pub fn decode(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let count = from.count(LEAVES_MAX, MARK_MEMORY)?;
        let mut marks = BTreeMap::new();
        for _ in 0..count {
            let path = check_path(from.bytes(PATH_BYTES_MAX)?, 'd')?;
            from.charge(path.len())?;
            let (satisfied, muted) = (from.stamp()?, from.flag()?);
            marks.insert(path.into(), Mark { satisfied, muted });
        }
        Ok(Self(marks))
    }
}

impl Shadow {
    /// Merges a peer's marks for the writes in force here. `true` when any is new.
    pub fn join_marks(&mut self, theirs: &Marks) -> bool {
        let mut changed = false;
        for (path, stamp) in theirs.satisfied() {
            if self.desired.leaves().shows(path, stamp) {
                changed |= self.marks.satisfy(path, stamp);
            }
        }
        changed
    }

    /// Marks writes satisfied by now, and determines the leaves of the delta. `true` when a write became satisfied.
    pub fn update_marks(&mut self, thing: &str, policies: &Policies, now: Now) -> bool {
        if policies.is_empty() {
            self.marks.0.values_mut().for_each(|mark| mark.muted = false);
            return false;
        }
        let (mut changed, mut marks) = (false, Marks::default());
        for leaf in self.desired.leaves().live() {
            let policy = policies.of(thing, &leaf.path);
            if policy == Policy::Controlled {
                continue;
            }
            let shown = self.shown(leaf);
            let is_shown = shown.is_some_and(|shown| same(&shown.json(), &leaf.json()));
            let known = self.marks.0.get(&leaf.path).map(|mark| mark.satisfied);
            let was = known == Some(leaf.stamp);
            let satisfied = if was || is_shown { leaf.stamp } else { Stamp::default() };
            let muted = match policy {
                Policy::Controlled => false,
                Policy::ReportedOnly => true,
                Policy::LocalOverride { expiry_ms } => {
                    let since_ms = shown.map_or(self.touched, |shown| shown.stamp).hlc.ms();
                    let over = expiry_ms.is_some_and(|ms| now.wall_ms >= since_ms + ms);
                    (was || is_shown) && !over
                }
            };
            let is_override = matches!(policy, Policy::LocalOverride { .. });
            changed |= is_override && is_shown && !was;
            let satisfied = if is_override { satisfied } else { Stamp::default() };
            if muted || satisfied != Stamp::default() {
                marks.0.insert(leaf.path.clone(), Mark { satisfied, muted });
            }
        }
        self.marks = marks;
        changed
    }

    /// The first expiry of a manual change, in milliseconds since 1970.
    pub fn override_ends_ms(&self, thing: &str, policies: &Policies) -> Option<u64> {
        let muted = self.desired.leaves().live().filter(|leaf| self.marks.is_muted(&leaf.path));
        let ends = muted.filter_map(|leaf| match policies.of(thing, &leaf.path) {
            Policy::LocalOverride { expiry_ms: Some(ms) } => {
                let shown = self.shown(leaf)?;
                let differs = !same(&shown.json(), &leaf.json());
                differs.then(|| shown.stamp.hlc.ms() + ms)
            }
            _ => None,
        });
        ends.min()
    }

    /// The reported value for a leaf of `desired`.
    fn shown(&self, leaf: &Leaf) -> Option<&Leaf> {
        self.reported.get(&format!("r{}", &leaf.path[1..]))
    }
}

impl Hub {
    /// Updates the marks of a changed shadow, before it is shown. `true` when a write became satisfied, which peers
    /// must know.
    pub(crate) fn update_marks(&mut self, key: &ShadowKey, shadow: &mut Shadow, now: Now) -> bool {
        let policies = &self.config.rules.policies;
        let changed = shadow.update_marks(&key.thing, policies, self.disciplined(now));
        match shadow.override_ends_ms(&key.thing, policies) {
            Some(ends_ms) => {
                self.overrides_due_ms = self.overrides_due_ms.min(ends_ms);
                self.overrides.insert(key.clone(), ends_ms)
            }
            None => self.overrides.remove(key),
        };
        changed
    }

    /// Returns expired manual changes to the delta, and publishes it.
    pub(crate) fn end_overrides(&mut self, now: Now) {
        let time_ms = self.time_ms(now);
        if time_ms < self.overrides_due_ms {
            return;
        }
        let due = self.overrides.iter().filter(|(_, ends_ms)| **ends_ms <= time_ms);
        let due: Vec<ShadowKey> =
            due.map(|(key, _)| key.clone()).take(self.config.limits.sweep_shadows).collect();
        for key in due {
            let Some(mut shadow) = self.shadows.copy(&key) else {
                self.overrides.remove(&key);
                continue;
            };
            self.update_marks(&key, &mut shadow, now);
            if let Some(delta) = shadow.delta_message(now.wall_s(), None) {
                self.publish_delta_again(&key, delta);
            }
            self.install_in_place(key, shadow);
        }
        self.overrides_due_ms = self.overrides.values().copied().min().unwrap_or(u64::MAX);
    }
}
