//! The time for which the windows of a rule wait for readings that gather at sites.
//!
//! It follows from the topics that each site may send, and not from the messages that the rule has seen. So a restart changes nothing.

use std::sync::Arc;

use outpost_model::share::filters_overlap;
use outpost_rule_sql::Plan;

/// A site whose readings wait, to travel together.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GatheringSite {
    /// The longest wait of a reading.
    pub wait_ms: u64,
    /// The filters of the topics that it sends.
    pub up: Vec<String>,
}

/// The wait of one rule, with the sites and the hash of the plan that it was found for.
#[derive(Debug, Default)]
pub(crate) struct GatheringWait {
    sites: Arc<[GatheringSite]>,
    plan_hash: u64,
    wait_ms: u64,
}

impl GatheringWait {
    /// The longest wait among the sites that can send to the rule.
    pub fn wait_ms(&mut self, plan: &Plan, sites: &Arc<[GatheringSite]>) -> u64 {
        if !Arc::ptr_eq(&self.sites, sites) || self.plan_hash != plan.hash() {
            let is_read =
                |up: &String| plan.filters().iter().any(|it| filters_overlap(up, it.pattern()));
            let senders = sites.iter().filter(|site| site.up.iter().any(is_read));
            let wait_ms = senders.map(|site| site.wait_ms).max().unwrap_or(0);
            *self = Self { sites: Arc::clone(sites), plan_hash: plan.hash(), wait_ms };
        }
        self.wait_ms
    }
}

#[cfg(test)]
mod tests {
    use outpost_rule_sql::Dialect;

    use super::*;

    #[test]
    fn a_rule_waits_from_its_start_for_the_sites_that_can_send_to_it() {
        let site = |name: &str, wait_ms| GatheringSite { wait_ms, up: vec![format!("{name}/#")] };
        let sites: Arc<[_]> = [site("north", 60_000), site("south", 5_000)].into();
        let mut wait = GatheringWait::default();
        let mut wait_ms = |filter: &str, sites: &Arc<[GatheringSite]>| {
            let sql = format!("SELECT count(*) FROM '{filter}' GROUP BY TUMBLINGWINDOW(ss, 2)");
            wait.wait_ms(&Plan::compile(&sql, Some(Dialect::Aws)).unwrap(), sites)
        };
        assert_eq!(wait_ms("south/meter", &sites), 5_000);
        assert_eq!(wait_ms("cloud/#", &sites), 0);
        assert_eq!(wait_ms("+/meter", &sites), 60_000);
        assert_eq!(wait_ms("+/meter", &sites[1..].into()), 5_000);
    }
}
