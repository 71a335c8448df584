//! New settings for a running shard. A lower limit ends no connection and drops no queued message.

use outpost_model::Now;

use super::{Shard, ShardConfig};

impl Shard {
    /// Replaces the settings. The caller keeps `durable` and the limits that CONNACK has announced to open connections.
    pub fn reconfigure(&mut self, config: ShardConfig, now: Now) {
        self.set_now(now);
        let ShardConfig { node, store_id, life, paging, .. } = self.config;
        let config = ShardConfig { node, store_id, life, paging, ..config };
        let old = std::mem::replace(&mut self.config, config);
        self.budget.set_limit(self.config.memory_bytes_max);
        self.diagnostics.configure_spans(&self.ledger, &self.config);
        self.review_limits();
        if old.sys_interval_ms != self.config.sys_interval_ms {
            self.diagnostics.restart_sys_timer(&self.config, self.now);
        }
        if old.device_topics != self.config.device_topics || old.recorded != self.config.recorded {
            self.router.receivers_changed();
        }
        if old.redirect != self.config.redirect {
            self.redirect(self.config.redirect.clone(), now);
        }
        self.settle();
    }

    /// Compares queues and outboxes with limits that may have changed.
    pub(super) fn review_limits(&mut self) {
        self.config.share_disk(&self.sessions, &self.peers);
        self.sessions.raise_limits(&self.peers, &self.config);
        self.sessions.review_queues(
            &mut self.retained,
            &mut self.connections,
            &mut self.events,
            &self.config,
        );
        self.outboxes().review_outboxes();
        self.connections.retry_held_publishes();
    }
}
