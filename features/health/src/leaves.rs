//! Health between a leaf and its hub. The hub takes only the names of the leaf's share.
//!
//! Many sites have a device `plc`. So a device outside the share is `site-7:plc` at the hub, and is reported from its first failure on.

use crate::entry::HAS_FAILED;
use crate::mirror::{FRAME_REPORTS, Frame};
use crate::rows::encoded;
use crate::table::OWN;
use crate::{Cause, FrameError, Health, Id, Kind, State, Verdict};

/// Devices of one leaf whose health its hub keeps (`outpost_fleet_refused_total`). Higher: one leaf can use more of the
/// hub's `fleet.watched_max`.
pub const LEAF_DEVICES_MAX: usize = 25_000;

/// A leaf, and the test for the things of its share.
#[derive(Clone, Copy)]
pub struct LeafShare<'a> {
    pub leaf: &'a str,
    pub has_thing: &'a dyn Fn(&str) -> bool,
}

impl Health {
    /// At a leaf: the next frame for the hub.
    pub fn poll_frame_for_hub(&mut self, hub: &str, share: LeafShare<'_>) -> Option<Vec<u8>> {
        loop {
            let mut frame = self.next_frame(hub)?;
            self.mark_disabled(&mut frame);
            self.rename_for_hub(&mut frame, share);
            if share.confine(&mut frame).is_some() {
                return Some(encoded(&frame));
            }
        }
    }

    /// At a leaf: the name under which the hub knows a device, a bus or a gateway.
    pub fn name_at_hub(&self, name: &str, kind: Kind, share: LeafShare<'_>) -> String {
        let mut name = name.to_owned();
        if !share.has(&name, kind) {
            // The hardware device `lamp` has the name `site-7:lamp` already.
            name.insert_str(0, &self.own_prefix());
            while self.find(&name).is_some() {
                name.insert_str(0, &self.own_prefix());
            }
        }
        name
    }

    /// Like [`Health::find`], for a name that may come from [`Health::name_at_hub`].
    pub(crate) fn find_for_hub(&self, name: &str) -> Option<Id> {
        self.find(name).or_else(|| {
            let prefix = self.own_prefix();
            let shorter = std::iter::successors(Some(name), |name| name.strip_prefix(&prefix));
            shorter.filter_map(|name| self.find(name)).find(|id| self.at(*id).is(HAS_FAILED))
        })
    }

    /// The start of the names that the default share gives to this node.
    fn own_prefix(&self) -> String {
        format!("{}:", self.at(OWN).name.replace('.', "_"))
    }

    /// A hub does not know a device that was disabled at its leaf, and nothing else about such a device changes any more.
    fn mark_disabled(&self, frame: &mut Frame) {
        let Frame::Reports { reports, .. } = frame else { return };
        for report in reports.iter_mut().filter(|report| report.kind == Kind::Device) {
            if let Some(id) = self.find(&report.name).filter(|id| self.at(*id).profile.is_disabled)
            {
                report.verdict = Verdict::new(State::Paused, Cause::Disabled);
                report.text = self.view(id).text_of(report.verdict);
            }
        }
    }

    fn rename_for_hub(&self, frame: &mut Frame, share: LeafShare<'_>) {
        let Frame::Reports { reports, withdrawn, .. } = frame else { return };
        let rename = |name: &mut String, kind| {
            if kind != Kind::Node && self.find(name).is_some_and(|id| self.at(id).is(HAS_FAILED)) {
                *name = self.name_at_hub(name, kind, share);
            }
        };
        for report in reports {
            rename(&mut report.name, report.kind);
            report.parent.iter_mut().for_each(|(name, kind)| rename(name, *kind));
        }
        withdrawn.iter_mut().for_each(|name| *name = self.name_at_hub(name, Kind::Bus, share));
    }

    /// At a hub: takes the part of a frame that lies within the share. Returns whether the frame had more.
    pub fn handle_frame_of_leaf(
        &mut self,
        share: LeafShare<'_>,
        frame: &[u8],
    ) -> Result<bool, FrameError> {
        let mut frame: Frame = minicbor::decode(frame).map_err(|_| FrameError)?;
        let Some(had_more) = share.confine(&mut frame) else { return Ok(true) };
        if let Frame::Reports { reports, .. } = &mut frame {
            reports.truncate(FRAME_REPORTS);
            let site = self.find_as(share.leaf, true);
            let held = self.entries.iter().filter(|entry| Some(entry.site) == site).count();
            if held > LEAF_DEVICES_MAX {
                let all = reports.len();
                reports.retain(|one| one.kind == Kind::Node || self.find(&one.name).is_some());
                reports
                    .iter_mut()
                    .for_each(|one| _ = one.parent.take_if(|(name, _)| self.find(name).is_none()));
                self.refused += (all - reports.len()) as u64;
            }
        }
        if let Some(begins_again) = self.take_frame(share.leaf, frame.clone()) {
            self.keep_for_members(share.leaf, &frame, begins_again);
        }
        Ok(had_more)
    }

    /// At a member: the leaf has another share now. Its next link brings all its reports again.
    pub fn handle_new_share(&mut self, share: LeafShare<'_>) {
        self.start_over(share.leaf);
        if let Some(site) = self.find_as(share.leaf, true).filter(|site| *site != OWN) {
            self.abandon_reports(|entry| entry.site == site && !share.has(&entry.name, entry.kind));
        }
    }
}

impl LeafShare<'_> {
    /// Removes foreign names, and returns whether there were any. `None`: a leaf does not send such a frame.
    fn confine(self, frame: &mut Frame) -> Option<bool> {
        let Frame::Reports { reports, withdrawn, .. } = frame else { return None };
        let all = reports.len() + withdrawn.len();
        reports.retain(|report| self.has(&report.name, report.kind));
        withdrawn.retain(|name| self.has(name, Kind::Bus));
        let mut had_more = reports.len() + withdrawn.len() < all;
        for report in reports {
            had_more |= report.parent.take_if(|(name, kind)| !self.has(name, *kind)).is_some();
        }
        Some(had_more)
    }

    /// A bus has a name like `site-7:/dev/ttyUSB0`.
    fn has(self, name: &str, kind: Kind) -> bool {
        let is_own_bus = || name.strip_prefix(self.leaf).is_some_and(|port| port.starts_with(':'));
        match kind {
            Kind::Node => name == self.leaf,
            _ => (self.has_thing)(name) || (kind == Kind::Bus && is_own_bus()),
        }
    }
}
