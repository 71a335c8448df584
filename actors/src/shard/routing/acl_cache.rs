//! A cache of topics that clients may publish on. An answer of the access rules holds as long as the rules and the connection do.
//!
//! The table has one entry for each hash of connection and channel; a newer pair replaces an older one. Ids of connections and
//! channels are never used again, so entries of either need no removal.

use crate::cell::CellId;
use crate::ports::{Action, Gate};
use crate::session::SessionId;
use crate::shard::{Access, ConnId, Router, Sessions, ShardConfig};

/// Pairs of client and topic in the ACL cache. Lower: with many publishers the access rules are evaluated again for known
/// pairs; higher: 20 bytes of memory each, on a node with access rules.
pub const ACL_CACHE_MAX: usize = 1 << 14;

/// Allowed pairs of connection and channel. Allocates its table with the first pair.
#[derive(Debug, Default)]
pub(super) struct AclCache {
    /// Version of the rules that allowed the pairs; see [`crate::ports::Gate::version`].
    epoch: u64,
    table: Vec<Option<Grant>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Grant {
    conn: ConnId,
    channel: CellId,
}

impl AclCache {
    fn has(&self, grant: Grant, epoch: u64) -> bool {
        let known = self.table.get(grant.index());
        self.epoch == epoch && known.is_some_and(|known| *known == Some(grant))
    }

    fn remember(&mut self, grant: Grant, epoch: u64) {
        if self.table.is_empty() || self.epoch != epoch {
            self.table = vec![None; ACL_CACHE_MAX];
            self.epoch = epoch;
        }
        self.table[grant.index()] = Some(grant);
    }
}

impl Grant {
    fn index(self) -> usize {
        // Multiplied: ids of clients and of their topics often grow in step, and must not meet at one index.
        let mixed = u64::from(self.conn.index) << 32 | u64::from(self.channel.index());
        (mixed.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as usize % ACL_CACHE_MAX
    }
}

impl Router {
    /// Whether the cache allows a client to publish on the topic of this channel. `false`: ask the gate.
    pub(super) fn may_publish_cached(
        &self,
        conn: ConnId,
        channel: CellId,
        access: &Access,
    ) -> bool {
        let known = || self.acl_cache.has(Grant { conn, channel }, access.version());
        access.is_open() || known()
    }

    /// Whether the connected client of a session may publish on a topic. The cache keeps a yes when the topic has a channel.
    pub(super) fn may_publish_now(
        &mut self,
        (session, conn): (SessionId, ConnId),
        topic: &str,
        access: &Access,
        sessions: &Sessions,
        gate: &dyn Gate,
        config: &ShardConfig,
    ) -> bool {
        if sessions.is_reserved_for(session, topic, config, gate) {
            return false;
        }
        if access.is_open() {
            return true;
        }
        let channel = self.channels.get(topic).map(|entry| entry.cell);
        if channel.is_some_and(|channel| self.may_publish_cached(conn, channel, access)) {
            return true;
        }
        let is_allowed = access.is_allowed(session, Action::Publish, topic, sessions, gate);
        if let Some(channel) = channel.filter(|_| is_allowed) {
            self.acl_cache.remember(Grant { conn, channel }, access.version());
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cell::Cells;
    use outpost_flow::RestartPolicy;

    #[test]
    fn an_entry_is_for_one_connection_and_one_channel() {
        let mut cells: Cells<u32, ()> = Cells::new(RestartPolicy::default());
        let first = cells.spawn(0);
        let second = cells.spawn(0);
        let conn = |index, generation| ConnId { index, generation };
        let mut cache = AclCache::default();
        let grant = Grant { conn: conn(0, 1), channel: first };
        assert!(!cache.has(grant, 5));
        cache.remember(grant, 5);
        assert!(cache.has(grant, 5));
        for (conn, channel) in [(conn(0, 1), second), (conn(1, 1), first), (conn(0, 2), first)] {
            let other = Grant { conn, channel };
            assert!(!cache.has(other, 5), "{other:?}");
        }
        cells.stop(first);
        let again = cells.spawn(0);
        assert_eq!(again.index(), first.index());
        assert!(!cache.has(Grant { conn: conn(0, 1), channel: again }, 5), "another channel");
    }

    #[test]
    fn new_rules_empty_the_cache() {
        let mut cells: Cells<u32, ()> = Cells::new(RestartPolicy::default());
        let mut grant =
            || Grant { conn: ConnId { index: 0, generation: 1 }, channel: cells.spawn(0) };
        let old = grant();
        let new = grant();
        let mut cache = AclCache::default();
        cache.remember(old, 5);
        assert!(!cache.has(old, 6));
        cache.remember(new, 6);
        assert!(cache.has(new, 6) && !cache.has(old, 6));
    }

    #[test]
    fn neighbouring_pairs_have_different_indexes() {
        let mut cells: Cells<u32, ()> = Cells::new(RestartPolicy::default());
        let mut indexes: Vec<usize> = (0..1_000)
            .map(|index| Grant { conn: ConnId { index, generation: 1 }, channel: cells.spawn(0) })
            .map(Grant::index)
            .collect();
        indexes.sort_unstable();
        indexes.dedup();
        assert!(indexes.len() > 950, "{} indexes", indexes.len());
    }
}
