//! The node's [`Gate`]: logins and access decisions from the configuration, stored people, the devices and dynsec.
//!
//! A name belongs to the first of these that has it, and else to the login service. Each decision reads one version of the rules.

mod listeners;
mod login;
mod role_lists;
mod rules;
mod service_access;
mod service_login;
mod service_rechecks;
mod settings;
mod short_commands;
#[cfg(test)]
mod tests;
mod token;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use outpost_actors::ports::{
    Action, Admission, BRIDGE_LISTENER, Credential, Credentials, Gate, Identity, Method, Origin,
    Proof, Roles, Standing,
};
use outpost_actors::questions::{
    AccessQuestion, Later, LoginAnswer, LoginQuestion, Question, Verdict,
};
use outpost_actors::reserved::DeviceTopics;
use outpost_actors::shard::Mount;
use outpost_devices::{RecentChanges, Tenure};
use outpost_security::devices::Device;
use outpost_security::{acl, scram};
use parking_lot::{Mutex, RwLock};

use crate::auth::devices::Devices;
use crate::auth::jwt::Tokens;
use crate::auth::password_cache::PasswordCache;
use crate::auth::scram::Scram;
use crate::auth::service::Services;
use crate::auth::stored;
use crate::config::Config;
use crate::system::random;
use role_lists::RoleLists;
use settings::{Settings, UserEntry};

pub(super) use login::secret;

pub struct NodeGate {
    policy: RwLock<Policy>,
    /// The configuration below the stored people and rules. Locked while new settings are made.
    config: Mutex<Config>,
    devices: Devices,
    tokens: Tokens,
    services: Services,
    passwords: PasswordCache,
    role_lists: RoleLists,
    /// Ids of revoked certificates, by listener.
    revoked: RwLock<HashMap<String, HashSet<[u8; 16]>>>,
    /// That of `recent`. The shard reads it in each turn.
    version: AtomicU64,
    /// Of the accounts, by name.
    recent: Mutex<RecentChanges>,
}

/// One version of the users and rules.
#[derive(Clone)]
struct Policy {
    settings: Arc<Settings>,
    dynsec: Arc<outpost_dynsec::State>,
    hardware: Arc<DeviceTopics>,
}

enum Account<'a> {
    User(&'a UserEntry),
    Device(Device),
    Dynsec(&'a outpost_dynsec::Client),
}

impl NodeGate {
    /// Fails for an invalid rule.
    pub fn new(config: &Config, devices: Devices, tokens: Tokens) -> Result<Self, String> {
        let settings =
            Settings::new(&stored::over(config, devices.registry()), devices.registry())?;
        let policy =
            Policy { settings: settings.into(), dynsec: Arc::default(), hardware: Arc::default() };
        Ok(Self {
            policy: policy.into(),
            config: Mutex::new(config.clone()),
            devices,
            tokens,
            services: Services::new(config)?,
            passwords: PasswordCache::new(),
            role_lists: RoleLists::default(),
            revoked: RwLock::default(),
            version: 0.into(),
            recent: Mutex::default(),
        })
    }

    /// Replaces users, roles and rules. After an error the old ones stay.
    pub fn configure(&self, config: &Config) -> Result<(), String> {
        let mut current = self.config.lock();
        let whole = stored::over(config, self.devices.registry());
        let settings = Settings::new(&whole, self.devices.registry())?;
        self.services.configure(config)?;
        self.devices.set_file(config.security.devices_file.as_deref());
        self.tokens.configure(config);
        current.clone_from(config);
        self.set_settings(settings);
        Ok(())
    }

    /// Puts the stored people, passwords and rules in force. Blocks.
    pub(crate) fn refresh_stored(&self) -> Result<(), String> {
        let config = self.config.lock();
        let whole = stored::over(&config, self.devices.registry());
        self.set_settings(Settings::new(&whole, self.devices.registry())?);
        Ok(())
    }

    /// Whether a user, a device or a client of dynsec has this name.
    pub(crate) fn has_account(&self, name: &str) -> bool {
        self.account(&self.policy.read(), name).is_some()
    }

    fn set_settings(&self, settings: Settings) {
        // The old version is freed outside the lock.
        let _old = std::mem::replace(&mut self.policy.write().settings, Arc::new(settings));
        self.changed();
    }

    pub(crate) fn dynsec(&self) -> Arc<outpost_dynsec::State> {
        Arc::clone(&self.policy.read().dynsec)
    }

    pub(super) fn set_dynsec(&self, state: outpost_dynsec::State) {
        let _old = std::mem::replace(&mut self.policy.write().dynsec, Arc::new(state));
        self.changed();
    }

    pub(super) fn set_revoked(&self, listener: &str, ids: HashSet<[u8; 16]>) {
        self.revoked.write().insert(listener.to_owned(), ids);
        self.changed();
    }

    pub(super) fn devices(&self) -> &Devices {
        &self.devices
    }

    pub(crate) fn services(&self) -> &Services {
        &self.services
    }

    pub(super) fn tokens(&self) -> &Tokens {
        &self.tokens
    }

    /// Makes the shard review its sessions in its next turn.
    pub(super) fn changed(&self) {
        self.note(RecentChanges::note_all);
    }

    /// Makes the shard review the sessions with these user names or client ids.
    pub(super) fn accounts_changed(&self, names: &BTreeSet<String>) {
        self.note(|recent| names.iter().for_each(|name| recent.note(name)));
    }

    fn note(&self, change: impl FnOnce(&mut RecentChanges)) {
        let mut recent = self.recent.lock();
        change(&mut recent);
        self.version.store(recent.version(), Ordering::Release);
    }

    /// Whether a configured user or a device has this name.
    pub(super) fn is_taken(&self, name: &str) -> bool {
        matches!(
            self.account(&self.policy.read(), name),
            Some(Account::User(_) | Account::Device(_))
        )
    }

    fn is_revoked(&self, origin: &Origin) -> bool {
        origin.certificate.as_ref().is_some_and(|certificate| {
            self.revoked
                .read()
                .get(&*origin.listener)
                .is_some_and(|ids| ids.contains(&certificate.id))
        })
    }

    fn account<'a>(&self, policy: &'a Policy, name: &str) -> Option<Account<'a>> {
        policy.account(&self.devices, name)
    }

    fn account_of<'a>(&self, policy: &'a Policy, who: &Identity) -> Option<Account<'a>> {
        self.account(policy, who.user.as_deref()?)
    }
}

impl Policy {
    fn account(&self, devices: &Devices, name: &str) -> Option<Account<'_>> {
        let users = &self.settings.users;
        // At an alike site, the device `shop-17:ann` would get the rules of the user `ann`.
        let device = || devices.get(name).filter(|_| !users.contains_key(devices.short_name(name)));
        (users.get(name).map(Account::User))
            .or_else(|| device().map(Account::Device))
            .or_else(|| self.dynsec.client(name).map(Account::Dynsec))
    }
}

impl fmt::Debug for NodeGate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeGate").field("version", &self.version).finish_non_exhaustive()
    }
}

impl Gate for NodeGate {
    fn admit(&self, origin: &Origin, client_id: &str, credentials: &Credentials) -> Admission {
        let policy = self.policy.read();
        self.at_listener(&policy, origin, self.log_in(&policy, origin, client_id, credentials))
    }

    fn check_slowly(
        &self,
        origin: &Origin,
        client_id: &str,
        credentials: &Credentials,
    ) -> Admission {
        let policy = self.policy.read().clone();
        let admission = match self.token_in(&policy, credentials) {
            Some(token) => {
                let checked = self.token_login(client_id).check(token);
                checked.map_or_else(Admission::Refused, Admission::Admit)
            }
            None => self.check_password(&policy, client_id, credentials),
        };
        self.at_listener(&policy, origin, admission)
    }

    fn ask_login(self: Arc<Self>, question: LoginQuestion) -> Later<LoginAnswer> {
        Box::pin(self.log_in_by_service(question))
    }

    fn verdict(&self, who: &Identity, question: &Question) -> Option<Verdict> {
        self.decide_without_call(who, question)
    }

    fn ask_access(self: Arc<Self>, question: AccessQuestion) -> Later<Result<Verdict, String>> {
        Box::pin(self.ask_service(question))
    }

    fn asks_about_deliveries(&self) -> bool {
        self.service_checks_deliveries()
    }

    fn begin(&self, origin: &Origin, client_id: &str, method: &str) -> Option<Box<dyn Method>> {
        let policy = self.policy.read().clone();
        if method == token::METHOD && !self.tokens.is_empty() {
            return Some(policy.method_at(origin, Box::new(self.token_login(client_id))));
        }
        let users = policy.settings.scram.clone().filter(|_| method == scram::METHOD)?;
        Some(policy.method_at(origin, Box::new(Scram::new(users, random::nonce()))))
    }

    fn standing(&self, origin: &Origin, who: &Identity, proof: Proof) -> Standing {
        self.check_again(&self.policy.read(), origin, who, proof).unwrap_or_else(Standing::Revoked)
    }

    fn has_withdrawn(&self, who: &Identity, credential: Credential) -> bool {
        self.is_withdrawn(&self.policy.read(), who, credential)
    }

    fn owns_client_id(&self, who: &Identity) -> bool {
        match self.account_of(&self.policy.read(), who) {
            Some(Account::User(user)) => {
                user.client_ids.iter().any(|pattern| acl::glob_matches(pattern, &who.client_id))
            }
            Some(Account::Device(_))
                if who.user.as_deref() == Some(&*self.devices.whole_name(&who.client_id)) =>
            {
                true
            }
            account => account.is_some_and(|account| account.client_id() == Some(&who.client_id)),
        }
    }

    fn tenure(&self, who: &Identity) -> Option<NonZeroU64> {
        let name = who.user.as_deref().unwrap_or(&who.client_id);
        let tenure = match (self.account(&self.policy.read(), name), &who.user) {
            (Some(Account::Device(_)), Some(_)) => self.devices.tenure(name)?,
            (Some(Account::Device(_)), None) => Tenure::STRANGER,
            (None, Some(_))
                if self.devices.content().is_some() && self.devices.is_removed(name) =>
            {
                Tenure::STRANGER
            }
            (account, Some(_)) if name != BRIDGE_LISTENER => {
                self.devices.account_tenure(name, account.as_ref().and_then(Account::secret))?
            }
            _ => return None,
        };
        Some(tenure.to_bits())
    }

    fn review_tenure(&self, user: &str, kept: NonZeroU64) -> Option<NonZeroU64> {
        let kept = Tenure::from_bits(kept);
        let policy = self.policy.read();
        let account = kept.is_account().then(|| self.account(&policy, user)).flatten();
        let secret = account.as_ref().and_then(Account::secret);
        self.devices.review(user, kept, secret).map(Tenure::to_bits)
    }

    fn awaits_device(&self, who: &Identity, kept: NonZeroU64) -> bool {
        let is_account = |tenure| Tenure::from_bits(tenure).is_account();
        !is_account(kept) && self.tenure(who).is_none_or(is_account)
    }

    fn mount_point(&self, who: &Identity) -> Option<Mount> {
        let policy = self.policy.read();
        if policy.settings.mounts.is_empty() {
            return None;
        }
        let roles = match self.account_of(&policy, who) {
            Some(Account::User(user)) => Arc::clone(&user.roles),
            Some(Account::Device(device)) => device.roles,
            Some(Account::Dynsec(_)) | None => Roles::default(),
        };
        policy.settings.mount_point(&rules::subject(who, roles)).cloned()
    }

    fn device_roles(&self, who: &Identity) -> Option<Roles> {
        match self.account_of(&self.policy.read(), who)? {
            Account::Device(device) if !device.off => Some(self.role_lists.intern(device.roles)),
            _ => None,
        }
    }

    fn allows(&self, who: &Identity, action: Action, topic: &str) -> bool {
        let policy = self.policy.read();
        policy.decide(self.authority(&policy, who), action, topic).allows()
    }

    fn lacks_rule(&self, who: &Identity, action: Action, topic: &str) -> bool {
        let policy = self.policy.read();
        policy.decide(self.authority(&policy, who), action, topic).lacks_rule()
    }

    fn allows_device(&self, who: &Identity, roles: &Roles, action: Action, topic: &str) -> bool {
        let authority = rules::Authority::Rules(rules::subject(who, Arc::clone(roles)));
        self.policy.read().decide(authority, action, topic).allows()
    }

    fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    fn changed_names(&self, since: u64) -> Option<BTreeSet<String>> {
        self.recent.lock().since(since)
    }

    fn epoch(&self) -> u64 {
        self.policy.read().settings.epoch
    }

    fn share_denial(&self, who: &Identity, action: Action, filter: &str) -> Option<String> {
        if !filter.starts_with("$share/") {
            return None;
        }
        let policy = self.policy.read();
        // Only dynsec has rules about share groups. `[[security.acl]]` refuses such a rule.
        let rules::Authority::Dynsec(subject) = self.authority(&policy, who) else { return None };
        let denial = policy.dynsec.share_denial(subject, rules::dynsec_access(action), filter);
        denial.map(|decision| decision.to_string())
    }

    fn grants_partial_shares(&self) -> bool {
        self.policy.read().settings.grants_partial_shares
    }

    fn admits_forbidden_wills(&self) -> bool {
        self.policy.read().settings.admits_forbidden_wills
    }

    fn is_shadow_bridge(&self, who: &Identity) -> bool {
        let user = who.user.as_deref().unwrap_or_default();
        let policy = self.policy.read();
        let mut patterns = policy.settings.shadow_bridges.iter().flatten();
        user == BRIDGE_LISTENER || patterns.any(|pattern| acl::glob_matches(pattern, user))
    }

    fn allows_all(&self) -> bool {
        let Policy { settings, dynsec, .. } = &*self.policy.read();
        settings.acl.is_none()
            && settings.mounts.is_empty()
            && dynsec.clients().len() == 0
            && self.services.current().is_none()
    }

    fn explain(&self, who: &Identity, action: Action, topic: &str) -> String {
        let policy = self.policy.read();
        policy.decide(self.authority(&policy, who), action, topic).to_string()
    }

    fn refusal_by_rule(&self, who: &Identity, action: Action, topic: &str) -> Option<String> {
        let policy = self.policy.read();
        let verdict = policy.decide(self.authority(&policy, who), action, topic);
        (!verdict.allows() && verdict.names_rule()).then(|| verdict.to_string())
    }

    fn rules_about(&self, who: &Identity, limit: usize) -> Vec<String> {
        let policy = self.policy.read();
        let grant = service_access::grant_of(who).unwrap_or_default();
        let of_service = grant.lines().map(|line| format!("login service: {line}"));
        of_service
            .chain(policy.rules_about(self.authority(&policy, who), limit))
            .take(limit)
            .collect()
    }
}
