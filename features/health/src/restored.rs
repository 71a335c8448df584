//! A start from a backup. The rows show each device as it was then, so the device is unknown until it shows up.

use crate::entry::{EXPECTED, OFFLINE, RESTORED};
use crate::table::OWN;
use crate::{Batch, Cause, Health, Id, Kind, Protocol};

impl Health {
    /// A number that stays over restarts, and changes when this node begins with an empty store or a restored one. Call this
    /// after [`Health::handle_restored`]. The rows of the store `continued` are current, as after a restart.
    pub fn set_store(&mut self, store: u64, continued: Option<u64>) {
        let former = self.stores.insert(OWN, store);
        self.is_store_unsaved = former != Some(store);
        if former.is_none_or(|former| former == store || Some(former) == continued) {
            return;
        }
        for id in 1..self.slots() {
            let entry = self.at(id);
            // A driver reports its devices at each start.
            if entry.is_own()
                && entry.kind == Kind::Device
                && entry.protocol != Some(Protocol::Hardware)
            {
                self.at_mut(id).set(RESTORED, true);
                self.doubt_absence(id);
                self.touch(id);
                self.mark_dirty(id);
            }
        }
    }

    /// The number of the store goes with the first other rows, so a node without devices writes nothing.
    pub(crate) fn save_store(&mut self, batch: &mut Batch) {
        if !batch.rows.is_empty() && std::mem::take(&mut self.is_store_unsaved) {
            self.write_rows(OWN, None, batch);
        }
    }

    /// The device may have returned after the backup, and its alarm may have ended. So a further absence needs a new event.
    fn doubt_absence(&mut self, id: Id) {
        let entry = self.at_mut(id);
        let has_alarm = matches!(entry.announced.cause, Some(Cause::Lost | Cause::Silent));
        if has_alarm && !entry.is(OFFLINE) {
            entry.announced.cause = None;
            self.clear_fault(id, Cause::Lost);
            self.clear_fault(id, Cause::Silent);
            self.excuse(id);
        }
    }

    /// The device has shown up. The results of checks, and the end of an alarm, need a message and not only a connection.
    pub(crate) fn end_restored(&mut self, id: Id, has_message: bool) {
        let entry = self.at(id);
        let was_silent = entry.announced.is_failure() && !entry.is(EXPECTED);
        let needs_message = was_silent || self.checks.contains_key(&id);
        if entry.is(RESTORED) && (has_message || !needs_message) {
            self.at_mut(id).set(RESTORED, false);
            self.touch(id);
            self.mark_dirty(id);
        }
    }
}
