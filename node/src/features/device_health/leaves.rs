//! Gives the table what the members share about each leaf: its hub, its report and its last alarm.

use std::collections::BTreeSet;
use std::sync::Arc;

use outpost_health::Health;
use outpost_membership::leaf::placement::HUB_PREFIX;
use outpost_sites::{ALARM_ROWS, REPORT_ROWS, report};
use parking_lot::Mutex;

use super::Supervisor;
use super::links::with_share;
use crate::leaves::{Difference, LeafTable};
use crate::registry::{Registry, Writers};
use crate::things::Things;

/// The names of the leaves whose rows the next round reads.
#[derive(Clone, Default)]
pub(super) struct Unread(Arc<Mutex<BTreeSet<String>>>);

impl Unread {
    pub fn following(registry: &Registry, things: &Things) -> Self {
        let unread = Self::default();
        for prefix in [REPORT_ROWS, ALARM_ROWS] {
            let names = Arc::clone(&unread.0);
            let things = things.clone();
            let follower = move |key: &str| {
                names.lock().insert(key[prefix.len()..].to_owned());
                things.wake();
            };
            registry.follow(prefix, Writers::Peers, Box::new(follower));
        }
        unread
    }

    pub fn add_all(&self, leaves: &LeafTable) {
        self.0.lock().extend(leaves.values().map(|leaf| leaf.name.clone()));
    }
}

impl Supervisor {
    /// Tells the table the hub of each leaf. Drops the reports of leaves that are gone, or have lost a part of their share.
    pub(super) async fn follow_leaves(&self) {
        let mut leaves = self.leaves.watch();
        let mut before = self.leaves.all();
        set_hubs(&mut self.health(), &before);
        leaves.mark_changed();
        while leaves.changed().await.is_ok() {
            let after = leaves.borrow_and_update().clone();
            let Difference { changed, gone } = Difference::between(&before, &after);
            let health = &mut *self.health();
            gone.iter().for_each(|old| health.forget_nodes(&|name| name == old.name));
            for new in changed {
                match before.get(&new.id()) {
                    Some(old) if new.share == old.share => {}
                    Some(_) => with_share(new, |share| health.handle_new_share(share)),
                    // The report of a leaf may have reached this member before its row.
                    None => _ = self.unread_leaves.0.lock().insert(new.name.clone()),
                }
                health.set_hub(&new.name, &new.hub);
            }
            if !gone.is_empty() {
                set_hubs(health, &after);
            }
            before = after;
            self.things.wake();
        }
    }

    pub(super) fn read_leaves(&self, health: &mut Health) {
        let standbys = self.registry.scan(HUB_PREFIX, None, usize::MAX).into_iter();
        health.set_standbys(standbys.map(|(key, _)| key[HUB_PREFIX.len()..].to_owned()).collect());
        let names = std::mem::take(&mut *self.unread_leaves.0.lock());
        for name in names {
            // A site that has never reported has no problems, and the limit of a new site.
            let Some(row) = self.registry.get(&report::key(&name)) else { continue };
            let notice = self.registry.get(&format!("{ALARM_ROWS}{name}"));
            health.handle_leaf(
                &name,
                report::failures(&report::decode(&row).items),
                notice.as_deref(),
            );
        }
    }

    /// Tells the other members of events that are durable. `false`: the call has to be repeated.
    pub(super) async fn share_notices(&self, notices: &[(String, Vec<u8>)]) -> bool {
        let row = |(name, notice): &(String, Vec<u8>)| {
            (format!("{ALARM_ROWS}{name}"), Some(notice.clone().into()))
        };
        // The registry logs a failure.
        if !notices.is_empty()
            && self.registry.write(notices.iter().map(row).collect()).await.is_err()
        {
            return false;
        }
        self.unread_leaves.0.lock().extend(notices.iter().map(|(name, _)| name.clone()));
        true
    }
}

pub(super) fn set_hubs(health: &mut Health, leaves: &LeafTable) {
    health.set_hubs(leaves.values().map(|it| (it.name.clone(), it.hub.clone())).collect());
}
