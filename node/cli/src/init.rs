//! `outpost init`: creates the files of a secure node, without questions.

mod files;
mod hosts;
mod ports;

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use outpost_node::system::clock;
use outpost_security::identity::is_node_name;

pub(super) use self::files::{DROP_INS, ca_name, random_text};
pub(super) use self::hosts::{first_host, node_name, of_this_machine as hosts_of_this_machine};
pub(super) use self::ports::Ports;

use self::files::{Folder, PASSWORD_FILE};
use super::failure::Failure;
use super::local::{self, CONFIG_FILE, SYSTEM_DATA, SYSTEM_FOLDER, shell_word};
use super::{card, config, output, service_user};

/// The sections that show a node in use.
const SET_UP: [&str; 5] = ["node", "listen", "listener", "security", "cluster"];

/// Relative, so that the folder can be moved or copied.
const OWN_DATA: &str = "data";
const TEMPLATE: &str = include_str!("init/outpost.toml");
/// 2025-01-01. An earlier clock has not been set, and certificates from it would be expired.
pub(crate) const CLOCK_MS_MIN: u64 = 1_735_689_600_000;

/// Create a secure node: CA, server certificate, administrator, access rules and configuration
///
/// Nothing is changed where a configuration exists, other than the sample of a package. A CA in the folder (ca.pem and ca.key) is used.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  sudo outpost init\n  outpost init --dir gw --host mqtt.example.org"
)]
pub struct Init {
    /// Folder to write to; left out: /etc/outpost for root, else the current folder
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Name of the node: a-z, 0-9 and -; left out: the host name
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// A further host name or address for the certificate; may be repeated
    #[arg(long, value_name = "HOST")]
    host: Vec<String>,
    #[command(flatten)]
    ports: Ports,
}

impl Init {
    pub fn run(self) -> Result<(), Failure> {
        let usual = if service_user::is_root() { SYSTEM_FOLDER } else { "." };
        let dir = std::path::absolute(self.dir.unwrap_or_else(|| usual.into()))?;
        let name = self.name.unwrap_or_else(hosts::node_name);
        if !is_node_name(&name) {
            return Err(Failure::usage(format!("--name {name:?}: use 1 to 63 of a-z, 0-9 and -")));
        }
        self.ports.check()?;
        create(&dir, &name, self.host, self.ports, true)?;
        // A configuration that was there before may be broken, which `outpost config check` explains.
        if let Ok(written) = config::load(Some(dir.join(CONFIG_FILE)), Vec::new()) {
            card::warn_of_wear(&written);
        }
        Ok(())
    }
}

/// Creates the files of a node in an absolute folder, and prints its password.
pub(super) fn create(
    dir: &Path,
    name: &str,
    hosts: Vec<String>,
    ports: Ports,
    with_next_steps: bool,
) -> Result<(), Failure> {
    let folder = Folder::lock(dir)?;
    let is_sample = is_unused(dir);
    if folder.has(CONFIG_FILE) && !is_sample {
        ports.warn_if_given();
        return output::print(&unchanged(&folder, dir));
    }
    check_clock(clock::now().wall_ms)?;
    let hosts = hosts::of_this_machine(hosts);
    let password = password()?;
    let is_system = is_sample || dir == Path::new(SYSTEM_FOLDER);
    let data = Path::new(if is_system { SYSTEM_DATA } else { OWN_DATA });
    if !is_system {
        create_data_dir(&dir.join(data))?;
    }
    let fingerprint = folder.prepare(name, &hosts, &password, &configuration(name, data, ports))?;
    // Printed first: after an interruption the user has the password, or a second run creates another.
    let next = if with_next_steps { next_steps(dir) } else { String::new() };
    let printed = output::print(&(summary(dir, &hosts, ports, &password, &fingerprint) + &next));
    printed.map_err(|_| Failure::new("cannot print the password; run `outpost init` again"))?;
    folder.commit()
}

/// Fails if [`create`] would find a wrong clock, or files in its way.
pub(super) fn check_machine(dir: &Path) -> Result<(), Failure> {
    check_clock(clock::now().wall_ms)?;
    Folder::lock(dir)?.check_is_free()
}

/// Whether the folder has only the configuration of the packages, which names nothing but the data directory.
pub(super) fn is_sample(dir: &Path) -> bool {
    drop_ins(dir).is_empty() && has_sample_file(dir)
}

/// Like [`is_sample`], but a prepared image may have files in `conf.d`, unless these set up a node.
pub(super) fn is_unused(dir: &Path) -> bool {
    let is_addition = |file: &PathBuf| {
        let table =
            std::fs::read_to_string(file).ok().and_then(|it| it.parse::<toml::Table>().ok());
        table.is_some_and(|table| SET_UP.iter().all(|section| !table.contains_key(*section)))
    };
    has_sample_file(dir) && drop_ins(dir).iter().all(is_addition)
}

/// Whether the configuration still has the access rule for devices that [`create`] writes.
pub(super) fn has_device_rule(dir: &Path) -> bool {
    std::fs::read_to_string(dir.join(CONFIG_FILE)).is_ok_and(|text| text.contains("\"dev/%u/#\""))
}

fn drop_ins(dir: &Path) -> Vec<PathBuf> {
    let all = std::fs::read_dir(dir.join(DROP_INS)).into_iter().flatten().flatten();
    all.map(|entry| entry.path()).collect()
}

fn has_sample_file(dir: &Path) -> bool {
    let text = std::fs::read_to_string(dir.join(CONFIG_FILE)).unwrap_or_default();
    let sample = format!("node.data_dir = {SYSTEM_DATA:?}");
    text.parse::<toml::Table>().ok() == sample.parse().ok()
}

fn check_clock(wall_ms: u64) -> Result<(), Failure> {
    if wall_ms >= CLOCK_MS_MIN {
        return Ok(());
    }
    let now = clock::utc(wall_ms);
    Err(Failure::new(format!(
        "the clock shows {now}; set it first, or the certificates are expired"
    )))
}

/// 100 random bits, without the letters that look like digits.
fn password() -> Result<String, Failure> {
    let groups: Result<Vec<_>, _> = (0..5).map(|_| files::random_text(4)).collect();
    Ok(groups?.join("-"))
}

fn create_data_dir(path: &Path) -> Result<(), Failure> {
    match std::fs::DirBuilder::new().mode(0o700).create(path) {
        Ok(()) => service_user::give(path),
        Err(_) if path.is_dir() => Ok(()),
        Err(why) => Err(Failure::new(format!("cannot create {}: {why}", path.display()))),
    }
}

fn configuration(name: &str, data: &Path, ports: Ports) -> String {
    let data = toml::Value::from(data.display().to_string()).to_string();
    TEMPLATE
        .replace("{mqtt_port}", &ports.mqtt().to_string())
        .replace("{mqtts_port}", &ports.mqtts().to_string())
        .replace("{http_port}", &ports.http().to_string())
        .replace("{name}", name)
        .replace("\"{data_dir}\"", &data)
}

fn summary(
    dir: &Path,
    hosts: &[String],
    ports: Ports,
    password: &str,
    fingerprint: &str,
) -> String {
    let shown = hosts::shown(hosts);
    let mqtt: Vec<_> = shown.iter().map(|host| format!("{host}:{}", ports.mqtts())).collect();
    format!(
        "\
A secure node, in {dir}. Its ports open at its next start.

  MQTT with TLS   {mqtt}
  MQTT, plain     127.0.0.1:{plain} (this machine only, with a login)
  HTTP API        https://{first}:{http}
  user            admin
  password        {password}   (shown only now)
  CA              {fingerprint}

",
        dir = dir.display(),
        mqtt = mqtt.join("  "),
        first = shown[0],
        plain = ports.mqtt(),
        http = ports.http(),
    )
}

fn unchanged(folder: &Folder, dir: &Path) -> String {
    let exists = format!("{} exists; nothing was changed.", dir.join(CONFIG_FILE).display());
    if !folder.has(PASSWORD_FILE) {
        return format!("{exists}\nFor a new, secure node, move that file away or use --dir.\n");
    }
    format!(
        "{exists}\n\n{}New password: outpost passwd admin --hash-only | {}tee {}\n",
        next_steps(dir),
        sudo(),
        shell_word(&dir.join(PASSWORD_FILE)),
    )
}

fn next_steps(dir: &Path) -> String {
    let file = dir.join(CONFIG_FILE);
    let sudo = sudo();
    let is_here = std::env::current_dir().is_ok_and(|here| here == dir);
    let is_found = is_here || dir == Path::new(SYSTEM_FOLDER) && !Path::new(CONFIG_FILE).exists();
    let flag = if is_found { String::new() } else { format!(" -c {}", shell_word(&file)) };
    let start = local::start_command(&file);
    let start = if start.starts_with("sudo") { start } else { format!("{sudo}{start}") };
    format!("Start it:     {start}\nFirst device: {sudo}outpost device add lamp-1{flag}\n")
}

fn sudo() -> &'static str {
    if std::env::var_os("SUDO_UID").is_some() { "sudo " } else { "" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_was_never_set_is_refused() {
        assert!(check_clock(90_000).is_err_and(|why| why.to_string().contains("1970-01-01")));
        assert_eq!(check_clock(CLOCK_MS_MIN), Ok(()));
    }
}
