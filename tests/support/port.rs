//! Ports that stay free while their node is down.

use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering};

/// Below the ephemeral range, which begins at 32768.
pub fn free_port() -> SocketAddr {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let ports = (0..20_000).map(|_| {
        let place =
            std::process::id().wrapping_mul(61).wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed));
        SocketAddr::from(([127, 0, 0, 1], 10_000 + (place % 20_000) as u16))
    });
    let mut free =
        ports.filter(|addr| TcpListener::bind(addr).is_ok() && UdpSocket::bind(addr).is_ok());
    free.next().expect("one of so many is free")
}
