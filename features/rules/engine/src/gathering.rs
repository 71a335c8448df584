//! The time for which the windows of a rule wait for readings that gather at sites.
//!
//! It follows from the topics that each site may send, and not from the messages that the rule has seen. So a restart changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use outpost_model::share::filters_overlap;
use outpost_rule_sql::{Plan, Sources};

/// A site whose readings wait, to travel together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GatheringSite {
    pub id: u64,
    /// The longest wait of a reading.
    pub wait_ms: u64,
    /// The filters of the topics that it sends.
    pub up: Vec<String>,
}

/// The waits of one rule, with the sites and the hash of the plan that they were found for.
#[derive(Debug, Default)]
pub(crate) struct GatheringWait {
    sites: Arc<[GatheringSite]>,
    plan_hash: u64,
    /// The waits of the sites that can send to the rule.
    by_site: BTreeMap<u64, u64>,
    longest_ms: u64,
}

impl GatheringWait {
    pub fn update(&mut self, plan: &Plan, sites: &Arc<[GatheringSite]>) {
        if Arc::ptr_eq(&self.sites, sites) && self.plan_hash == plan.hash() {
            return;
        }
        let is_read =
            |up: &String| plan.filters().iter().any(|it| filters_overlap(up, it.pattern()));
        let senders = sites.iter().filter(|site| site.up.iter().any(is_read));
        let by_site: BTreeMap<_, _> = senders.map(|site| (site.id, site.wait_ms)).collect();
        let longest_ms = by_site.values().copied().max().unwrap_or(0);
        *self = Self { sites: Arc::clone(sites), plan_hash: plan.hash(), by_site, longest_ms };
    }

    /// As for a site that is away, a window with the messages of one node waits only for that node, unless the rule has one group.
    pub fn wait_ms(&self, sources: Sources, has_one_group: bool) -> u64 {
        match sources {
            _ if has_one_group => self.longest_ms,
            Sources::Several => self.longest_ms,
            Sources::Node(node) => self.by_site.get(&node).copied().unwrap_or(0),
            Sources::Local => 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use outpost_rule_sql::Dialect;

    use super::*;

    #[test]
    fn a_rule_waits_from_its_start_for_the_sites_that_can_send_to_it() {
        let site =
            |id, name: &str, wait_ms| GatheringSite { id, wait_ms, up: vec![format!("{name}/#")] };
        let sites: Arc<[_]> = [site(1, "north", 60_000), site(2, "south", 5_000)].into();
        let mut wait = GatheringWait::default();
        let mut longest_ms = |filter: &str, sites: &Arc<[GatheringSite]>| {
            let sql = format!("SELECT count(*) FROM '{filter}' GROUP BY TUMBLINGWINDOW(ss, 2)");
            wait.update(&Plan::compile(&sql, Some(Dialect::Aws)).unwrap(), sites);
            wait.wait_ms(Sources::Local, true)
        };
        assert_eq!(longest_ms("south/meter", &sites), 5_000);
        assert_eq!(longest_ms("cloud/#", &sites), 0);
        assert_eq!(longest_ms("+/meter", &sites[1..].into()), 5_000);
        assert_eq!(longest_ms("+/meter", &sites), 60_000);
        let groups = [Sources::Local, Sources::Node(2), Sources::Node(3), Sources::Several];
        assert_eq!(groups.map(|sources| wait.wait_ms(sources, false)), [0, 5_000, 0, 60_000]);
    }
}
