//! Nodes that are reached through a company's proxy. A proxy carries no UDP, so their links are always tunnels.

use std::net::{Ipv4Addr, SocketAddr};

use outpost_security::forward_proxy::authority;
use outpost_system::dial::{Dialer, Proxy};

use crate::config::DEFAULT_TLS_PORT;
use crate::dial;

/// Stands for the addresses of a name that only the proxy resolves. No node has this address.
const UNRESOLVED: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::UNSPECIFIED), 0);

/// The way to a node through a proxy.
pub(crate) struct Proxied<'a> {
    pub(crate) proxy: &'a Proxy,
    pub(crate) host: String,
    /// The node's TCP port.
    pub(crate) port: u16,
}

/// Whether the node at `host:port` is reached through a proxy. `tls_port` is as in [`crate::ClusterConfig::tls_port`].
pub fn is_proxied(dialer: &Dialer, at: &str, tls_port: Option<u16>) -> bool {
    Proxied::to(dialer, at, tls_port).is_some()
}

impl<'a> Proxied<'a> {
    /// `None`: the node at `host:port` is reached directly.
    pub(crate) fn to(dialer: &'a Dialer, at: &str, tls_port: Option<u16>) -> Option<Self> {
        let host = at.rsplit_once(':').map_or(at, |(host, _)| host).trim_matches(['[', ']']);
        let port = tls_port.unwrap_or(DEFAULT_TLS_PORT);
        Some(Self { proxy: dialer.proxy_for(host, port)?, host: host.to_owned(), port })
    }

    pub(crate) fn failure(&self, why: impl std::fmt::Display) -> String {
        format!("TLS to {} through a proxy: {why}", authority(&self.host, self.port))
    }
}

/// The addresses of a `host:port`. A name behind a proxy is not looked up, and has one stand-in.
pub(crate) async fn addresses(
    dialer: &Dialer,
    at: &str,
    tls_port: Option<u16>,
) -> Result<Vec<SocketAddr>, String> {
    if is_proxied(dialer, at, tls_port) {
        return Ok(vec![at.parse().unwrap_or(UNRESOLVED)]);
    }
    dial::look_up(at).await
}
