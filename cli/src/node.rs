//! `outpost node -c FILE` runs a node. `outpost node join HOST:PORT` makes this machine a member of a cluster.

use std::io::{BufRead, IsTerminal, Write};
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use outpost_cluster::join::{JoinRequest, join};

use super::ca::cluster_section;
use super::failure::Failure;
use super::rename::Rename;
use super::{config, output, run};

/// Run a node from a configuration, or join a cluster
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "Example:\n  outpost node -c /etc/outpost/outpost.toml\n  outpost node -c outpost.toml --set log.level=debug"
)]
pub struct Node {
    #[command(subcommand)]
    verb: Option<Verb>,
    /// The configuration; left out: the defaults
    #[arg(short = 'c', long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Set a configuration key; takes precedence over all other sources
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Join(Join),
    Rename(Rename),
}

/// Get a certificate from a node of the cluster, with a token from `outpost ca token` there
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  outpost node join gateway:17447 --name edge-2 --token opj-… --dir /etc/outpost/certs"
)]
struct Join {
    /// host:port of the node that holds the CA
    at: String,
    /// Name of this node: a-z, 0-9 and -
    #[arg(long, value_name = "NAME")]
    name: String,
    /// The token
    #[arg(long, value_name = "TOKEN", env = "OUTPOST_JOIN_TOKEN", hide_env_values = true)]
    token: String,
    /// Folder for ca.pem, node.pem and node.key
    #[arg(long, value_name = "DIR", default_value = "certs")]
    dir: PathBuf,
    /// The CA's fingerprint, as printed by `outpost ca init`; left out: you are asked to confirm it
    #[arg(long, value_name = "SHA256:…")]
    fingerprint: Option<String>,
    /// TCP port of that node, tried when UDP gets no answer; left out: 443
    #[arg(long, value_name = "PORT")]
    tls_port: Option<u16>,
}

impl Node {
    pub fn run(self) -> Result<(), Failure> {
        match self.verb {
            Some(Verb::Join(join)) => return join.run(),
            Some(Verb::Rename(rename)) => return rename.run(),
            None => {}
        }
        let config = config::load(self.config, self.set)?;
        run::run(config, |node| {
            let shown = |address: Option<SocketAddr>| {
                address.map_or_else(|| "none".to_owned(), |address| address.to_string())
            };
            let (mqtt, http) = (shown(node.mqtt_addr()), shown(node.http_addr()));
            tracing::info!(%mqtt, %http, "the node is up");
        })
    }
}

impl Join {
    fn run(self) -> Result<(), Failure> {
        let request = JoinRequest {
            at: self.at.clone(),
            tls_port: self.tls_port,
            token: self.token,
            name: self.name,
            folder: self.dir.clone(),
        };
        let confirm = |found: &str| match &self.fingerprint {
            Some(expected) => same_fingerprint(expected, found),
            None => asked(&self.at, found),
        };
        std::fs::create_dir_all(&self.dir)
            .map_err(|why| Failure::new(format!("cannot create {}: {why}", self.dir.display())))?;
        let joined = output::runtime()?
            .block_on(join(request, confirm))
            .map_err(|why| Failure::new(why.to_string()))?;
        // Standard output has only the configuration, so that `> outpost.toml` creates a valid file.
        eprintln!(
            "joined cluster {} as {}; CA {}\n",
            joined.cluster, joined.name, joined.ca_fingerprint
        );
        let section = cluster_section(&joined.cluster, &joined.name, &self.dir);
        output::print(&section.replace("seeds = []  ", &format!("seeds = [{:?}]", self.at)))
    }
}

/// Compares fingerprints without colons and case.
fn same_fingerprint(expected: &str, found: &str) -> bool {
    let plain =
        |text: &str| text.to_ascii_uppercase().trim_start_matches("SHA256:").replace(':', "");
    !plain(expected).is_empty() && plain(expected) == plain(found)
}

fn asked(at: &str, found: &str) -> bool {
    eprintln!(
        "The CA at {at} has the fingerprint\n  {found}\nCompare it with what `outpost ca init` printed there."
    );
    if !std::io::stdin().is_terminal() {
        eprintln!("This is no terminal; use --fingerprint.");
        return false;
    }
    eprint!("Is it the same? [y/N] ");
    let _ = std::io::stderr().flush();
    let mut answer = String::new();
    let _ = std::io::stdin().lock().read_line(&mut answer);
    matches!(answer.trim(), "y" | "Y" | "yes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fingerprints_are_compared_without_their_punctuation() {
        assert!(same_fingerprint("sha256:aa:bb", "SHA256:AA:BB"));
        assert!(same_fingerprint("AABB", "SHA256:AA:BB"));
        assert!(!same_fingerprint("AA", "SHA256:AA:BB"));
        assert!(!same_fingerprint("", "SHA256:AA:BB"));
        assert!(!same_fingerprint("SHA256:", "SHA256:"));
    }
}
