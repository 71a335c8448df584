//! The state of the configuration on this node, and of the last push on all nodes.

use outpost_api::config::{ConfigStatus, PushReport, PushState};

use super::Reloader;
use super::push::{self, PUSH_KEY, Push, Report};

impl Reloader {
    /// `peers` has the name of each other node, and whether it is reachable.
    pub fn overview<'a>(&self, peers: impl Iterator<Item = (&'a str, bool)>) -> ConfigStatus {
        let push = push::get::<Push>(&self.registry, PUSH_KEY).map(|push| push.id);
        let mut nodes = Vec::new();
        if let Some(id) = &push {
            nodes.push(self.report(id, &self.live.borrow().node.name, true));
            nodes.extend(peers.map(|(name, is_reachable)| self.report(id, name, is_reachable)));
        }
        let status = self.status();
        ConfigStatus {
            config_sha256: status.sha256,
            disk: status.disk,
            error: status.error,
            push,
            nodes,
            site_pushes: self.site_pushes(),
        }
    }

    fn report(&self, id: &str, name: &str, is_reachable: bool) -> PushReport {
        let report = push::get::<Report>(&self.registry, &push::report_key(name));
        let report = report.filter(|report| report.id.contains(id));
        let state = match &report {
            Some(report) if report.error.is_some() => PushState::Rejected,
            Some(_) => PushState::Applied,
            None if is_reachable => PushState::Pending,
            None => PushState::Away,
        };
        let Report { error, restart, .. } = report.unwrap_or_default();
        PushReport { name: name.to_owned(), state, error, restart }
    }
}
