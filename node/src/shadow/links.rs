//! The links to other nodes, as the shadow service uses them.

use outpost_cluster::LinkQuality;
use outpost_membership::PeerFrame;
use outpost_model::NodeId;

/// Calls of the shadow service's thread to the cluster. They must not wait.
pub trait ShadowLinks: Send + Sync + 'static {
    /// The service uses the link with this number from now on.
    fn attach(&self, peer: NodeId, link: u64);
    fn send(&self, peer: NodeId, frame: PeerFrame);
    /// Closes the link to a peer. It is dialled again.
    fn close(&self, peer: NodeId, why: &str);
    fn close_all(&self, why: &str);
    /// The peer's name, for the log.
    fn name(&self, peer: NodeId) -> String;
    fn quality(&self, peer: NodeId) -> Option<LinkQuality>;
}
