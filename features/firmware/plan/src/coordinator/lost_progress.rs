//! Progress that was lost with a store. A spare or a restored node has the name of its predecessor, but not its rows.
//!
//! So each rollout names the store that may make its offers, the *holder*. When the store changes, the devices without a
//! result may have run the job. Firmware shows in a device's version. A plain job leaves no trace, so these devices become
//! [`Phase::Unknown`], and get no offer until they report or an operator asks for one.

use std::sync::Arc;

use super::Coordinator;
use crate::device::Device;
use crate::rollout::Rollout;
use crate::{Class, Phase, wave};

impl Coordinator {
    /// Whether this store is the holder.
    pub(super) fn knows_progress(&self, rollout: &Rollout) -> bool {
        rollout.holder.is_none_or(|holder| self.facts.store() == Some(holder))
    }

    /// Lets a restored node take over a rollout that it has stored itself.
    pub(super) fn review_own_store(&mut self, number: u64) {
        let rollout = &self.rollouts[&number];
        let is_due = rollout.followed.is_none()
            && !self.knows_progress(rollout)
            && self.sweep.visits >= rollout.counted_at;
        let Some(store) = self.facts.store().filter(|_| is_due) else { return };
        // A second copy has the progress, except that of the last second.
        let is_backup = rollout.holder != self.facts.fetched_store();
        for index in 0..self.devices.len() {
            let device = &self.devices[index];
            let may_be_own = device.has_own_row || !device.is_registered;
            if is_backup && may_be_own && self.facts.site_of(&device.name).is_none() {
                self.lose_track(index, number);
            }
        }
        let node = self.node;
        let wall_ms = self.now.wall_ms;
        // Other members would bring back a later stop or cancel.
        let is_alone = !self.unstored.has_other_writers();
        let rollout = self.rollout(number);
        rollout.holder = Some(store);
        if is_backup && is_alone && rollout.control.is_open() {
            let reason = "Stopped because this node was restored from a backup, which lacks any later stop or cancel.";
            rollout.control.add_halt(node, Some(reason.to_owned()), wall_ms);
            self.announce(number);
        } else {
            self.unstored.add_rollout(number);
            self.revisit_targets(number);
        }
    }

    /// At a hub: keeps what the last gateway of a site has reported about these devices. The next order passes it on.
    pub(super) fn hand_over(&mut self, number: u64, site: &str, names: &[Arc<str>]) {
        let node = self.node;
        let leaf = wave::hash(site.as_bytes());
        for name in names {
            let Some(index) = self.index(name) else { continue };
            self.lose_track(index, number);
            let execution = self.devices[index].entry(number).and_then(|it| it.execution.as_ref());
            if execution.is_some_and(|execution| execution.record.owner == leaf) {
                self.execution(index, number).pass_to(node);
                self.store_device(index);
                self.schedule(index, self.now.mono_ms);
            }
        }
    }

    pub(super) fn place_at(&mut self, site: &str, names: &[Arc<str>]) {
        let site: Arc<str> = site.into();
        for index in names.iter().filter_map(|name| self.by_name.get(name)) {
            self.devices[*index].site = Some(Arc::clone(&site));
        }
    }

    /// A device that leaves a site without a link may have run its jobs there.
    pub(super) fn follow_moves(&mut self) {
        for index in 0..self.devices.len() {
            let Device { name, site, entries, .. } = &mut self.devices[index];
            let has_left = |site: &mut Arc<str>| self.facts.site_of(name).as_deref() != Some(site);
            let Some(former) = site.take_if(has_left) else { continue };
            for number in entries.iter().map(|entry| entry.rollout).collect::<Vec<_>>() {
                if self.works_unseen(number, &former) {
                    self.lose_track(index, number);
                }
            }
        }
    }

    /// Lets the devices of unknown outcome get the job again. Returns whether there were any.
    pub(super) fn retry_unknown(&mut self, number: u64) -> bool {
        let node = self.node;
        let now = self.now;
        let is_unknown = |index: &usize| {
            self.devices[*index].entry(number).and_then(|entry| entry.phase) == Some(Phase::Unknown)
        };
        let unknown: Vec<usize> = (0..self.devices.len()).filter(is_unknown).collect();
        for index in unknown.iter().copied() {
            let execution = self.execution(index, number);
            execution.renew();
            execution.enter(Phase::Waiting, node, now);
            self.store_device(index);
        }
        !unknown.is_empty()
    }

    fn lose_track(&mut self, index: usize, number: u64) {
        let Some(entry) = self.devices[index].entry(number) else { return };
        let is_open = entry.phase.is_some_and(|phase| {
            matches!(phase.class(), Class::Waiting | Class::Active) && phase != Phase::Unknown
        });
        if !is_open || self.firmware_of(number).is_some() {
            return;
        }
        if entry.execution.is_none() {
            self.offer(index, number);
        }
        let node = self.node;
        let now = self.now;
        self.execution(index, number).lose_track(node, now);
        self.store_device(index);
    }
}
