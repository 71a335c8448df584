//! The *pilot* of a rollout: one device that forms the first wave if that wave would have no device, or all devices.
//!
//! The choice is part of the rollout's row. The node that has started the rollout chooses at once, and other nodes
//! only if that choice fails to arrive. A pilot that stays away without an offer is replaced.

use super::Coordinator;
use super::phases::Place;
use crate::device::Device;
use crate::{Class, Phase};

/// The time for which other nodes wait for the choice of the starting node.
const CHOICE_WAIT_MS: u64 = 10_000;

impl Coordinator {
    pub(super) fn choose_pilots(&mut self) {
        let open = self.rollouts.iter().filter(|(_, rollout)| rollout.may_choose_pilot());
        for number in open.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.choose_pilot(number, None);
        }
    }

    /// Chooses a pilot if the rollout needs one. `asking` is a waiting device that could take the offer now.
    pub(super) fn choose_pilot(&mut self, number: u64, asking: Option<usize>) {
        let (now_ms, is_starter) = (self.now.mono_ms, self.has_started(number));
        let rollout = &self.rollouts[&number];
        let is_counted = self.sweep.visits >= rollout.counted_at;
        let is_lacking = is_counted && rollout.lacks_pilot();
        let absent = (is_counted && !is_lacking).then(|| self.absent_pilot(number)).flatten();
        let rollout = self.rollout(number);
        if !is_lacking && absent.is_none() {
            rollout.pilot_wanted_ms = None;
            return;
        }
        let waited_ms = now_ms - *rollout.pilot_wanted_ms.get_or_insert(now_ms);
        let may_search = is_lacking || asking.is_some() || now_ms >= rollout.pilot_search_ms;
        if !may_search || !(is_starter || waited_ms >= CHOICE_WAIT_MS) {
            return;
        }
        rollout.pilot_search_ms = now_ms + rollout.review_interval_ms();
        if let Some(index) = asking.or_else(|| self.best_pilot(number, absent)) {
            self.set_pilot(number, index);
        }
    }

    /// Moves the devices between the tallies after a change of the pilot.
    pub(super) fn sort_into_waves(&mut self, number: u64) {
        for index in 0..self.devices.len() {
            let device = &self.devices[index];
            let Some(entry) = device.entry(number).filter(|entry| entry.phase.is_some()) else {
                continue;
            };
            let wave = self.rollouts[&number].wave_of(device) as u8;
            if wave != entry.wave {
                let place = Place { phase: entry.phase, wave, supersedes: entry.supersedes };
                self.move_to(index, number, place);
            }
        }
    }

    /// Only a node that the pilot has used can miss the pilot. A site that is cut off would otherwise go ahead alone.
    fn absent_pilot(&self, number: u64) -> Option<usize> {
        let rollout = &self.rollouts[&number];
        let index =
            self.index(&rollout.control.pilot.as_ref().filter(|_| rollout.may_choose_pilot())?.1)?;
        let Device { presence, is_registered, has_own_row, .. } = &self.devices[index];
        let away_ms = self.now.mono_ms - presence.seen_ms.max(rollout.opened_ms);
        let is_overdue = *has_own_row && away_ms >= presence.patience_ms(&rollout.plan);
        (!presence.is_connected && (is_overdue || !is_registered)).then_some(index)
    }

    /// The waiting device that is easiest to reach, and among those the one with the lowest slot.
    fn best_pilot(&self, number: u64, absent: Option<usize>) -> Option<usize> {
        let plan = &self.rollouts[&number].plan;
        let distance = |device: &Device| {
            let presence = &device.presence;
            let is_seen = presence.seen_ms > 0 && !presence.is_absent(plan, self.now.mono_ms);
            (!is_seen, !device.is_registered)
        };
        let to_beat = absent.map(|index| distance(&self.devices[index]));
        let waiting = self.devices.iter().enumerate().filter(|(_, device)| {
            let phase = device.entry(number).and_then(|entry| entry.phase);
            phase.map(Phase::class) == Some(Class::Waiting)
                && to_beat.is_none_or(|own| distance(device) < own)
        });
        waiting
            .min_by_key(|&(_, device)| (distance(device), device.slot, &device.name))
            .map(|(index, _)| index)
    }

    fn set_pilot(&mut self, number: u64, index: usize) {
        let (name, now_ms) = (self.devices[index].name.to_string(), self.now.mono_ms);
        let rollout = self.rollout(number);
        let choice =
            rollout.control.pilot.as_ref().map_or(0, |(choice, _)| choice.saturating_add(1));
        rollout.control.pilot = Some((choice, name));
        (rollout.opened_ms, rollout.pilot_wanted_ms) = (now_ms, None);
        self.unstored.add_rollout(number);
        self.sort_into_waves(number);
        self.schedule(index, now_ms);
    }
}
