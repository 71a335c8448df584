//! The nodes whose rules and sinks read the `delta` and `documents` of shadows. The entries are part of the cluster state.
//!
//! The node that makes a change gives it to its own feeds. When that node lacks a feed, such as a site without the cloud's
//! sink, one node that has the feed stands in.

use bytes::Bytes;
use outpost_model::NodeId;

use crate::rules::INGEST_TOPICS;
use crate::session::SessionId;
use crate::shard::{ClusterState, Feeds, Peers, ShadowReaders, ShardConfig};

/// Prefix of the key of an entry; the node id and the feed's name follow. The value is empty.
pub(crate) const SHADOW_READER: &str = "shadow_reader/";

fn key_of(node: NodeId, name: &str) -> String {
    format!("{SHADOW_READER}{}/{name}", node.0)
}

impl Feeds {
    /// Whether a feed of this node gets a change that the node `origin` has made.
    pub(crate) fn stands_in_for(
        &self,
        origin: NodeId,
        feed: SessionId,
        peers: &Peers,
        cluster_state: &ClusterState,
        config: &ShardConfig,
    ) -> bool {
        let Some(feed) = self.by_session.get(&feed) else { return false };
        let reads = |node| cluster_state.get(&key_of(node, &feed.name)).is_some();
        let mut earlier = peers.iter().filter(|(id, _)| *id < config.node);
        !reads(origin) && !earlier.any(|(id, peer)| peer.is_up() && reads(id))
    }
}

impl ShadowReaders<'_> {
    /// Brings the entry of a feed up to date, after the feed was opened, changed or closed.
    pub(super) fn announce_shadow_reader(&mut self, name: &str) {
        let reads = self.feeds.find(name).is_some_and(|session| {
            // A wildcard in the first level matches no topic that begins with `$`.
            let mut filters = self.sessions[session].subscriptions.iter();
            filters.any(|(it, _)| it.starts_with("$aws/") && !it.starts_with(INGEST_TOPICS))
        });
        let key = key_of(self.config.node, name);
        if reads != self.cluster_state.get(&key).is_some() {
            self.directory().write_state(&key, reads.then(Bytes::new));
        }
    }

    /// A peer has sent an entry. An entry of this node may be from a lost disk, or removed while this node was forgotten.
    pub(crate) fn shadow_reader_changed(&mut self, key: &str) {
        if let Some(name) = key.strip_prefix(&*key_of(self.config.node, "")) {
            self.announce_shadow_reader(name);
        }
    }
}
