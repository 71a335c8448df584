//! Keys whose default has become safer since 0.2. A store from that time keeps the earlier defaults, so that an upgrade locks no
//! client out. The node lists a problem for each such key that matters, until the configuration sets the key.

use outpost_security::jwt::is_email;
use outpost_store::disk::DiskStore;
use outpost_store::{Op, Space, Store};
use tracing::warn;

use crate::config::{Access, Config, Effect};
use crate::health::problems::Problems;

/// In `Space::Meta`: the store was created with the safer defaults. A backup has the row too.
pub const SAFE_DEFAULTS_ROW: &[u8] = b"safe_defaults";

pub(crate) struct Key {
    name: &'static str,
    risk: &'static str,
}

pub(crate) const SHADOW_BRIDGES: Key = Key {
    name: "security.shadow_bridges",
    risk: "a client that calls itself a bridge can forge the answers of shadows whose topics it may write; list the user names of the real bridges, or write []",
};

pub(crate) const HARDWARE_PREFIXES: Key = Key {
    name: "security.hardware_prefixes",
    risk: "PREFIX/DEVICE/set can pass a denial of PREFIX/DEVICE/VALUE/set; list the topic_prefix of other nodes' hardware, or write []",
};

const EMAIL_RISK: &str = "an address without email_verified gives rights; write false, or true if the provider verifies every address";
const JWT_EMAIL: Key = Key { name: "security.jwt.trust_email", risk: EMAIL_RISK };
const OIDC_EMAIL: Key = Key { name: "security.oidc.trust_email", risk: EMAIL_RISK };

/// The defaults of one node.
#[derive(Debug, Clone, Default)]
pub struct Defaults {
    /// Present while the earlier defaults apply.
    earlier: Option<Problems>,
}

impl Defaults {
    /// Marks a new store. An unreadable mark counts as present. Blocks.
    pub(crate) fn of(store: &DiskStore, problems: Problems) -> Self {
        if !store.report().created {
            let is_earlier = matches!(store.get(Space::Meta, SAFE_DEFAULTS_ROW), Ok(None));
            return Self { earlier: is_earlier.then_some(problems) };
        }
        let row = Op::Put(Space::Meta, SAFE_DEFAULTS_ROW.into(), vec![1].into());
        if store.submit(vec![row]).is_err() || store.sync_unless_stalled().is_err() {
            warn!(
                "cannot mark the store as new, so the next start may use the security defaults of 0.2; check `outpost status` then"
            );
        }
        Self::default()
    }

    pub(crate) fn trusts_email(&self, key: Option<bool>) -> bool {
        key.unwrap_or(self.earlier.is_some())
    }

    /// Whether the earlier default of a key that is left out applies. The node then has the problem.
    pub(crate) fn excuse(&self, Key { name, risk }: &Key) -> bool {
        let Some(problems) = &self.earlier else { return false };
        problems.set(name, format_args!("the key is not set and keeps its default of 0.2: {risk}"));
        true
    }

    /// Lists the problems that the configuration shows, and clears those of keys that are set. Rights from other sources show
    /// when a client uses them.
    pub(crate) fn review(&self, config: &Config) {
        let Some(problems) = &self.earlier else { return };
        let security = &config.security;
        let has_rule = |effect, fits: fn(&[&str]) -> bool| {
            // Every node of `outpost init` gives its administrators all shadows, so that rule alone is no problem.
            let mut rules = security.acl.iter().filter(|it| {
                it.effect == effect
                    && it.access != Access::Read
                    && (effect == Effect::Deny || it.who != "role:admin")
            });
            rules.any(|rule| fits(&rule.filter.split('/').collect::<Vec<_>>()))
        };
        let denies_value = config.cluster.is_some()
            && has_rule(Effect::Deny, |levels| matches!(levels, [_, _, _, .., "set"]));
        let open_issuers = security.jwt.iter().filter(|jwt| jwt.trust_email.is_none());
        let claims =
            open_issuers.flat_map(|jwt| [&jwt.user_claim, &jwt.roles_claim, &jwt.api_role_claim]);
        let open_provider = security.oidc.as_ref().filter(|oidc| oidc.trust_email.is_none());
        for (key, is_open, matters) in [
            (
                SHADOW_BRIDGES,
                security.shadow_bridges.is_none(),
                has_rule(Effect::Allow, has_answers_of_others),
            ),
            (HARDWARE_PREFIXES, security.hardware_prefixes.is_none(), denies_value),
            (JWT_EMAIL, claims.flatten().any(|claim| is_email(claim)), true),
            (OIDC_EMAIL, open_provider.is_some_and(|oidc| is_email(&oidc.roles_claim)), true),
        ] {
            if !is_open {
                problems.clear(key.name);
            } else if matters {
                self.excuse(&key);
            }
        }
    }
}

/// Whether a filter may match the answers of a shadow that is not the client's own.
fn has_answers_of_others(levels: &[&str]) -> bool {
    match levels {
        [_, _, "%c" | "%u", ..] => false,
        ["$aws", "#"]
        | ["$aws", "things" | "+", "#"]
        | ["$aws", "things" | "+", _, "#"]
        | ["$aws", "things" | "+", _, "shadow" | "+", .., "#"] => true,
        ["$aws", "things" | "+", _, "shadow" | "+", _, .., last] => {
            matches!(*last, "+" | "accepted" | "rejected" | "delta" | "documents")
        }
        _ => false,
    }
}
