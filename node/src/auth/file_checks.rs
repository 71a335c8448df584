//! Checks the files of dynsec, of token issuers and of login services, for `outpost config check`.

use super::dynsec::read_file;
use super::jwt::source::{self, SourceError};
use super::service::client::secret_headers;
use crate::config::{Checks, Config, first_line};

pub(crate) fn check(config: &Config, checks: &mut Checks<'_>) {
    token_keys(config, checks);
    dynsec_file(config, checks);
    if let Some(Err(why)) = config.security.login_service.as_ref().map(secret_headers) {
        checks.absent("security.login_service.headers_file", why);
    }
    if let Some(file) = config.security.oidc.as_ref().and_then(|it| it.client_secret_file.as_ref())
        && let Err(why) = first_line(file)
    {
        checks.absent(
            "security.oidc.client_secret_file",
            format!("cannot read {}: {why}", file.display()),
        );
    }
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
