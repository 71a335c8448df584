//! The links and the frames of the shared rules, and the stop or the leave of this node.

use outpost_model::NodeId;

use crate::engine::{feed_of, wake};
use crate::rule::share::{Share, rule_of_job};
use crate::{Engine, Frame, Owner};

/// The name of the frames of [`SiteLinks`](crate::site_links::SiteLinks). It is that of no job.
const SITE_LISTS: &str = "rule:";

/// After a freeze, the time for the links to show whether another member has taken over.
const THAW_MS: u64 = 5_000;

impl Engine {
    /// Call it also for a link that replaces another one.
    pub fn handle_link(&mut self, peer: NodeId, is_up: bool) {
        if is_up {
            self.cluster.linked.insert(peer);
        } else {
            self.cluster.linked.remove(&peer);
        }
        self.cluster.site_links.handle_link(peer);
        for rule in self.rules.values_mut() {
            let Some(job) = rule.share.as_mut().and_then(|share| share.job()) else { continue };
            job.handle_link(peer, is_up);
            wake(&mut self.wakes, rule, Some(0));
        }
    }

    /// `stamp_ms` is the time of its arrival. A frame for an unknown job is dropped, because a job that opens later greets its peers.
    pub fn handle_frame(&mut self, Frame { peer, name, bytes }: Frame, stamp_ms: u64) {
        if *name == *SITE_LISTS {
            // The sites of that hub no longer count as unlisted, so the next turn needs their links.
            self.cluster.sites_due_ms = 0;
            return self.cluster.site_links.handle_frame(peer, &bytes);
        }
        let Some(rule) = self.rules.get_mut(&*feed_of(rule_of_job(&name))) else { return };
        let share = rule.share.as_mut().filter(|share| share.name == name);
        let Some(job) = share.and_then(|share| share.job()) else { return };
        if bytes.is_empty() {
            job.handle_link(peer, true);
        } else if let Ok(frame) = outpost_keyed::decode("a frame", &bytes) {
            job.handle_frame(peer, frame, stamp_ms);
        }
        wake(&mut self.wakes, rule, Some(0));
    }

    /// The frames that make the other members count this one as absent, because its disk takes no write.
    pub fn farewells(&self) -> Vec<Frame> {
        let shares = self.rules.values().filter_map(|rule| rule.share.as_ref());
        shares.flat_map(|share| share.farewells(&self.cluster)).collect()
    }

    /// Asks which member has the wired device for each command of a timer.
    pub fn find_owners(&mut self, owner_of: impl Fn(&str) -> Option<Owner>) {
        let mut is_changed = false;
        for (topic, owner) in &mut self.cluster.owners {
            let found = owner_of(topic);
            is_changed |= std::mem::replace(owner, found) != found;
        }
        if is_changed {
            self.cluster.review();
        }
    }

    /// This node is about to stop, so it hands its shared rules over.
    pub fn begin_stop(&mut self) {
        self.cluster.is_stopping = true;
        self.cluster.review();
    }

    /// Whether the node may stop without a pause or a repeat in a shared rule.
    pub fn is_at_rest(&self) -> bool {
        self.rules.values().filter_map(|rule| rule.share.as_ref()).all(|share| share.is_at_rest)
    }

    /// While this node leaves the cluster, the windows that no other member keeps close as partial. Returns the number of rules
    /// that have not done so yet.
    pub fn set_leaving(&mut self, is_leaving: bool) -> u64 {
        self.cluster.is_leaving = is_leaving;
        let mut open = 0;
        for rule in self.rules.values_mut() {
            rule.has_ended_windows &= is_leaving;
            let program = rule.runnable(&self.settings, &self.catalog);
            let is_kept =
                rule.share.as_mut().and_then(Share::job).is_some_and(|it| !it.is_sole_keeper());
            let has_window = program.is_ok_and(|program| program.plan.has_window());
            if is_leaving && has_window && !is_kept && !rule.has_ended_windows {
                open += 1;
                wake(&mut self.wakes, rule, Some(0));
            }
        }
        open
    }

    /// The frames from before a freeze are stale, and so are the roles.
    pub(crate) fn handle_thaw(&mut self, now_ms: u64) {
        for peer in self.cluster.linked.clone() {
            self.handle_link(peer, true);
        }
        let shares = self.rules.values_mut().filter_map(|rule| rule.share.as_mut());
        shares.for_each(|share| share.rests_until_ms = now_ms + THAW_MS);
    }

    pub(crate) fn send_site_lists(&mut self) {
        let cluster = &mut self.cluster;
        for peer in cluster.linked.intersection(&self.settings.pool).copied() {
            let frame =
                |bytes: Vec<u8>| Frame { peer, name: SITE_LISTS.into(), bytes: bytes.into() };
            self.commit.frames.extend(cluster.site_links.poll_frame(peer).map(frame));
        }
    }
}
