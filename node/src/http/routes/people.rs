//! `/api/v1/people` and `/api/v1/access/rules`. A change is answered with 200 once it is durable and in force here.

use std::fmt::Display;

use actix_web::HttpResponse;
use actix_web::web::{self, Data, Query, ServiceConfig};
use outpost_api::access::{
    AccessChanged, AddAccessRuleQuery, AddPerson, NewAccessRule, NewPassword, NewPerson,
    PersonQuery, PersonRights, RemoveAccessRuleQuery, RuleAccess, RuleEffect,
};
use outpost_devices::{Change, Fleet};
use outpost_security::devices::{Device, KeyHash, check_name};
use serde::de::DeserializeOwned;

use super::keys::api_role;
use crate::auth::api_keys;
use crate::auth::gate::NodeGate;
use crate::auth::stored::{self, Password, Person};
use crate::config::{Access, Acl, Config, Effect};
use crate::http::error::{self, ApiError, Body, BodyMax, method_not_allowed, within};
use crate::http::typed::{self, answer};
use crate::http::{AuditDetail, Guard};
use crate::registry::{OfHub, RegistryError};
use crate::removals::Removals;
use crate::system::random;

/// People in the store of a cluster. A further one is refused. Users of the configuration and devices do not count.
pub const STORED_PEOPLE_MAX: usize = 1_000;

/// Access rules in the store of a cluster. A further one is refused. A rule with `%u` serves any number of devices.
pub const STORED_RULES_MAX: usize = 1_000;

/// Longest `who` and `filter` of a stored access rule, together. Higher: more memory on every node.
pub const STORED_RULE_BYTES_MAX: usize = 4_096;

const PASSWORD_CHARS_MIN: usize = 8;

type Answer = Result<HttpResponse, ApiError>;

pub(super) fn routes(app: &mut ServiceConfig) {
    let only = method_not_allowed;
    app.service(
        web::resource("/api/v1/people")
            .post(add)
            .put(set_rights)
            .delete(remove)
            .default_service(only("POST, PUT, DELETE")),
    )
    .service(
        web::resource("/api/v1/people/password").post(set_password).default_service(only("POST")),
    )
    .service(
        web::resource("/api/v1/access/rules")
            .post(add_rule)
            .delete(remove_rule)
            .default_service(only("POST, DELETE")),
    );
}

async fn add(guard: Data<Guard>, gate: Data<NodeGate>, max: Data<BodyMax>, body: Body) -> Answer {
    let NewPerson { name, password, api_role: role, roles } = parse(body, **max)?;
    if check_name(&name).is_err() || name.contains([':', '*', '?']) || name.starts_with('$') {
        return Err(invalid(
            "a name has 1 to 256 bytes, no spaces and none of / + # : * ?, and does not begin with $",
        ));
    }
    let roles = checked_roles(roles.unwrap_or_default())?;
    let _deciding = within(guard.deciding.lock()).await?;
    let registry = &guard.node.registry;
    if gate.has_account(&name) || stored::person(registry, &name).is_some() {
        return Err(conflict(format!("a person or device is named {name:?}; choose another name")));
    }
    if stored::people(registry).len() >= STORED_PEOPLE_MAX {
        return Err(conflict(format!(
            "there are {STORED_PEOPLE_MAX} stored people (STORED_PEOPLE_MAX); remove some"
        )));
    }
    let person = Person { id: random::nonce(), api_role: role.map(api_role), roles };
    let rows = vec![
        stored::row(person.password_key(&name), &hashed(password).await?),
        stored::row(stored::person_key(&name), &person),
        stored::has_people_row(),
    ];
    in_force(gate, registry.replace(rows).await).await?;
    Ok(person_changed(&guard, name, &person))
}

async fn set_rights(
    guard: Data<Guard>,
    gate: Data<NodeGate>,
    Query(PersonQuery { name }): Query<PersonQuery>,
    max: Data<BodyMax>,
    body: Body,
) -> Answer {
    let PersonRights { api_role: role, roles } = parse(body, **max)?;
    let roles = checked_roles(roles)?;
    let _deciding = within(guard.deciding.lock()).await?;
    if stored::configured(&guard.config(), &name).is_some() {
        return Err(of_configuration(&name));
    }
    let person = Person { api_role: role.map(api_role), roles, ..find(&guard, &name)? };
    // An update loses to a removal on another node.
    let rows = vec![stored::row(stored::person_key(&name), &person)];
    in_force(gate, guard.node.registry.write(rows).await).await?;
    Ok(person_changed(&guard, name, &person))
}

async fn remove(
    guard: Data<Guard>,
    gate: Data<NodeGate>,
    removals: Data<Removals>,
    Query(PersonQuery { name }): Query<PersonQuery>,
) -> Answer {
    let _deciding = within(guard.deciding.lock()).await?;
    let person = find(&guard, &name)?;
    let registry = &guard.node.registry;
    let keys = api_keys::made_by(registry, &person.id);
    let mut rows = vec![(stored::person_key(&name), None), (person.password_key(&name), None)];
    rows.extend(keys.iter().map(|key| (api_keys::row_key(key), None)));
    let mut warnings = Vec::new();
    if !keys.is_empty() {
        warnings
            .push(format!("the API keys that {name} has made are revoked: {}", keys.join(", ")));
    }
    // A user of the configuration hides the person, and keeps the name with its data.
    if stored::configured(&guard.config(), &name).is_none() {
        let hash = stored::user(&guard.config(), registry, &name).and_then(|user| user.password);
        let secret = hash.unwrap_or_else(|| person.id.clone());
        rows.push(Fleet::remove_account(&name, secret.as_bytes(), removals.now_ms()));
        rows.push(stored::left_row(&person));
        warnings.extend(withdraw_rights(&guard, &name, &mut rows));
    }
    removals.write(rows).await.map_err(ApiError::unavailable)?;
    in_force(gate, Ok(())).await?;
    let detail = warnings.join("; ");
    Ok(changed(name, warnings, detail))
}

/// Adds the removal of the stored rules that allow something to this name alone. Returns a sentence about them.
fn withdraw_rights(guard: &Guard, name: &str, rows: &mut Vec<Change>) -> Option<String> {
    let registry = &guard.node.registry;
    let who = format!("user:{name}");
    let (own, others): (Vec<_>, Vec<_>) =
        stored::rules(registry).into_iter().partition(|(id, row)| {
            row.rule.who == who
                && row.rule.effect == Effect::Allow
                && !stored::is_rule_of_hub(registry, id)
        });
    if own.is_empty() {
        return None;
    }
    let listed = own.iter().map(|(_, row)| described(&row.rule)).collect::<Vec<_>>().join(", ");
    if others.is_empty() && guard.config().acl().is_none() {
        return Some(format!(
            "these access rules stay for now, because without any rule every client could use every topic: {listed}"
        ));
    }
    rows.extend(own.iter().map(|(id, _)| (stored::rule_key(id), None)));
    Some(format!("these access rules are removed: {listed}"))
}

async fn set_password(
    guard: Data<Guard>,
    gate: Data<NodeGate>,
    Query(PersonQuery { name }): Query<PersonQuery>,
    max: Data<BodyMax>,
    body: Body,
) -> Answer {
    let NewPassword { password } = parse(body, **max)?;
    let _deciding = within(guard.deciding.lock()).await?;
    let key = match stored::configured(&guard.config(), &name) {
        Some(user) => stored::password_key_of(user)
            .map_err(|why| conflict(format!("cannot read the password_file of {name:?}: {why}")))?,
        None => find(&guard, &name)?.password_key(&name),
    };
    let rows = vec![stored::row(key, &hashed(password).await?)];
    in_force(gate, guard.node.registry.replace(rows).await).await?;
    Ok(changed(name, Vec::new(), String::new()))
}

async fn add_rule(
    guard: Data<Guard>,
    gate: Data<NodeGate>,
    query: Query<AddAccessRuleQuery>,
    max: Data<BodyMax>,
    body: Body,
) -> Answer {
    let rule = checked_rule(parse(body, **max)?)?;
    let _deciding = within(guard.deciding.lock()).await?;
    let registry = &guard.node.registry;
    let id = stored::rule_id(&rule);
    let rules = stored::rules(registry);
    if rules.iter().any(|(other, _)| *other == id) {
        return Err(conflict("this rule exists"));
    }
    if rules.len() >= STORED_RULES_MAX {
        return Err(conflict(format!(
            "there are {STORED_RULES_MAX} stored access rules (STORED_RULES_MAX); remove some"
        )));
    }
    if rules.is_empty() && guard.config().acl().is_none() && !query.force {
        return Err(conflict(
            "this is the first access rule, so clients will be refused every topic that no rule allows; force=true adds it",
        ));
    }
    let detail = described(&rule);
    let warning = stored::over(&guard.config(), registry).subject_warning(&rule.who);
    let row = stored::Rule::new(&guard.config(), registry, rule, guard.node.clock.now_ms());
    in_force(gate, registry.replace(vec![stored::row(stored::rule_key(&id), &row)]).await).await?;
    Ok(changed(id, Vec::from_iter(warning), detail))
}

async fn remove_rule(
    guard: Data<Guard>,
    gate: Data<NodeGate>,
    Query(RemoveAccessRuleQuery { id, force }): Query<RemoveAccessRuleQuery>,
) -> Answer {
    let _deciding = within(guard.deciding.lock()).await?;
    let registry = &guard.node.registry;
    let config = guard.config();
    let rules = stored::rules(registry);
    let Some((_, row)) = rules.iter().find(|(other, _)| *other == id) else {
        let message =
            format!("there is no stored access rule {id:?}; GET /api/v1/access lists the ids");
        return Err(ApiError::new(404, message));
    };
    if stored::is_rule_of_hub(registry, &id) {
        return Err(OfHub(format!("the access rule {id}")).into());
    }
    if rules.len() == 1 && config.acl().is_none() && !force {
        return Err(conflict(
            "this is the last access rule, so every client could use every topic; force=true removes it",
        ));
    }
    in_force(gate, registry.replace(vec![(stored::rule_key(&id), None)]).await).await?;
    Ok(changed(id, Vec::new(), described(&row.rule)))
}

fn parse<T: DeserializeOwned>(body: Body, max: BodyMax) -> Result<T, ApiError> {
    typed::json(&error::body(body, max)?)
}

/// People and devices have the same roles.
fn checked_roles(roles: Vec<String>) -> Result<Vec<String>, ApiError> {
    Device::new(KeyHash([0; 32]), &roles, None, None).map_err(invalid)?;
    Ok(roles)
}

fn checked_rule(new: NewAccessRule) -> Result<Acl, ApiError> {
    let NewAccessRule { effect, who, access, filter, priority } = new;
    if who.len() + filter.len() > STORED_RULE_BYTES_MAX {
        return Err(invalid(format!(
            "who and filter have over {STORED_RULE_BYTES_MAX} bytes (STORED_RULE_BYTES_MAX)"
        )));
    }
    let effect = if effect == RuleEffect::Allow { Effect::Allow } else { Effect::Deny };
    let access = match access {
        RuleAccess::Read => Access::Read,
        RuleAccess::Write => Access::Write,
        RuleAccess::Readwrite => Access::ReadWrite,
    };
    let priority = priority.unwrap_or_default();
    let rule = Acl { effect, who, access, filter, priority, listeners: None };
    stored::check(&rule).map_err(invalid)?;
    Ok(rule)
}

async fn hashed(password: String) -> Result<Password, ApiError> {
    if password.chars().count() < PASSWORD_CHARS_MIN {
        return Err(invalid(format!("a password has at least {PASSWORD_CHARS_MIN} characters")));
    }
    let made = within(web::block(move || Password::new(&password))).await?;
    made.map_err(ApiError::unavailable)?.map_err(invalid)
}

fn find(guard: &Guard, name: &str) -> Result<Person, ApiError> {
    stored::person(&guard.node.registry, name).ok_or_else(|| {
        match stored::configured(&guard.config(), name) {
            Some(_) => of_configuration(name),
            None => ApiError::new(404, format!("there is no stored person {name:?}")),
        }
    })
}

/// The next login and the next message are judged by the written rows.
async fn in_force(
    gate: Data<NodeGate>,
    written: Result<(), RegistryError>,
) -> Result<(), ApiError> {
    written.map_err(ApiError::unavailable)?;
    let refreshed = within(web::block(move || gate.refresh_stored())).await?;
    refreshed.map_err(ApiError::unavailable)?.map_err(ApiError::unavailable)
}

fn person_changed(guard: &Guard, name: String, person: &Person) -> HttpResponse {
    let config = guard.config();
    let all: &Config = &stored::over(&config, &guard.node.registry);
    let warnings = all.role_warnings(person.roles.iter().map(String::as_str));
    let role = person.api_role.map_or("none".to_owned(), |role| role.to_string());
    changed(name, warnings, format!("api_role={role}"))
}

fn changed(changed: String, warnings: Vec<String>, detail: String) -> HttpResponse {
    let mut response = answer::<AddPerson>(&AccessChanged { changed, warnings });
    response.extensions_mut().insert(AuditDetail(detail));
    response
}

fn described(rule: &Acl) -> String {
    rule.as_rule().map_or_default(|rule| rule.to_string())
}

fn of_configuration(name: &str) -> ApiError {
    conflict(format!("{name:?} is a [[security.user]]; change this user in the configuration"))
}

fn conflict(why: impl Display) -> ApiError {
    ApiError::new(409, why.to_string())
}

fn invalid(why: impl Display) -> ApiError {
    ApiError::bad_request(format!("{why}; nothing was changed"))
}
