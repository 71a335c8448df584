//! Checks the files of dynsec and of token issuers, for `outpost config check`.

use super::dynsec::read_file;
use super::jwt::source::{self, SourceError};
use crate::config::{Checks, Config};

pub(crate) fn check(config: &Config, checks: &mut Checks<'_>) {
    token_keys(config, checks);
    dynsec_file(config, checks);
}

fn token_keys(config: &Config, checks: &mut Checks<'_>) {
    for (index, jwt) in config.security.jwt.iter().enumerate() {
        let key = |name: &str| format!("security.jwt[{index}].{name}");
        if let Some((name, file)) = source::file(jwt).filter(|_| !checks.has_issue(&key(""))) {
            match source::read(file).and_then(|bytes| source::parse(jwt, &bytes)) {
                Ok(_) => {}
                Err(SourceError::Read(why)) => {
                    checks.absent(&key(name), format!("cannot read {}: {why}", file.display()))
                }
                Err(why) => checks.absent(&key(name), format!("{}: {why}", file.display())),
            }
        }
    }
}

fn dynsec_file(config: &Config, checks: &mut Checks<'_>) {
    let Some(path) = &config.security.dynsec_file else { return };
    if !path.exists() {
        let message = "is missing; a start creates it, unless the store has dynsec changes";
        checks.warn("security.dynsec_file", format!("{} {message}", path.display()));
        return;
    }
    match read_file(path).as_ref().map(outpost_dynsec::State::unknown_anonymous_group) {
        Ok(Some(name)) => {
            let message = format!("anonymousGroup is {name:?}, and the file has no such group");
            checks.warn("security.dynsec_file", message);
        }
        Ok(None) => {}
        Err(why) => checks.absent("security.dynsec_file", why),
    }
}
