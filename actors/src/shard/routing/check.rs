//! Routes agree with receivers, in debug builds.

use crate::channel::Recipient;
use crate::shard::CHECKED_MAX;
use crate::shard::routing::Router;
use crate::shard::scheduler::{Cell, Scheduler};
use crate::shard::session::Sessions;
use crate::subscriber::Subscriber;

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
            let Some(Cell::Channel(channel)) = scheduler.cell(entry.cell) else {
                panic!("{topic} has no channel");
            };
            assert_eq!(channel.topic(), topic, "the topic of a channel");
            for to in channel.recipients_at(self.epoch).into_iter().flat_map(|all| all.iter()) {
                self.check_recipient(to, sessions, scheduler);
            }
        }
    }

    fn check_recipient(&self, recipient: &Recipient, sessions: &Sessions, scheduler: &Scheduler) {
        match recipient {
            Recipient::Session { subscribers, session, .. } => {
                for cell in subscribers.others.iter().chain([&subscribers.first]) {
                    let of = scheduler.subscriber(*cell).map(Subscriber::session);
                    assert!(of == Some(*session) && sessions.contains(*session), "{recipient:?}");
                }
            }
            Recipient::Feed(session) => assert!(sessions.contains(*session), "{recipient:?}"),
            Recipient::Group(group) => {
                assert!(!self.group_name(*group).is_empty(), "{recipient:?}");
            }
            Recipient::ClusterGroup(_)
            | Recipient::Peer { .. }
            | Recipient::LeafLink { .. }
            | Recipient::Local(_) => {}
        }
    }
}
