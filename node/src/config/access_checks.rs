//! Checks of roles, of the dynsec file, and of access rules that can never decide.

use std::collections::BTreeSet;

use outpost_model::topic::check_name;
use outpost_security::acl::{self, Who, hidden_rules};

use super::{Checks, Config};
use crate::auth::dynsec::read_file;

impl Checks<'_> {
    pub(super) fn access(&mut self, config: &Config) {
        self.roles(config);
        self.dynsec_file(config);
        if !self.has_issue("security.acl") {
            self.idle_rules(config);
        }
    }

    fn roles(&mut self, config: &Config) {
        let mut names = BTreeSet::new();
        for (index, role) in config.security.role.iter().enumerate() {
            let key = |name: &str| format!("security.role[{index}].{name}");
            if !names.insert(&role.name) {
                self.wrong(&key("name"), format!("role {:?} stands twice", role.name), "");
            }
            if let Some(mount) = &role.mount_point
                && (check_name(mount).is_err() || mount.starts_with('$') || mount.contains('%'))
            {
                let help = "write a plain topic without wildcards, placeholders or a leading $, like \"tenants/acme/\"";
                self.wrong(&key("mount_point"), format!("{mount:?} is no mount point"), help);
            }
        }
    }

    fn dynsec_file(&mut self, config: &Config) {
        let Some(path) = &config.security.dynsec_file else { return };
        if !path.exists() {
            let message = "is missing; a start creates it, unless the store has dynsec changes";
            self.warn("security.dynsec_file", format!("{} {message}", path.display()));
        } else if let Err(why) = read_file(path) {
            self.absent("security.dynsec_file", why);
        }
    }

    fn idle_rules(&mut self, config: &Config) {
        let Some(acl) = config.acl() else { return };
        let name = |index: usize| format!("rule {} ({})", index + 1, acl.rules[index]);
        let mut warn = |index: usize, why: &str| {
            self.warn(
                &format!("security.acl[{index}].filter"),
                format!("{} never decides: {why}", name(index)),
            );
        };
        for (index, hiders) in hidden_rules(&acl.rules) {
            let hiders: Vec<_> = hiders.into_iter().map(name).collect();
            warn(index, &format!("it is hidden by {}", hiders.join(" and ")));
        }
        for (index, rule) in acl.rules.iter().enumerate() {
            if rule.who == Who::Anonymous && !acl.anonymous {
                warn(index, "no listener admits anonymous clients");
            } else if rule.who == Who::Anonymous && rule.filter.contains("%u") {
                warn(index, "anonymous clients have no user name for %u");
            } else if rule.access == acl::Access::Write && rule.filter.starts_with("$SYS/") {
                warn(index, "only the node publishes below $SYS/");
            } else if ["%U", "%C", "${username}", "${clientid}"]
                .iter()
                .any(|text| rule.filter.split('/').any(|level| level == *text))
            {
                warn(index, "the placeholders are %u and %c");
            }
        }
    }
}
