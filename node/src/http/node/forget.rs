//! The request to forget a node, and the parts beside the shard that forget it too.

use outpost_actors::shard::{DrainPhase, Forgotten, Shard};
use outpost_api::cluster;
use outpost_model::NodeId;
use outpost_pool::Disks;

use super::NodeBackend;
use crate::http::AdminError;
use crate::shadow::ShadowCommand;

impl NodeBackend {
    /// Refused while the peer has a link here, because it would get everything again at once. Succeeds without an
    /// effect when the order of another node came first.
    pub(super) async fn forget_peer(
        &self,
        name: &str,
        discard: bool,
    ) -> Result<cluster::Forgotten, AdminError> {
        if self.links.departures().phase() == DrainPhase::Left {
            let text = "this node has left the cluster, so all other nodes only seem to be away";
            return Err(AdminError::Refused(text.to_owned()));
        }
        let leaves = self.links.leaves();
        if leaves.is_leaf() {
            return Err(AdminError::Refused("a leaf forgets no node; ask a member".to_owned()));
        }
        if leaves.get(name).is_some() {
            let text = format!("{name} is a leaf; remove it with `outpost leaf rm {name}`");
            return Err(AdminError::Refused(text));
        }
        let peer = NodeId::from_name(name);
        if !discard {
            for feature in &*self.features {
                if let Some(why) = feature.keeps_member(name).await {
                    return Err(AdminError::Refused(why));
                }
            }
        }
        let me = NodeId::from_name(&self.name);
        let members = self.cluster.running().map(|cluster| cluster.status().members);
        let is_member = members.iter().flatten().any(|member| member.name == name);
        let forget = move |shard: &mut Shard, now| {
            let ordered_by = shard.forgotten_by(peer);
            let is_done = !shard.is_peer(peer) && (ordered_by.is_some() || shard.was_peer(peer));
            let forgotten = if is_done {
                (ordered_by != Some(me)).then_some(Forgotten::Unknown)
            } else {
                (shard.is_peer(peer) || is_member).then(|| shard.forget_everywhere(peer, now))
            };
            (forgotten, shard.forgotten_by(peer).is_some(), shard.held_for(peer))
        };
        let answer = self.data_thread.with_durable(forget).await;
        let (forgotten, spreads, held) =
            answer.map_err(|why| AdminError::Unavailable(why.to_string()))?;
        let dropped = match forgotten {
            None => return Err(AdminError::NotFound(format!("no node {name:?} is known here"))),
            Some(Forgotten::Linked) => {
                let text = format!("{name:?} has a link to this node; stop it there first");
                return Err(AdminError::Refused(text));
            }
            Some(Forgotten::Unknown) => 0,
            Some(Forgotten::Gone { dropped }) => dropped,
        };
        if !self.forget_in_other_parts(peer).await {
            let text = "the shadow service is restarting, and forgets the node when it is back";
            return Err(AdminError::Unavailable(text.to_owned()));
        }
        let on_its_disk = self.registry.read(Disks::read).last_count(name);
        Ok(cluster::Forgotten { dropped, held, spreads, on_its_disk })
    }

    /// Tells membership and shadow service. The registry keeps nothing about a node without a link. False when the hub is
    /// down.
    pub(super) async fn forget_in_other_parts(&self, peer: NodeId) -> bool {
        if let Some(cluster) = self.cluster.running() {
            cluster.forget(peer);
        }
        self.shadows.send(ShadowCommand::ForgetPeer(peer)).await
    }
}
