//! The limits that a node sets for each of its clients.

use crate::packet::Connect;

/// Limits of a node for each client. See `docs/reference/limits.md`.
#[derive(Debug, Clone)]
pub struct SessionLimits {
    /// Unacknowledged QoS 1 and 2 publishes of a client. Lower: publishers are slower; higher: more memory per
    /// client.
    pub receive_max: u16,
    /// Unacknowledged deliveries to a client, even if it allows more, unless its window has grown.
    pub in_flight_max: u16,
    /// The bytes up to which a window may [grow](crate::growth) now. `None`: windows never grow.
    pub grown_bytes_max: Option<u32>,
    /// Largest accepted packet. Announced in CONNACK. 268,435,455 means no limit and is not sent.
    pub packet_bytes_max: u32,
    /// Topic aliases a client may use. Each costs the length of its topic in memory.
    pub topic_alias_max: u16,
    /// Topic aliases towards a client, if it accepts as many. Lower: more names are sent in full; higher: memory for
    /// each name.
    pub topic_alias_out_max: u16,
    /// Longest keep alive in seconds; a client that asks for more, or for none, gets this. 0: no limit.
    pub keep_alive_s_max: u16,
    /// Longest session expiry in seconds. An abandoned session occupies memory until then.
    pub session_expiry_s_max: u32,
}

impl Default for SessionLimits {
    fn default() -> Self {
        Self {
            receive_max: 256,
            in_flight_max: 256,
            grown_bytes_max: None,
            packet_bytes_max: 1024 * 1024,
            topic_alias_max: 32,
            topic_alias_out_max: 16,
            keep_alive_s_max: 0,
            session_expiry_s_max: 7 * 24 * 3600,
        }
    }
}

impl SessionLimits {
    /// The largest window that the client of this CONNECT can get.
    pub fn window_max(&self, connect: &Connect) -> u16 {
        let own = if self.grown_bytes_max.is_some() { u16::MAX } else { self.in_flight_max };
        connect.receive_max.unwrap_or(u16::MAX).min(own)
    }
}
