//! The invariants of the whole shard, for debug builds.

use super::Shard;

impl Shard {
    /// Asserts the invariants of each part between two turns, on at most [`super::CHECKED_MAX`] entries of
    /// a table.
    pub(super) fn check(&self) {
        assert!(
            self.scheduler.is_settled(
                &self.retained,
                &self.sessions,
                &self.connections,
                &self.acks
            ),
            "a turn has ended with work left"
        );
        self.connections.check();
        self.scheduler.check();
        self.clocks.check(self.now);
        self.sessions.check_links(&self.connections, &self.scheduler);
        self.sessions.check_budget(&self.connections, self.shadow_queues.bytes(), &self.budget);
        self.retained.check();
        self.peers.check();
        self.cluster_state.check();
        self.takeover.check_takeover(&self.peers, &self.sessions, &self.connections, &self.config);
        self.bridges.check_bridges(&self.sessions);
        self.router.check(&self.sessions, &self.scheduler);
        self.diagnostics.check(&self.sessions);
        self.sessions.check(&self.journal);
        self.journal.check();
        self.acks.check();
        self.message_ids.check();
    }
}
