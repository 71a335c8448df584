//! The answers for load balancers and for the probes of Kubernetes.

use std::time::Duration;

use outpost_actors::shard::Unready;
use outpost_api::node::ProbeAnswer;
use tokio::time::timeout;

use super::NodeBackend;
use crate::http::Backend as _;

/// A data thread that is silent for so long fails both probes. Shorter: one long turn fails a probe; longer: the prober gives up
/// first, and shows no reason.
const ANSWER_WAIT: Duration = Duration::from_secs(2);

const STANDS_STILL: (&str, &str) = ("stalled", "the data thread does not answer");

impl NodeBackend {
    pub(super) async fn liveness(&self) -> ProbeAnswer {
        match timeout(ANSWER_WAIT, self.data_thread.with(|_, _| ())).await {
            Ok(Ok(())) => ProbeAnswer::passed(),
            _ => ProbeAnswer::failed(STANDS_STILL),
        }
    }

    pub(super) async fn readiness(&self) -> ProbeAnswer {
        let health = self.health();
        if !health.is_ok() {
            return ProbeAnswer::failed((&health.status, "/healthz fails; see `outpost status`"));
        }
        let asked = timeout(ANSWER_WAIT, self.data_thread.with(|shard, _| shard.unready()));
        let Ok(Ok(unready)) = asked.await else { return ProbeAnswer::failed(STANDS_STILL) };
        let is_alone = || self.cluster.running().is_some_and(|it| it.is_its_only_seed());
        ProbeAnswer::failed(match unready {
            None => return ProbeAnswer::passed(),
            Some(Unready::New) if is_alone() => return ProbeAnswer::passed(),
            Some(Unready::New) => {
                ("new", "this member has not met its cluster yet; see `outpost status`")
            }
            Some(Unready::Linking) => ("linking", "the links to the other members are coming up"),
            Some(Unready::SessionsReturn) => {
                ("sessions_return", "the sessions of this member are on their way back")
            }
            Some(Unready::Left) => {
                ("left", "this node has left the cluster, and joins again when it is restarted")
            }
        })
    }
}
