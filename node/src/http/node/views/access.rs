//! People, roles, rules and token issuers, without any credentials.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::config::{Config, Role, Security};

/// Clients, roles and rules of dynsec in the overview, each. `mosquitto_ctrl` lists all. Higher: a larger answer.
pub const DYNSEC_SHOWN_MAX: usize = 1_000;

pub(super) fn overview(config: &Config, dynsec: &outpost_dynsec::State) -> Value {
    let security = &config.security;
    let members: Vec<_> = dynsec.roles_by_client().take(DYNSEC_SHOWN_MAX).collect();
    let issuers = security
        .jwt
        .iter()
        .map(|jwt| json!({ "issuer": jwt.issuer, "audience": jwt.audience, "roles": jwt.roles }));
    json!({
        "open": config.acl().is_none() && members.is_empty(),
        "anonymous": config.anonymous(),
        "people": people(security, dynsec, &members),
        "roles": roles(security, dynsec, &members),
        "rules": rules(security, dynsec),
        "issuers": issuers.collect::<Value>(),
    })
}

/// Clients of dynsec with their roles.
type Members<'a> = [(&'a str, BTreeSet<&'a str>)];

fn people(security: &Security, dynsec: &outpost_dynsec::State, members: &Members<'_>) -> Value {
    let users = security.user.iter().map(|user| {
        json!({
            "name": user.name, "api_role": user.api_role, "roles": user.roles,
            "client_ids": user.client_ids, "source": "config",
        })
    });
    let clients = members.iter().map(|(name, roles)| {
        let ids = dynsec.client(name).map(|client| client.client_id.as_slice());
        json!({ "name": name, "api_role": null, "roles": roles, "client_ids": ids, "source": "dynsec" })
    });
    users.chain(clients).collect()
}

/// A role of the configuration exists as soon as anything names it.
fn roles(security: &Security, dynsec: &outpost_dynsec::State, members: &Members<'_>) -> Value {
    let mut names: BTreeSet<&str> = security.role.iter().map(|role| &*role.name).collect();
    names.extend(security.user.iter().flat_map(|user| &user.roles).map(String::as_str));
    names.extend(security.jwt.iter().flat_map(|jwt| &jwt.roles).map(String::as_str));
    names.extend(security.acl.iter().filter_map(|rule| rule.who.strip_prefix("role:")));
    let configured = names.into_iter().map(|name| {
        let users = security.user.iter().filter(|user| user.roles.iter().any(|role| role == name));
        let people: Value = users.map(|user| &*user.name).collect();
        let mount = security.role.iter().find(|role| role.name == name).and_then(Role::prefix);
        json!({ "name": name, "mount_point": mount, "people": people, "source": "config" })
    });
    let dynamic = dynsec.role_names().take(DYNSEC_SHOWN_MAX).map(|name| {
        let clients = members.iter().filter(|(_, roles)| roles.contains(name));
        let people: Value = clients.map(|(client, _)| *client).collect();
        json!({ "name": name, "mount_point": null, "people": people, "source": "dynsec" })
    });
    configured.chain(dynamic).collect()
}

fn rules(security: &Security, dynsec: &outpost_dynsec::State) -> Value {
    let configured = security.acl.iter().zip(1..).map(|(rule, number)| {
        json!({
            "number": number, "effect": rule.effect, "who": rule.who,
            "access": rule.access, "filter": rule.filter, "source": "config",
        })
    });
    let dynamic = dynsec.acls().take(DYNSEC_SHOWN_MAX).map(|(role, acl)| {
        let effect = if acl["allow"] == true { "allow" } else { "deny" };
        json!({
            "number": null, "effect": effect, "who": format!("role:{role}"),
            "access": acl["acltype"], "filter": acl["topic"], "source": "dynsec",
        })
    });
    configured.chain(dynamic).collect()
}
