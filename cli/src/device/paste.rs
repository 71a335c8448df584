//! The lines to paste on a device: the CA as a here-document, and a first publish with the new key.

use std::fs;
use std::net::IpAddr;
use std::path::Path;

use base64ct::{Base64, Encoding as _};
use clap::Args;
use outpost_api::features::devices::DeviceWithKey;
use outpost_cluster::ca::CA_FILE;
use outpost_node::config::{ClientCertificate, Listener, Transport};
use outpost_security::{subject, text};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::Value;

use super::target::{Target, warn};
use crate::call::read;
use crate::failure::Failure;
use crate::local::{Local, shell_word};
use crate::output;

const PASTED_CA: &str = "outpost-ca.pem";

#[derive(Debug, Args)]
pub(super) struct Paste {
    /// The host in the printed lines; left out: the first one of the server certificate
    #[arg(long, value_name = "HOST")]
    host: Option<String>,
    /// Print the device and its key as JSON
    #[arg(long)]
    json: bool,
    /// Print the key alone
    #[arg(long, conflicts_with = "json")]
    key_only: bool,
}

impl Paste {
    pub fn print(&self, target: &Target, json: &Value) -> Result<(), Failure> {
        let DeviceWithKey { device, key, .. } = read(json)?;
        if let state @ ("disabled" | "expired") = device.state.as_str() {
            warn(&format!("the device is {state}, and cannot log in"));
        }
        if self.json {
            return output::print(&format!("{json}\n"));
        }
        if self.key_only {
            return output::print(&format!("{key}\n"));
        }
        let name = device.name.as_str();
        let (user, id) = (word(name), word(device.client_id.as_deref().unwrap_or(name)));
        let (key, topic) = (word(&key), word(&format!("dev/{name}/hello")));
        // Standard output holds commands only, because an interactive zsh has no comments.
        warn(&format!("the key of {name} (after -P) is shown only now. Paste this on the device:"));
        let start = self.start(target.local.as_ref());
        output::print(&format!("{start} -i {id} -u {user} -P {key} -t {topic} -m hello -q 1\n"))
    }

    /// The lines up to the credentials.
    fn start(&self, local: Option<&Local>) -> String {
        let Some((local, listener)) = local.and_then(|local| Some((local, best_listener(local)?)))
        else {
            warn("no local configuration has a listener for it; adjust -h, -p and --cafile");
            return format!(
                "mosquitto_pub -h {}",
                word(self.host.as_deref().unwrap_or("localhost"))
            );
        };
        let chain = listener.cert.as_deref().map(certificates).unwrap_or_default();
        let named = chain.first().map(|der| subject::hosts(der)).unwrap_or_default();
        let host = self
            .host
            .clone()
            .unwrap_or_else(|| best_host(listener.address().ip(), &named, &addresses()));
        let command = format!("mosquitto_pub -h {} -p {}", word(&host), listener.address().port());
        let Some(cert) = listener.cert.as_deref().filter(|_| listener.transport.has_tls()) else {
            return command;
        };
        let cas = [cert, &local.file]
            .into_iter()
            .flat_map(|beside| certificates(&beside.with_file_name(CA_FILE)));
        let is_root = |ca: &CertificateDer<'_>| {
            chain.last().is_some_and(|last| subject::names_issuer(last, ca))
        };
        match cas.chain(chain.last().cloned()).find(is_root) {
            Some(ca) => format!(
                "cat > {PASTED_CA} <<'EOF'\n{}EOF\n{command} --cafile {PASTED_CA}",
                pem(&ca)
            ),
            None => format!(
                "# No {CA_FILE} here has issued the certificate, so this assumes a public CA.\n{command} --capath /etc/ssl/certs"
            ),
        }
    }
}

/// Of the listeners that take a password from `mosquitto_pub`, one for the network, and with TLS if there is one.
fn best_listener(local: &Local) -> Option<Listener> {
    let usable = local.config.listeners().into_iter().filter(|listener| {
        matches!(listener.transport, Transport::Tcp | Transport::Tls)
            && listener.certificates() != ClientCertificate::Required
            && !listener.proxy_protocol
    });
    usable.min_by_key(|listener| {
        (listener.address().ip().is_loopback(), !listener.transport.has_tls())
    })
}

/// The first host that reaches a listener from elsewhere: of those in its certificate, or else of this machine.
fn best_host(bound: IpAddr, named: &[String], own: &[String]) -> String {
    let reaches = |host: &&String| match host.parse::<IpAddr>() {
        Ok(ip) if bound.is_unspecified() => !ip.is_loopback() && (ip.is_ipv4() || bound.is_ipv6()),
        Ok(ip) => ip == bound,
        Err(_) => !host.contains('*') && (*host == "localhost") == bound.is_loopback(),
    };
    let hosts = if named.is_empty() { own } else { named };
    hosts.iter().find(reaches).or(named.first()).cloned().unwrap_or_else(|| "localhost".into())
}

fn addresses() -> Vec<String> {
    let interfaces = if_addrs::get_if_addrs().unwrap_or_default();
    interfaces.iter().filter(|one| !one.is_link_local()).map(|one| one.ip().to_string()).collect()
}

fn certificates(file: &Path) -> Vec<CertificateDer<'static>> {
    let bytes = fs::read(file).unwrap_or_default();
    let text = text::decode(&bytes).unwrap_or_default();
    CertificateDer::pem_slice_iter(text.as_bytes()).map_while(Result::ok).collect()
}

/// Encoded again, because the file may also hold a private key.
fn pem(der: &[u8]) -> String {
    let lines: Vec<_> = der.chunks(48).map(Base64::encode_string).collect();
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
}

fn word(text: &str) -> String {
    shell_word(Path::new(text))
}
