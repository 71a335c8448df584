//! Opens side connections for a member whose links have not started.
//!
//! The visitor borrows the member's UDP port, so that it passes the same firewalls as the links.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quinn::Endpoint;
use tokio::net::UdpSocket;
use tokio::runtime::Handle;
use tokio::time::{sleep, timeout};

use super::{Side, SideError, begin, client_tls};
use crate::config::ClusterConfig;
use crate::dial::SEED_ADDRESSES_MAX;
use crate::quic_tasks::QuicTasks;
use crate::tls::{NodeTls, TlsError};
use crate::udp::UdpPort;
use crate::{cluster, join, proxy, renewal, tunnel, udp};

/// The port stays closed while a probe waits so long for its answer. Otherwise two new members would wait for each other.
const PROBE_WAIT: Duration = Duration::from_millis(200);

/// Time for the last packets before the port closes.
const CLOSE_WAIT: Duration = Duration::from_millis(20);

pub struct Visitor {
    config: ClusterConfig,
    tls: NodeTls,
    tasks: Arc<QuicTasks>,
    /// `None` inside: another process has the port.
    port: OnceLock<Option<(Endpoint, Arc<UdpPort>)>>,
}

impl Visitor {
    /// Reads the member's certificate. Needs a runtime.
    pub fn new(config: ClusterConfig) -> Result<Self, TlsError> {
        let (tls, _) = renewal::load_in_force(&config)?;
        let tasks = Arc::new(QuicTasks::new(Handle::current()));
        Ok(Self { config, tls, tasks, port: OnceLock::new() })
    }

    pub fn seeds(&self) -> &[String] {
        &self.config.seeds
    }

    /// The addresses of a `host:port`.
    pub async fn addresses(&self, at: &str) -> Result<Vec<SocketAddr>, SideError> {
        let found = proxy::addresses(&self.config.dialer, at, self.config.tls_port).await;
        let mut found = found.map_err(|why| SideError::Broken(format!("{at}: {why}")))?;
        found.truncate(SEED_ADDRESSES_MAX);
        Ok(found)
    }

    /// Connects to one address of `at`. A machine without a running node refuses at once, so a new cluster does not wait for itself.
    pub async fn open(&self, at: &str, addr: SocketAddr) -> Result<Side, SideError> {
        let ClusterConfig { dialer, tls_port, bind, advertise, .. } = &self.config;
        let is_proxied = proxy::is_proxied(dialer, at, *tls_port);
        if bind.ip().is_loopback() && !addr.ip().is_loopback() && !is_proxied {
            return Err(SideError::Refused(format!("{addr} cannot be reached from loopback")));
        }
        let is_own = addr == advertise.unwrap_or(*bind);
        let is_closed =
            async { is_own || (!is_proxied && has_no_open_port(addr, *tls_port).await) };
        let mut is_closed = pin!(is_closed);
        let closed = || SideError::Refused(format!("no node runs at {addr}"));
        let probed = timeout(PROBE_WAIT, &mut is_closed).await;
        if probed == Ok(true) {
            return Err(closed());
        }
        let tls = client_tls(&self.tls);
        tokio::select! {
            visited = join::visit_from(self.port_for(addr), at, addr, *tls_port, dialer, tls) => {
                begin(visited?).await
            }
            true = is_closed, if probed.is_err() => Err(closed()),
        }
    }

    /// Returns when the links can open the port. All connections must have been dropped.
    pub async fn close(mut self) {
        let Some((endpoint, port)) = self.port.take().flatten() else { return };
        let _ = timeout(CLOSE_WAIT, endpoint.wait_idle()).await;
        drop(endpoint);
        self.tasks.abort();
        // The aborted tasks hold the socket until the runtime has dropped them.
        let is_free = async {
            while Arc::strong_count(&port) > 1 {
                sleep(Duration::from_millis(1)).await;
            }
        };
        let _ = timeout(Duration::from_secs(1), is_free).await;
    }

    fn port_for(&self, addr: SocketAddr) -> Option<Endpoint> {
        let open = || {
            let server = cluster::server_config(&self.config, &self.tls);
            let key = self.tls.reset_key.clone();
            let opened = udp::open(self.config.bind, server, key, self.tasks.clone()).ok();
            opened.inspect(|(endpoint, _)| endpoint.set_server_config(None))
        };
        let (endpoint, port) = self.port.get_or_init(open).as_ref()?;
        port.reaches(addr).then(|| endpoint.clone())
    }
}

impl Drop for Visitor {
    fn drop(&mut self) {
        self.tasks.abort();
    }
}

/// Whether the machine at `addr` rejects both UDP and the tunnel. This never returns while the machine is silent.
async fn has_no_open_port(addr: SocketAddr, tls_port: Option<u16>) -> bool {
    // Only a connected socket gets the ICMP error.
    let over_udp = async {
        let socket = UdpSocket::bind(join::any_port_for(addr)).await?;
        socket.connect(addr).await?;
        socket.send(&udp::PROBE).await?;
        socket.recv(&mut [0; 1]).await
    };
    let is_refusal = |why: std::io::Error| why.kind() == ErrorKind::ConnectionRefused;
    if !over_udp.await.is_err_and(is_refusal) {
        return false;
    }
    match tunnel::fallback_addr(addr, tls_port) {
        Some(addr) => tunnel::connect_tcp(addr).await.is_err_and(is_refusal),
        None => true,
    }
}
