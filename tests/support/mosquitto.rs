//! mosquitto as it comes from Debian, with a configuration of the story's own.

use std::net::SocketAddr;

use tempfile::TempDir;

use super::outpost::Running;
use super::port::free_port;
use super::tools::tool;
use super::until;

/// mosquitto on its own port.
pub struct Mosquitto {
    pub process: Running,
    pub addr: SocketAddr,
    _folder: TempDir,
}

impl Mosquitto {
    pub async fn start(more: &str) -> Self {
        Self::start_at(free_port(), more).await
    }

    pub async fn start_at(addr: SocketAddr, more: &str) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("mosquitto.conf");
        let text = format!(
            "per_listener_settings false\nlistener {} 127.0.0.1\npersistence false\nmax_queued_messages 0\n{more}\n",
            addr.port()
        );
        std::fs::write(&path, text).expect("writable");
        let mut command = tool("mosquitto");
        command.arg("-c").arg(&path);
        let process = Running::start(command);
        until("mosquitto listens", async || tokio::net::TcpStream::connect(addr).await.is_ok())
            .await;
        Self { process, addr, _folder: folder }
    }
}

pub const OPEN: &str = "allow_anonymous true";
