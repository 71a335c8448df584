//! The phase of a device in each rollout, and the tallies that follow from it.

use super::{Coordinator, Facts};
use crate::control::End;
use crate::device::Device;
use crate::rollout::Rollout;
use crate::{Class, Phase, Status, Targets};

impl Coordinator {
    /// Brings the tallies up to date after any change of a device.
    pub(super) fn count(&mut self, index: usize) {
        let last_install = self.last_install(&self.devices[index]);
        let device = &mut self.devices[index];
        let mut is_superseded = false;
        for (&number, rollout) in self.rollouts.iter_mut().rev() {
            let is_firmware = rollout.plan.firmware.is_some();
            let before = device.entry(number).and_then(|entry| entry.phase);
            let phase = match device.started(number) {
                Some(execution) => Some(execution.record.phase),
                // An undo leaves the devices alone that have moved on to a later release.
                None if matches!(rollout.plan.targets, Targets::Undo(undone) if undone < last_install) => {
                    None
                }
                None => phase_before_start(
                    device,
                    number,
                    rollout,
                    is_firmware && is_superseded,
                    &*self.facts,
                ),
            };
            is_superseded |= is_firmware && phase.is_some_and(|phase| phase != Phase::Unsuited);
            if phase == before {
                continue;
            }
            let wave = rollout.wave_of(device.slot);
            rollout.tallies[wave].shift(before, phase);
            device.entry_mut(number).phase = phase;
            if is_firmware && before.is_none() {
                device.is_shadow_read = false;
            }
            if phase.is_some_and(|phase| !matches!(phase.class(), Class::Waiting | Class::Skipped))
            {
                rollout.progress_ms = self.now.mono_ms;
            }
        }
        device.entries.retain(|entry| {
            (entry.phase.is_some() || entry.execution.is_some())
                && !self.removed.contains(&entry.rollout)
        });
    }

    /// Records a change that this node has made. A failure stops its rollout before any further offer.
    pub(super) fn commit(&mut self, index: usize, number: u64) {
        let before = self.devices[index].entry(number).and_then(|entry| entry.phase);
        self.store_device(index);
        self.note_execution(index, number, before);
        let phase = self.devices[index].entry(number).and_then(|entry| entry.phase);
        let (node, now, visits) = (self.node, self.now, self.sweep.visits);
        let rollout = self.rollout(number);
        if phase.map(Phase::class) == Some(Class::Failed)
            && visits >= rollout.counted_at
            && rollout.check_failures(node, now)
        {
            self.announce(number);
        }
    }

    pub(super) fn store_device(&mut self, index: usize) {
        let device = &mut self.devices[index];
        (device.is_registered, device.has_own_row) = (true, true);
        device.change = self.unstored.add_device(index);
        self.count(index);
    }

    /// The newest rollout whose firmware the device may have installed, or 0.
    fn last_install(&self, device: &Device) -> u64 {
        let is_install = |number: &u64| {
            let status = device.started(*number).map(|one| one.record.phase.status());
            matches!(status, Some(Status::InProgress | Status::Succeeded))
                && self.rollouts.get(number).is_some_and(|one| one.plan.firmware.is_some())
        };
        device.entries.iter().rev().map(|entry| entry.rollout).find(is_install).unwrap_or(0)
    }
}

/// `None` if the device is no target.
fn phase_before_start(
    device: &Device,
    number: u64,
    rollout: &Rollout,
    is_superseded: bool,
    facts: &dyn Facts,
) -> Option<Phase> {
    let (plan, name) = (&rollout.plan, &*device.name);
    let mut may_have_changed = false;
    let is_target = match &plan.targets {
        Targets::All => device.is_registered,
        Targets::Named { devices, groups } => {
            devices.contains(name) || (!groups.is_empty() && facts.is_member(name, groups))
        }
        Targets::Undo(undone) => {
            let phase = device.started(*undone)?.record.phase;
            may_have_changed =
                matches!(phase, Phase::Installed | Phase::Silent | Phase::Lost | Phase::Overtaken);
            true
        }
    };
    if !is_target {
        return None;
    }
    if let Some(firmware) = plan.firmware.as_ref().filter(|_| device.is_registered) {
        let is_current = device
            .attributes
            .version()
            .is_some_and(|own| facts.is_same_version(own, &firmware.version));
        if !facts.suits(firmware, &device.attributes, plan.is_undo()) {
            return Some(Phase::Unsuited);
        } else if is_current && !may_have_changed {
            return Some(Phase::Current);
        }
    }
    let offer = device.entry(number).and_then(|entry| entry.execution.as_ref());
    match rollout.control.end {
        Some(End::Completed) => None,
        Some(End::Canceled { .. }) => Some(Phase::Canceled),
        None if is_superseded => Some(Phase::Superseded),
        None if !rollout.control.is_open() => Some(Phase::Waiting),
        None => Some(offer.map_or(Phase::Waiting, |offer| offer.record.phase)),
    }
}
