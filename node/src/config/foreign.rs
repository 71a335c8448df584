//! Files of Mosquitto that were given in place of a configuration.

use outpost_security::password::is_hash;

/// Words of which nearly every `mosquitto.conf` has one at the start of a line.
const OPTIONS: [&str; 14] = [
    "acl_file",
    "allow_anonymous",
    "bind_address",
    "connection",
    "include_dir",
    "listener",
    "log_dest",
    "password_file",
    "per_listener_settings",
    "persistence",
    "persistence_location",
    "pid_file",
    "plugin",
    "port",
];

pub(super) const HELP: &str = "`outpost import mosquitto mosquitto.conf` translates the configuration with its users and access rules";

/// Names the kind of a file of Mosquitto. `None` for other texts, such as TOML with a forgotten `=`.
pub(super) fn of_mosquitto(text: &str) -> Option<&'static str> {
    let lines = || text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
    let starts_with = |words: &[&str]| {
        lines()
            .filter_map(|line| line.split_once([' ', '\t']))
            .any(|(word, rest)| words.contains(&word) && !rest.trim_start().starts_with('='))
    };
    if lines().any(|line| line.starts_with('[')) {
        None
    } else if starts_with(&OPTIONS) {
        Some("this is a configuration of Mosquitto, not TOML")
    } else if starts_with(&["topic", "pattern"]) {
        Some("this is an acl_file of Mosquitto, not TOML")
    } else if lines().filter_map(|line| line.split_once(':')).any(|(_, hash)| is_hash(hash)) {
        Some("this is a password_file of Mosquitto, not TOML")
    } else {
        None
    }
}
