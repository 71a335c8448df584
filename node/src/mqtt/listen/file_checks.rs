//! Loads the certificates of the listeners and of the API as a start will, for `outpost config check`.

use super::tls::Files;
use crate::config::{Checks, Config, Listener};
use crate::system::clock::CertificateClock;

pub(crate) fn check(config: &Config, checks: &mut Checks<'_>) {
    let listeners = config.listener.iter().enumerate().filter(|(_, one)| one.has_certificate());
    for (index, listener) in listeners {
        load(&format!("listener[{index}]"), listener, checks);
    }
    if let Some(https) = config.listen.http.tls() {
        load("listen.http", &https, checks);
    }
}

fn load(key: &str, listener: &Listener, checks: &mut Checks<'_>) {
    if checks.has_issue(key) {
        return;
    }
    match Files::of(listener, &CertificateClock::default()).load() {
        Ok(_) => checks.listener_files(key, listener),
        Err(why) => checks.absent(&format!("{key}.{}", why.key()), why),
    }
}
