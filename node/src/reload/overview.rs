//! The state of the configuration on this node, and of the last push on all nodes.

use serde::{Deserialize, Serialize};

use super::push::{self, PUSH_KEY, Push, Report};
use super::{DiskStatus, Reloader};

#[derive(Debug, Serialize, Deserialize)]
pub struct Overview {
    pub config_sha256: String,
    #[serde(flatten)]
    pub disk: DiskStatus,
    /// The reason why the files are not in force.
    pub error: Option<String>,
    /// Id of the last push or withdrawal.
    pub push: Option<String>,
    /// Empty before the first push.
    pub nodes: Vec<NodeReport>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct NodeReport {
    pub name: String,
    pub state: PushState,
    pub error: Option<String>,
    /// Keys that wait for a restart of this node.
    pub restart: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PushState {
    Applied,
    Rejected,
    /// The node is reachable and has not answered.
    Pending,
    Away,
}

impl Reloader {
    /// `peers` has the name of each other node, and whether it is reachable.
    pub fn overview<'a>(&self, peers: impl Iterator<Item = (&'a str, bool)>) -> Overview {
        let push = push::get::<Push>(&self.registry, PUSH_KEY).map(|push| push.id);
        let mut nodes = Vec::new();
        if let Some(id) = &push {
            nodes.push(self.report(id, &self.live.borrow().node.name, true));
            nodes.extend(peers.map(|(name, is_reachable)| self.report(id, name, is_reachable)));
        }
        let status = self.status();
        Overview {
            config_sha256: status.sha256,
            disk: status.disk,
            error: status.error,
            push,
            nodes,
        }
    }

    fn report(&self, id: &str, name: &str, is_reachable: bool) -> NodeReport {
        let report = push::get::<Report>(&self.registry, &push::report_key(name));
        let report = report.filter(|report| report.id == id);
        let state = match &report {
            Some(report) if report.error.is_some() => PushState::Rejected,
            Some(_) => PushState::Applied,
            None if is_reachable => PushState::Pending,
            None => PushState::Away,
        };
        let Report { error, restart, .. } = report.unwrap_or_default();
        NodeReport { name: name.to_owned(), state, error, restart }
    }
}
