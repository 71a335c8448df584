//! Routes agree with receivers, in debug builds.

use crate::shard::CHECKED_MAX;
use crate::shard::routing::Router;
use crate::shard::routing::channel::{Owner, Recipient};
use crate::shard::scheduler::Scheduler;
use crate::shard::session::Sessions;

impl Router {
    /// Each subscription, share group and filter of the node has one route. Cached recipients of
    /// channels are live.
    pub(crate) fn check(&self, sessions: &Sessions, scheduler: &Scheduler) {
        if sessions.len().max(self.channels.len()).max(self.groups.len()) > CHECKED_MAX {
            return;
        }
        self.groups.check();
        let subscriptions: usize = sessions.iter().map(|(_, slot)| slot.subscriptions.len()).sum();
        let unshared = subscriptions - self.groups.members();
        let routes = unshared + self.groups.len() + self.node_filters.len();
        assert_eq!(self.table.len(), routes, "routes in the topic table");
        for (topic, entry) in &self.channels {
            let owner = scheduler.owner(entry.cell);
            assert!(
                matches!(owner, Some(Owner::Channel(name)) if **name == *topic),
                "{topic}: {owner:?}"
            );
            if entry.is_current(self.epoch) {
                entry
                    .recipients
                    .iter()
                    .for_each(|to| self.check_recipient(to, sessions, scheduler));
            }
        }
    }

    fn check_recipient(&self, recipient: &Recipient, sessions: &Sessions, scheduler: &Scheduler) {
        match recipient {
            Recipient::Session { subscriber, session, .. } => {
                let owner = scheduler.owner(*subscriber);
                let is_its =
                    matches!(owner, Some(Owner::Subscriber { session: of, .. }) if of == session);
                assert!(is_its && sessions.contains(*session), "{recipient:?}: {owner:?}");
            }
            Recipient::Feed(session) => assert!(sessions.contains(*session), "{recipient:?}"),
            Recipient::Group(group) => {
                assert!(!self.groups.name(*group).is_empty(), "{recipient:?}");
            }
            Recipient::ClusterGroup(_)
            | Recipient::Peer { .. }
            | Recipient::LeafLink { .. }
            | Recipient::Local(_) => {}
        }
    }
}
