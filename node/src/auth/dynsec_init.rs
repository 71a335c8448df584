//! Creates a missing `security.dynsec_file` with its first clients, as mosquitto does.

use std::error::Error;
use std::path::{Path, PathBuf};

use outpost_system::replace_file;
use serde_json::{Value, json};
use tracing::warn;

use crate::config::{Config, first_line};
use crate::registry::Registry;
use crate::system::random;

const PASSWORD_VARIABLE: &str = "MOSQUITTO_DYNSEC_PASSWORD";

/// Stored changes show that a file is lost, not new. They must not take effect without its rules.
pub(super) fn create_if_new(config: &Config, registry: &Registry) {
    let Some(path) = &config.security.dynsec_file else { return };
    if path.symlink_metadata().is_ok() || !registry.scan(super::dynsec::PREFIX, None, 1).is_empty()
    {
        return;
    }
    let shown = path.display();
    match create(path, config.security.dynsec_password_init_file.as_deref()) {
        Ok(source) => warn!("created the missing {shown}; the password of admin is in {source}"),
        Err(why) => warn!("cannot create the missing {shown}: {why}"),
    }
}

/// Returns the place of the administrator's password.
fn create(path: &Path, password_file: Option<&Path>) -> Result<String, Box<dyn Error>> {
    let (clients, source) = if let Some(file) = password_file {
        let password = first_line(file).map_err(|why| format!("{}: {why}", file.display()))?;
        (vec![("admin", password)], file.display().to_string())
    } else if let Ok(password) = std::env::var(PASSWORD_VARIABLE) {
        (vec![("admin", password)], PASSWORD_VARIABLE.into())
    } else {
        let clients = ["admin", "democlient"].map(|name| (name, random::secret()));
        let lines = clients.each_ref().map(|(name, password)| format!("{name} {password}\n"));
        let file = PathBuf::from(format!("{}.pw", path.display()));
        replace_file(&file, lines.concat().as_bytes(), 0o600)?;
        (clients.into(), file.display().to_string())
    };
    let clients = clients.iter().map(|(name, password)| client(name, password));
    let file = json!({
        "clients": clients.collect::<Result<Vec<_>, _>>()?,
        "roles": [role("admin", "$CONTROL/dynamic-security/#"), role("democlient", "demo/#")],
        "defaultACLAccess": { "publishClientReceive": true, "unsubscribe": true },
    });
    replace_file(path, format!("{file:#}\n").as_bytes(), 0o600)?;
    Ok(source)
}

fn client(name: &str, password: &str) -> Result<Value, Box<dyn Error>> {
    if password.is_empty() {
        return Err(format!("the password of {name} is empty").into());
    }
    let hash = outpost_security::password::hash(password.as_bytes(), random::nonce().as_bytes())?;
    Ok(json!({ "username": name, "encoded_password": hash, "roles": [{ "rolename": name }] }))
}

fn role(name: &str, filter: &str) -> Value {
    let rules = ["publishClientSend", "publishClientReceive", "subscribePattern"]
        .map(|kind| json!({ "acltype": kind, "topic": filter, "allow": true }));
    json!({ "rolename": name, "acls": rules })
}
