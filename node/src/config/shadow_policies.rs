//! The shadow policies as `outpost_shadow` takes them.

use outpost_shadow::{Policies, Policy, PolicyError, PolicyRule, Rules};

use super::keys::{PolicyKind, ShadowPolicy, Shadows};

impl ShadowPolicy {
    pub fn rule(&self) -> Result<PolicyRule, PolicyError> {
        let expiry_ms = (self.expiry_s > 0).then_some(self.expiry_s as u64 * 1_000);
        let policy = match self.policy {
            PolicyKind::Controlled => Policy::Controlled,
            PolicyKind::ReportedOnly => Policy::ReportedOnly,
            PolicyKind::LocalOverride => Policy::LocalOverride { expiry_ms },
        };
        PolicyRule::new(&self.things, &self.path, policy)
    }
}

impl Shadows {
    /// The rules of a checked configuration.
    pub fn rules(&self) -> Rules {
        let rules = self.policy.iter().filter_map(|rule| rule.rule().ok());
        let policies = Policies::new(rules.collect()).unwrap_or_default();
        Rules { strict: self.strict, policies }
    }
}
