//! All rollouts and devices as one node sees them.
//!
//! The driver sets the time, makes one change, and stores the rows before it answers. A change of a rollout starts a
//! *sweep*, which visits all devices in small steps.

mod allowances;
mod commands;
mod conditions;
mod count;
mod events;
mod forgetting;
mod gateways;
mod lost_progress;
mod offers;
mod orders;
mod phases;
mod pilot;
mod requests;
mod review;
mod rows;
mod standing;
mod views;
mod written;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use hashbrown::HashMap;
use outpost_model::Now;

pub use commands::{Command, CommandError, ExecutionCancellation};
pub use events::JobEvent;
pub use forgetting::FORGOTTEN_ROWS;
pub use gateways::Gateway;
pub use orders::ORDER_ROWS;
pub use phases::{Candidate, NameCheck};
pub use rows::{BadRow, PREFIX, Row, device_rows};
pub use standing::Standing;

use crate::device::Device;
use crate::plan::DEVICE_NAME_BYTES;
use crate::rollout::Rollout;
use crate::{Class, DeviceError, Firmware, Plan, Summary, Targets, wave};

/// Devices in one step of a sweep. Lower: more steps; higher: polls wait longer while a rollout changes.
const SWEEP_DEVICES_MAX: u64 = 1_000;

/// The longest step of the rollouts' clock. A longer gap is downtime of the node, which must fail no device.
const CLOCK_STEP_MS_MAX: u64 = 10_000;

/// Answers from the memory of other parts of the node.
pub trait Facts: Send + Sync {
    fn is_member(&self, device: &str, groups: &BTreeSet<String>) -> bool;
    fn is_connected(&self, device: &str) -> bool;
    /// Whether a device may run the release, even if it does already. `true` while the release is unknown to this node.
    fn suits(&self, candidate: &Candidate<'_>) -> bool;
    /// Whether a device that reports this version runs the release `NAME@VERSION`.
    fn is_version_of(&self, reported: &str, release: &str) -> bool;
    /// The reason why this node may not offer the release now.
    fn withheld(&self, firmware: &Firmware) -> Option<String>;
    /// The wall time at which the last device of this name was removed.
    fn removed_ms(&self, _device: &str) -> Option<u64> {
        None
    }
    /// Whether the cluster has leaves. `false` at a leaf.
    fn has_sites(&self) -> bool {
        false
    }
    /// The leaf whose share has the device.
    fn site_of(&self, _device: &str) -> Option<String> {
        None
    }
    fn hub_of(&self, _site: &str) -> Option<String> {
        None
    }
    /// `false` if the device is at a leaf to which the release is not addressed.
    fn reaches(&self, _device: &str, _firmware: &Firmware) -> bool {
        true
    }
    /// Whether this leaf or this hub has a link to this node.
    fn is_linked(&self, _node: &str) -> bool {
        false
    }
    /// The id of this node's store, once it is known. A spare and a restored node have a new one.
    fn store(&self) -> Option<u64> {
        None
    }
    /// The id of the store from whose second copy this node has started.
    fn fetched_store(&self) -> Option<u64> {
        None
    }
    /// Whether a health check of the device fails, or lacks its values.
    fn is_unhealthy(&self, _device: &str) -> bool {
        false
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    pub devices: usize,
    /// Devices that download from this node at a time.
    pub downloads: usize,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters {
    pub downloads: usize,
    pub offers: u64,
    pub held_back: u64,
    pub reports: u64,
    pub details_dropped: u64,
    /// Ended rollouts that have made room for later ones.
    pub expired: u64,
    /// Orders that were written without the progress of their devices.
    pub large_orders: u64,
}

pub struct Coordinator {
    name: String,
    node: u64,
    facts: Arc<dyn Facts>,
    limits: Limits,
    /// The monotonic part begins at 1 and leaves out downtime.
    now: Now,
    last_mono_ms: u64,
    contact_ms: u64,
    connected: usize,
    /// By number. A later rollout has a greater one.
    rollouts: BTreeMap<u64, Rollout>,
    removed: BTreeSet<u64>,
    devices: Vec<Device>,
    by_name: HashMap<Arc<str>, usize>,
    /// Places of forgotten devices.
    vacant: Vec<usize>,
    reviews: BTreeSet<(u64, usize)>,
    sweep: Sweep,
    unstored: rows::Unstored,
    orders: written::Orders,
    /// The linked leaves of this hub, each with the id of its store.
    gateways: BTreeMap<String, u64>,
    /// Devices may have left their sites since the last orders.
    has_new_sites: bool,
    /// For each name that was forgotten at a site, the number that tells the present device from earlier ones.
    generations: HashMap<String, u64>,
    changed_devices: BTreeSet<usize>,
    changed_standings: BTreeSet<usize>,
    /// Forgotten devices whose standing is still to be withdrawn.
    forgotten: BTreeSet<Arc<str>>,
    unread_shadows: BTreeSet<usize>,
    decisions: Vec<Summary>,
    events: Vec<JobEvent>,
    counters: Counters,
}

#[derive(Default)]
struct Sweep {
    /// Runs downwards, so that devices added meanwhile do not lengthen a round.
    position: usize,
    visits: u64,
    until: u64,
    /// The number of devices at the last request for a round.
    round: usize,
}

impl Coordinator {
    /// `node` is unique in the cluster.
    pub fn new(node: &str, facts: Arc<dyn Facts>, limits: Limits, now: Now) -> Self {
        Self {
            name: node.to_owned(),
            node: wave::hash(node.as_bytes()),
            facts,
            limits,
            now: Now { mono_ms: 1, ..now },
            last_mono_ms: now.mono_ms,
            contact_ms: 0,
            connected: 0,
            rollouts: BTreeMap::new(),
            removed: BTreeSet::new(),
            devices: Vec::new(),
            by_name: HashMap::new(),
            vacant: Vec::new(),
            reviews: BTreeSet::new(),
            sweep: Sweep::default(),
            unstored: rows::Unstored::default(),
            orders: written::Orders::default(),
            gateways: BTreeMap::new(),
            has_new_sites: false,
            generations: HashMap::new(),
            changed_devices: BTreeSet::new(),
            changed_standings: BTreeSet::new(),
            forgotten: BTreeSet::new(),
            unread_shadows: BTreeSet::new(),
            decisions: Vec::new(),
            events: Vec::new(),
            counters: Counters::default(),
        }
    }

    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    pub fn set_time(&mut self, now: Now) {
        let step_ms = now.mono_ms.saturating_sub(self.last_mono_ms);
        self.last_mono_ms += step_ms;
        self.now.mono_ms +=
            if self.needs_ticks() { step_ms.min(CLOCK_STEP_MS_MAX) } else { step_ms };
        self.now.wall_ms = now.wall_ms;
    }

    /// Whether [`Coordinator::tick`] is due about once a second.
    pub fn needs_ticks(&self) -> bool {
        !self.reviews.is_empty()
            || self.sweep.visits < self.sweep.until
            || self.rollouts.values().rev().any(|rollout| rollout.control.end.is_none())
    }

    /// Decides about stops and waves, and makes the offers that were held back.
    pub fn tick(&mut self) {
        if self.connected > 0 {
            self.contact_ms = self.now.mono_ms;
        }
        let open = self.rollouts.iter().filter(|(_, rollout)| rollout.control.end.is_none());
        for number in open.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.decide(number);
            self.release_held_back(number);
        }
    }

    /// Makes one step through the sweep and the due timers. Returns whether more work may be left.
    pub fn work(&mut self) -> bool {
        for _ in 0..SWEEP_DEVICES_MAX {
            if self.sweep.visits < self.sweep.until {
                self.sweep.position =
                    self.sweep.position.checked_sub(1).unwrap_or(self.sweep.round - 1);
                self.revisit(self.sweep.position);
                self.sweep.visits += 1;
                if self.sweep.visits == self.sweep.until {
                    self.choose_pilots();
                }
            } else if !self.review_next() {
                return false;
            }
        }
        true
    }

    /// Counts all devices again, because groups or releases have changed.
    pub fn handle_new_facts(&mut self) {
        self.sweep.round = self.devices.len();
        self.sweep.until = self.sweep.visits + self.sweep.round as u64;
    }

    /// Adds a member of a targeted group, which may not have asked for updates yet.
    pub fn enrol(&mut self, device: &str) -> Result<(), DeviceError> {
        self.admit(device).map(drop)
    }

    /// Devices whose pending actions have changed.
    pub fn take_changed_devices(&mut self) -> Vec<String> {
        let changed = std::mem::take(&mut self.changed_devices);
        changed.into_iter().map(|index| self.devices[index].name.to_string()).collect()
    }

    /// The rollouts after each decision of this node: a new wave, a stop, an abort or the completion.
    pub fn take_decisions(&mut self) -> Vec<Summary> {
        std::mem::take(&mut self.decisions)
    }

    /// Whether rows, changed devices, shadows to read or a sweep wait for the driver.
    pub fn has_output(&self) -> bool {
        let is_idle = self.changed_devices.is_empty()
            && self.changed_standings.is_empty()
            && self.unread_shadows.is_empty()
            && self.unstored.is_empty();
        !is_idle || self.sweep.visits < self.sweep.until
    }

    fn decide(&mut self, number: u64) {
        let node = self.node;
        let now = self.now;
        let visits = self.sweep.visits;
        self.review_own_store(number);
        self.review_allowances(number);
        self.judge_silent_sites(number);
        let withheld = self.reason_to_wait(&self.rollouts[&number]);
        self.choose_pilot(number, None);
        if self.review_hold(number) {
            self.revisit_targets(number);
        }
        // The devices of a leaf show their signs of life to the leaf.
        if self.has_linked_site(number) {
            self.contact_ms = now.mono_ms;
        }
        let rollout = self.rollout(number);
        if visits < rollout.counted_at {
            return;
        }
        let is_new_wave = rollout.open_wave() != rollout.timed_wave;
        if is_new_wave {
            rollout.timed_wave = rollout.open_wave();
            rollout.opened_ms = now.mono_ms;
            rollout.progress_ms = now.mono_ms;
        }
        let has_changed = is_new_wave || rollout.withheld.is_some() != withheld.is_some();
        rollout.withheld = withheld;
        let has_timed_out = self.times_out(number);
        let rollout = self.rollout(number);
        if rollout.check_failures(node, now) || rollout.check_wave(node, has_timed_out, now) {
            self.announce(number);
        } else if has_changed {
            self.revisit_targets(number);
        }
    }

    /// Only a node with devices of its own in a wave gives up on that wave. A small site that is cut off would
    /// otherwise open all waves without any result.
    fn times_out(&mut self, number: u64) -> bool {
        let rollout = &self.rollouts[&number];
        if !rollout.has_stalled(self.contact_ms, self.now.mono_ms) {
            return false;
        }
        let open = rollout.open_wave();
        let mut members = self.devices.iter().filter(|device| {
            let phase = device.entry(number).and_then(|entry| entry.phase);
            device.is_registered
                && rollout.wave_of(device) == open
                && phase.is_some_and(|phase| phase.class() != Class::Skipped)
        });
        let is_own = members.clone().next().is_none()
            || members.any(|device| device.has_own_row || self.own_site(device).is_some());
        self.rollout(number).progress_ms = self.now.mono_ms;
        is_own
    }

    fn announce(&mut self, number: u64) {
        self.decisions.push(self.rollouts[&number].summary());
        self.store_control(number);
        self.note_end(number);
    }

    fn store_control(&mut self, number: u64) {
        self.rollout(number).control.updated_ms = self.now.wall_ms;
        self.unstored.add_rollout(number);
        self.revisit_targets(number);
    }

    fn add_rollout(&mut self, number: u64, mut rollout: Rollout) {
        if let Targets::Named { devices, .. } = &rollout.plan.targets {
            for name in devices {
                self.insert(name);
            }
        }
        rollout.withheld = self.reason_to_wait(&rollout);
        rollout.counted_at = u64::MAX;
        self.rollouts.insert(number, rollout);
        self.rollout(number).counted_at = self.revisit_targets(number);
    }

    /// Returns the number of visits at which all targets are up to date.
    fn revisit_targets(&mut self, number: u64) -> u64 {
        self.orders.review(number);
        match &Arc::clone(&self.rollouts[&number].plan).targets {
            Targets::Named { devices, groups } if groups.is_empty() => {
                for name in devices {
                    if let Some(index) = self.index(name) {
                        self.count(index);
                        self.schedule(index, self.now.mono_ms);
                    }
                }
                0
            }
            _ => {
                self.handle_new_facts();
                // Older rollouts may get their devices back. A part of these devices would open the wrong wave.
                if self.rollouts[&number].control.is_canceled() {
                    for (_, older) in self.rollouts.range_mut(..number) {
                        older.counted_at = self.sweep.until;
                    }
                }
                self.sweep.until
            }
        }
    }

    fn revisit(&mut self, index: usize) {
        self.count(index);
        self.advance(index, false);
    }

    fn withheld(&self, plan: &Plan) -> Option<String> {
        self.facts.withheld(plan.firmware.as_ref()?)
    }

    fn reason_to_wait(&self, rollout: &Rollout) -> Option<String> {
        let why = "it has yet to learn which devices have run the job";
        self.withheld(&rollout.plan).or_else(|| (!self.knows_progress(rollout)).then(|| why.into()))
    }

    fn rollout(&mut self, number: u64) -> &mut Rollout {
        self.rollouts.get_mut(&number).expect("the number is from the table")
    }

    fn index(&self, device: &str) -> Option<usize> {
        self.by_name.get(device).copied()
    }

    fn admit(&mut self, device: &str) -> Result<usize, DeviceError> {
        if let Some(index) = self.index(device) {
            return Ok(index);
        }
        if !(1..=DEVICE_NAME_BYTES).contains(&device.len()) {
            return Err(DeviceError::TooLarge(format!(
                "the name of a device has 1 to {DEVICE_NAME_BYTES} bytes"
            )));
        }
        if self.by_name.len() >= self.limits.devices {
            return Err(DeviceError::Unavailable(
                "rollout.devices_max is reached; new devices get no updates".into(),
            ));
        }
        let index = self.insert(device);
        self.revisit(index);
        Ok(index)
    }

    fn insert(&mut self, name: &str) -> usize {
        self.index(name).unwrap_or_else(|| {
            let index = self.vacant.pop().unwrap_or_else(|| {
                self.devices.push(Device::default());
                self.devices.len() - 1
            });
            self.devices[index] = Device::new(name.into());
            self.by_name.insert(Arc::clone(&self.devices[index].name), index);
            self.set_connected(index, self.facts.is_connected(name));
            index
        })
    }

    fn set_connected(&mut self, index: usize, is_connected: bool) {
        let was_connected =
            std::mem::replace(&mut self.devices[index].presence.is_connected, is_connected);
        self.connected = self.connected + usize::from(is_connected) - usize::from(was_connected);
        if is_connected || was_connected {
            self.mark_seen(index);
        }
    }
}
