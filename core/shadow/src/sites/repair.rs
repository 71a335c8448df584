//! Repairs a shadow that differs between two nodes although each has sent all its changes.
//!
//! That happens when a disk was put back unnoticed, or when a removed key returns to a node that has dropped the tombstone. Each
//! side would answer the other's state with a new version number, without end.

use outpost_model::NodeId;

use crate::document::Item;
use crate::event::Event;
use crate::hub::{Hub, Output};
use crate::key::ShadowKey;
use crate::peer::FeedRange;

impl Hub {
    /// Call this after the merge of these items, before their range is recorded.
    pub(crate) fn repair(&mut self, peer: NodeId, range: FeedRange, items: &[(ShadowKey, Item)]) {
        let known = self.peer(peer);
        let Some(known) = known.filter(|known| known.begun && range.after <= known.read) else {
            return;
        };
        if known.settling || known.is_missing_any() || known.sending.only.is_some() {
            return;
        }
        let seen = known.seen;
        for (key, item) in items.iter().filter(|(_, item)| has_no_write(item)) {
            let Some(mut shadow) = self.shadows.copy(key) else { continue };
            let is_sent = (shadow.desired.leaves().iter().chain(shadow.reported.iter()))
                .all(|register| register.seq <= seen);
            if is_sent && shadow.known().digest != item.digest {
                // Every write counts as new, so that all peers get the whole shadow.
                shadow.seq = self.feed.head + 1;
                shadow.desired.rebase(shadow.seq);
                shadow.desired.leaves_mut().renew(shadow.seq);
                shadow.reported.renew(shadow.seq);
                self.then.push(Output::Event(Event::Repaired { key: key.clone(), peer }));
                self.install(key.clone(), shadow);
            }
        }
    }
}

fn has_no_write(item: &Item) -> bool {
    item.reported.is_empty() && item.desired.changes.is_empty() && item.desired.base.is_none()
}
