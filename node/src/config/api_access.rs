//! Keys and checks for token issuers and for access to the API.

use std::collections::BTreeSet;
use std::path::PathBuf;

use outpost_model::Role;
use outpost_model::ServerUrl;
use outpost_security::acl::Who;
use outpost_security::api::ApiRole;
use outpost_security::api::proxies::Network;
use outpost_security::devices::{Device, DeviceFile};
use outpost_security::jwt::is_algorithm;

use super::cross::who;
use super::schema::Rule::{Range, Required};
use super::schema::{Kind, Setting, section};
use super::{Acl, Checks, Config, DEFAULT_ROLE, ListenHttp, Listener, closest};

/// Unknown roles with a warning each. A last warning counts the others.
const ROLES_SHOWN: usize = 10;

section! {
    /// An issuer of JSON Web Tokens.
    pub struct Jwt {
        /// The `iss` of its tokens, character for character.
        pub issuer: String = String::new(), if Required;
        /// A name that `aud` must contain. With a name that other services use, their tokens work here too.
        /// Give `audience`, `audiences`, or both.
        pub audience: String = String::new();
        /// Further such names. One of all the names is enough.
        pub audiences: Option<Vec<String>> = None;
        /// Claim with the audience: `client_id` for the access tokens of Cognito, which have no `aud`. Left out: `aud`.
        pub audience_claim: Option<String> = None;
        /// The value that Cognito's claim `token_use` must have: `access` or `id`. Left out: the claim is not checked.
        pub token_use: Option<String> = None;
        /// Claim with the user name, such as `preferred_username`. Choose one that users cannot change. Left out: `sub`.
        pub user_claim: Option<String> = None;
        /// HTTPS address of the issuer's key set. Give one of `jwks_url`, `jwks_file`, `key_file` and `secret_file`.
        pub jwks_url: Option<String> = None;
        /// CA certificates (PEM) for `jwks_url`. Left out: those of the system.
        pub cafile: Option<PathBuf> = None;
        /// `none` for a direct connection to `jwks_url`, or the address of another proxy. Left out: as in `[proxy]`.
        pub proxy: Option<String> = None;
        /// File with a key set (RFC 7517).
        pub jwks_file: Option<PathBuf> = None;
        /// File with public keys or certificates (PEM).
        pub key_file: Option<PathBuf> = None;
        /// File with a shared secret of at least 32 bytes in its first line. Every node that has it can sign tokens.
        pub secret_file: Option<PathBuf> = None;
        /// The only algorithm, such as `PS256`. Left out: each key's `alg`, else RS256, ES256, ES384, EdDSA or HS256 by
        /// the type of the key.
        pub algorithm: Option<String> = None;
        /// Seconds of tolerance for `exp` and `nbf`. Lower: fresh tokens fail when clocks differ; higher: tokens work
        /// longer than issued.
        pub leeway_s: u32 = 30, if Range(0, 3_600);
        /// Text before the user name of a token. It keeps the names of several issuers apart, so each of them needs this key.
        pub user_prefix: String = String::new();
        /// Admits any client id. `false`: the client id must be the user name, so that rules with `%c` hold.
        pub any_client_id: bool = false;
        /// Roles of all its tokens, for access rules with `role:NAME`.
        pub roles: Vec<String> = Vec::new();
        /// Claim with further roles for access rules, such as `realm_access.roles`. Left out: tokens bring no roles.
        pub roles_claim: Option<String> = None;
        /// Claim with `viewer`, `operator` or `admin` for the HTTP API. Left out: tokens have no API role.
        pub api_role_claim: Option<String> = None;
        /// Vouches that the provider verifies each `email`, although it sends no `email_verified`. Left out: `false`.
        pub trust_email: Option<bool> = None;
    }
}

impl Jwt {
    /// The names of `audience` and `audiences`.
    pub fn all_audiences(&self) -> Vec<&str> {
        let names = [&self.audience].into_iter().chain(self.audiences.iter().flatten());
        names.map(String::as_str).filter(|name| !name.is_empty()).collect()
    }

    /// Whether a token can have the user name or the role of an access rule.
    fn can_name(&self, who: &Who) -> bool {
        match who {
            Who::User(name) => name.starts_with(&self.user_prefix),
            Who::Role(name) => self.roles_claim.is_some() || self.roles.contains(name),
            _ => false,
        }
    }
}

impl Setting for ApiRole {
    fn kind() -> Kind {
        Kind::Choice(&ApiRole::NAMES)
    }
}

impl Config {
    /// Whether a token or the login service can give the user name or the role of an access rule.
    pub(super) fn is_named_elsewhere(&self, who: &Who) -> bool {
        let by_service = |service: &super::LoginService| match who {
            Who::Role(name) => service.roles.contains(name),
            who => matches!(who, Who::User(_)),
        };
        self.security.jwt.iter().any(|jwt| jwt.can_name(who))
            || self.security.login_service.as_ref().is_some_and(by_service)
    }

    /// Warnings about roles that grant nothing, because no access rule and no `[[security.role]]` names them.
    pub fn role_warnings<'a>(&self, roles: impl IntoIterator<Item = &'a str>) -> Vec<String> {
        let known = self.granting_roles();
        let unknown: BTreeSet<&str> =
            roles.into_iter().filter(|role| !known.contains(role)).collect();
        let warning = |role: &&str| {
            let advice = match closest(role, known.iter().copied()) {
                Some(close) => format!("did you mean {close:?}?"),
                None => "if that is intended, name it in a [[security.role]]".to_owned(),
            };
            format!("no access rule names the role {role:?}, so it grants nothing; {advice}")
        };
        let mut warnings: Vec<_> = unknown.iter().take(ROLES_SHOWN).map(warning).collect();
        if unknown.len() > ROLES_SHOWN {
            warnings.push(format!("{} more roles grant nothing", unknown.len() - ROLES_SHOWN));
        }
        warnings
    }

    /// A warning about the subject of a new access rule, if that is a role which looks like a typing error.
    pub fn subject_warning(&self, who: &str) -> Option<String> {
        let role = who.strip_prefix("role:")?;
        let mut known = self.granting_roles();
        known.extend(self.security.user.iter().flat_map(|user| &user.roles).map(String::as_str));
        let close = closest(role, known.iter().copied()).filter(|_| !known.contains(role))?;
        Some(format!("no person and no other rule has the role {role:?}; did you mean {close:?}?"))
    }

    fn granting_roles(&self) -> BTreeSet<&str> {
        let security = &self.security;
        let of_rules = security.acl.iter().filter_map(|rule| rule.who.strip_prefix("role:"));
        let declared = security.role.iter().map(|role| role.name.as_str());
        of_rules.chain(declared).chain([DEFAULT_ROLE]).collect()
    }

    /// [`Config::role_warnings`] for all devices of a file.
    pub fn role_warnings_of(&self, file: &DeviceFile) -> Vec<String> {
        self.role_warnings(roles_in(file).iter().map(|role| &**role))
    }

    /// Warnings about access rules for a user or role that neither the configuration nor the device file has.
    pub fn rule_warnings(&self, file: &DeviceFile) -> Vec<String> {
        let security = &self.security;
        let has_certified_names = self.listeners().iter().any(Listener::has_names);
        let of_devices = roles_in(file);
        let is_known = |who: &Who| match who {
            _ if self.is_named_elsewhere(who) => true,
            Who::User(name) => {
                has_certified_names
                    || name.contains('*')
                    || file.record(name).is_some()
                    || security.user.iter().any(|user| user.name == *name)
            }
            Who::Role(name) => {
                name == DEFAULT_ROLE
                    || of_devices.contains(name.as_str())
                    || security.role.iter().any(|role| role.name == *name)
                    || security.user.iter().any(|user| user.roles.contains(name))
            }
            _ => true,
        };
        let rules = security.acl.iter().zip(1..);
        let unknown = rules.filter(|(rule, _)| who(&rule.who).is_some_and(|who| !is_known(&who)));
        let advice = "check the spelling, unless it is meant for devices in the store";
        let warning = |(rule, number): (&Acl, usize)| {
            format!(
                "rule {number} is for {:?}, which fits no user and no device here; {advice}",
                rule.who
            )
        };
        unknown.map(warning).collect()
    }

    /// Whether the configuration has any credentials for the API.
    pub fn has_api_login(&self) -> bool {
        self.listen.http.token_file.is_some()
            || !self.security.jwt.is_empty()
            || self.security.oidc.is_some()
            || self.security.user.iter().any(|user| user.api_role.is_some())
    }
}

impl ListenHttp {
    /// Scheme, host and port of `public_url`.
    pub fn public_origin(&self) -> Option<String> {
        scheme_and_host(self.public_url.as_deref()?)
            .map(|(scheme, host)| format!("{scheme}://{host}"))
    }
}

pub(super) fn check(config: &Config, checks: &mut Checks<'_>) {
    let http = &config.listen.http;
    if let Some(url) = http.public_url.as_ref().filter(|_| http.public_origin().is_none()) {
        checks.wrong(
            "listen.http.public_url",
            format!("{url:?} is no URL"),
            "like \"https://outpost.example\"",
        );
    }
    proxies("listen.http.trusted_proxies", &http.trusted_proxies, checks);
    for (index, listener) in config.listener.iter().enumerate() {
        let key = format!("listener[{index}].trusted_proxies");
        proxies(&key, &listener.trusted_proxies, checks);
        if !listener.trusted_proxies.is_empty() && !listener.transport.has_websocket() {
            checks.wrong(&key, "only WebSocket has HTTP headers", "use proxy_protocol = true");
        }
    }
    for (index, jwt) in config.security.jwt.iter().enumerate() {
        let key = |name: &str| format!("security.jwt[{index}].{name}");
        let earlier = &config.security.jwt[..index];
        if earlier.iter().any(|other| other.issuer == jwt.issuer) {
            checks.wrong(&key("issuer"), format!("{:?} is there twice", jwt.issuer), "");
        } else {
            shared_names(index, &config.security.jwt, checks);
        }
        for (name, message, help) in mistakes(jwt) {
            if !checks.has_issue(&key(name)) {
                checks.wrong(&key(name), message, help);
            }
        }
    }
}

/// An issuer that can issue the user names of another one gets the rights and sessions of those users. So no default decides that.
fn shared_names(index: usize, issuers: &[Jwt], checks: &mut Checks<'_>) {
    let jwt = &issuers[index];
    let mut others = issuers.iter().filter(|other| other.issuer != jwt.issuer);
    let Some(other) = others.find(|other| other.user_prefix.starts_with(&jwt.user_prefix)) else {
        return;
    };
    let key = format!("security.jwt[{index}].user_prefix");
    let risk = format!("this issuer can issue the user names of {:?}", other.issuer);
    if jwt.user_prefix.is_empty() && !checks.is_given(&key) {
        let help = "give each issuer its own prefix, or write user_prefix = \"\" if both have the same users";
        checks.wrong(&key, format!("is missing, and {risk}"), help);
    } else if !jwt.user_prefix.is_empty() {
        checks.warn(&key, format!("{risk}; let no prefix begin with another one"));
    }
}

fn roles_in(file: &DeviceFile) -> BTreeSet<Role> {
    let mut roles = BTreeSet::new();
    for device in file.after("").filter_map(|(_, record)| Device::from_record(record)) {
        roles.extend(device.roles.iter().cloned());
    }
    roles
}

fn proxies(key: &str, trusted: &[String], checks: &mut Checks<'_>) {
    for text in trusted {
        match text.parse::<Network>() {
            Ok(network) if network.is_everybody() => {
                checks.warn(key, format!("with {text:?}, every visitor can claim any address"));
            }
            Ok(_) => {}
            Err(why) => checks.wrong(key, format!("{text:?} {why}"), ""),
        }
    }
}

/// Warns of roles that no rule names, and of names that look like a typing error.
pub(super) fn unknown_names(config: &Config, checks: &mut Checks<'_>) {
    let security = &config.security;
    let of_users = security.user.iter().map(|user| &user.roles).enumerate();
    let of_issuers = security.jwt.iter().map(|jwt| &jwt.roles).enumerate();
    let lists = of_users.map(|list| ("user", list)).chain(of_issuers.map(|list| ("jwt", list)));
    let of_service = security.login_service.iter().flat_map(|service| &service.roles);
    let mut given: BTreeSet<_> = of_service.map(String::as_str).collect();
    for (section, (index, roles)) in lists {
        given.extend(roles.iter().map(String::as_str));
        // Without rules no role grants anything, and a mistaken rule has its own issue.
        if !security.acl.is_empty() && !checks.has_issue("security.acl") {
            for warning in config.role_warnings(roles.iter().map(String::as_str)) {
                checks.warn(&format!("security.{section}[{index}].roles"), warning);
            }
        }
    }
    given.extend(security.acl.iter().filter_map(|rule| rule.who.strip_prefix("role:")));
    for (index, role) in security.role.iter().enumerate() {
        let close = closest(&role.name, given.iter().copied());
        if let Some(close) = close.filter(|_| !given.contains(&*role.name))
            && security.role.iter().all(|other| other.name != close)
        {
            let message = format!("no user and no rule has this role; did you mean {close:?}?");
            checks.warn(&format!("security.role[{index}].name"), message);
        }
    }
    for (index, rule) in security.acl.iter().enumerate() {
        let key = format!("security.acl[{index}].who");
        let users = || security.user.iter().map(|user| user.name.as_str());
        if let Some(name) = rule.who.strip_prefix("user:").filter(|name| !name.contains('*'))
            && let Some(close) = closest(name, users()).filter(|close| *close != name)
            && !checks.has_issue(&key)
        {
            let message =
                format!("no [[security.user]] is named {name:?}; did you mean \"user:{close}\"?");
            checks.warn(&key, message);
        }
    }
}

/// The key, the message and the advice for each mistake.
fn mistakes(jwt: &Jwt) -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    let files = [&jwt.jwks_file, &jwt.key_file, &jwt.secret_file].into_iter().flatten().count();
    [
        jwt.issuer.is_empty().then_some(("issuer", "is empty", "give the iss of the tokens")),
        jwt.all_audiences().is_empty().then_some((
            "audience",
            "is missing or empty",
            "give the aud of the tokens",
        )),
        (!matches!(jwt.token_use.as_deref(), None | Some("access" | "id"))).then_some((
            "token_use",
            "is neither \"access\" nor \"id\"",
            "",
        )),
        (files + usize::from(jwt.jwks_url.is_some()) != 1).then_some((
            "issuer",
            "needs exactly one source of keys",
            "give jwks_url, jwks_file, key_file or secret_file",
        )),
        (!jwt.jwks_url.as_deref().is_none_or(is_safe_url)).then_some((
            "jwks_url",
            "is no HTTPS address",
            "http:// works for loopback only; cafile names a private CA",
        )),
        (!jwt.algorithm.as_deref().is_none_or(is_algorithm)).then_some((
            "algorithm",
            "is not supported",
            "use ES256, ES384, EdDSA, or RS, PS or HS with 256, 384 or 512",
        )),
        jwt.user_prefix.starts_with('$').then_some((
            "user_prefix",
            "begins with $",
            "such names are reserved",
        )),
    ]
    .into_iter()
    .flatten()
}

/// Whether an address may get secrets: it has TLS, or is on this machine.
pub(crate) fn is_safe_url(url: &str) -> bool {
    let url = ServerUrl::parse_http(url).filter(|url| url.login.is_none());
    url.is_some_and(|url| url.scheme == "https" || url.is_loopback())
}

/// The scheme, and the host with its port, of a URL to which paths are appended.
fn scheme_and_host(text: &str) -> Option<(&str, &str)> {
    let url = ServerUrl::parse_http(text).filter(|url| url.login.is_none())?;
    let is_base = url.rest.is_empty() || url.rest.starts_with('/');
    let scheme = text.get(..url.scheme.len()).filter(|written| *written == url.scheme)?;
    is_base.then_some((scheme, url.address))
}
