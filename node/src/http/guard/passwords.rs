//! Checks the passwords of users with an API role, within limits on CPU and on wrong attempts.

use std::net::IpAddr;
use std::sync::Arc;

use actix_web::http::header::RETRY_AFTER;
use outpost_security::api::ApiRole;
use outpost_security::api::attempts::Attempts;
use outpost_security::password;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tracing::warn;

use super::{Guard, Refusal};
use crate::auth::password_cache::PasswordCache;
use crate::auth::stored;
use crate::config::{Config, User};
use crate::http::error::{ApiError, within};
use crate::registry::Registry;
use crate::system::blocking::spawn_blocking;
use crate::system::clock;

/// Password checks of the API at a time. Further ones wait. Higher: sign-ins take CPU and memory from devices.
const API_PASSWORD_CHECKS_MAX: usize = 1;

const LOG_INTERVAL_MS: u64 = 60_000;

pub(super) struct Passwords {
    attempts: Mutex<Attempts>,
    checks: Arc<Semaphore>,
    known: Arc<PasswordCache>,
    next_log_ms: Mutex<u64>,
}

impl Default for Passwords {
    fn default() -> Self {
        let checks = Arc::new(Semaphore::new(API_PASSWORD_CHECKS_MAX));
        let known = Arc::new(PasswordCache::new());
        Self { attempts: Mutex::default(), checks, known, next_log_ms: Mutex::default() }
    }
}

impl Guard {
    /// Returns the user's role and password hash.
    pub(crate) async fn check_password(
        &self,
        name: &str,
        password: String,
        from: IpAddr,
    ) -> Result<(ApiRole, String), ApiError> {
        let Passwords { attempts, checks, known, .. } = &self.passwords;
        let turn = within(Arc::clone(checks).acquire_owned()).await?;
        let begun = attempts.lock().begin(from, name, clock::now().mono_ms);
        begun.map_err(|wait_ms| self.too_many_attempts(from, name, wait_ms.div_ceil(1_000)))?;
        let config = self.config();
        let user = name.to_owned();
        let registry = self.node.registry.clone();
        let known = Arc::clone(known);
        let check = move || (verify(&config, &registry, &known, &user, &password), turn);
        let check = spawn_blocking(check);
        let (verified, _turn) = check.await.map_err(ApiError::unavailable)?;
        let reason = "the name, password or key is wrong, or the user has no api_role";
        let verified = verified.ok_or_else(|| self.refuse_login(from, name, reason))?;
        attempts.lock().succeeded(from, name);
        Ok(verified)
    }

    fn too_many_attempts(&self, from: IpAddr, name: &str, wait_s: u64) -> ApiError {
        let message = format!("too many wrong passwords; try again in {wait_s} s");
        self.count(Refusal::Attempts);
        self.node.audit.refused_login(from, "http", name, &message);
        let mut next_log_ms = self.passwords.next_log_ms.lock();
        let mono_ms = clock::now().mono_ms;
        if mono_ms >= *next_log_ms {
            *next_log_ms = mono_ms + LOG_INTERVAL_MS;
            warn!(
                "delaying HTTP logins from {from} after wrong passwords (NAME_ATTEMPTS_MAX, ADDRESS_ATTEMPTS_MAX); if that is a proxy, name it in listen.http.trusted_proxies"
            );
        }
        ApiError::new(429, message).with_header(RETRY_AFTER, wait_s.to_string())
    }
}

/// The user of the configuration or of the store with this name, if the user has an API role.
pub(super) fn api_user(
    config: &Config,
    registry: &Registry,
    name: &str,
) -> Option<(User, ApiRole)> {
    let user = stored::user(config, registry, name)?;
    let role = user.api_role?;
    Some((user, role))
}

/// An unknown name is checked against another user's hash, so that the time of the answer shows no names.
fn verify(
    config: &Config,
    registry: &Registry,
    cache: &PasswordCache,
    name: &str,
    password: &str,
) -> Option<(ApiRole, String)> {
    let known = api_user(config, registry, name);
    let other = || {
        let all = stored::over(config, registry);
        all.security.user.iter().find(|user| user.api_role.is_some()).cloned()
    };
    let user = known.as_ref().map(|(user, _)| user.clone()).or_else(other)?;
    let hash = user.password_hash().ok()?;
    let password = password.as_bytes();
    let is_right = (known.is_some() && cache.has(&hash, password))
        || password::verify(&hash, password) == Ok(true);
    let (_, role) = known.filter(|_| is_right)?;
    cache.insert(&hash, password);
    Some((role, hash))
}
