//! Counts of API requests by route pattern, method and success.

use std::collections::BTreeMap;

use outpost_security::api::Policy;
use parking_lot::Mutex;
use serde_json::{Value, json};

/// Route and method come from the table of policies, so clients cannot add label values.
#[derive(Default)]
pub(in crate::http) struct RequestCounts(Mutex<BTreeMap<(&'static str, &'static str), Outcomes>>);

#[derive(Default)]
struct Outcomes {
    succeeded: u64,
    failed: u64,
}

impl RequestCounts {
    pub fn count(&self, policy: Option<&Policy>, is_success: bool) {
        let route = policy.map_or(("other", "other"), |policy| (policy.path, policy.method));
        let mut counts = self.0.lock();
        let outcomes = counts.entry(route).or_default();
        outcomes.succeeded += u64::from(is_success);
        outcomes.failed += u64::from(!is_success);
    }

    pub fn to_json(&self) -> Value {
        let mut counts = json!({ "by_route": {} });
        for ((route, method), outcomes) in &*self.0.lock() {
            counts["by_route"][route]["by_method"][method]["by_success"] =
                json!({ "true": outcomes.succeeded, "false": outcomes.failed });
        }
        counts
    }
}
