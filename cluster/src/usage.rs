//! The bytes that the links to one peer put on the line, in total and by day.

use std::collections::VecDeque;
use std::net::SocketAddr;

use outpost_model::{Meter, Observe};
use serde::Serialize;

use crate::stats::{ClusterStatus, MemberStatus};

/// Days with traffic that are remembered for each peer. Lower: less than a billing month; higher: a longer status.
pub const USAGE_DAYS_MAX: usize = 31;
const DAY_MS: u64 = 86_400_000;

/// The carrier of a link's QUIC packets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Transport {
    Udp,
    /// A TLS stream over TCP.
    Tls,
}

impl Transport {
    /// Header bytes around one QUIC packet. For TLS this assumes one record and one TCP segment with time stamps.
    pub(crate) fn overhead_bytes(self, peer: SocketAddr) -> u64 {
        let ip = if peer.ip().to_canonical().is_ipv4() { 20 } else { 40 };
        match self {
            Self::Udp => ip + 8,
            Self::Tls => ip + 32 + 22 + 2,
        }
    }
}

/// IP bytes since this node started, with headers, acknowledgements and retransmissions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Usage {
    pub bytes_out: u64,
    pub bytes_in: u64,
    /// The latest day comes first.
    pub days: VecDeque<DayUsage>,
}

/// IP bytes of one day in UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DayUsage {
    /// Midnight, in milliseconds since 1970.
    pub start_wall_ms: u64,
    pub bytes_out: u64,
    pub bytes_in: u64,
}

impl Usage {
    pub(crate) fn add(&mut self, bytes_out: u64, bytes_in: u64, wall_ms: u64) {
        self.bytes_out += bytes_out;
        self.bytes_in += bytes_in;
        let start_wall_ms = wall_ms - wall_ms % DAY_MS;
        if let Some(day) = self.days.iter_mut().find(|day| day.start_wall_ms == start_wall_ms) {
            day.bytes_out += bytes_out;
            day.bytes_in += bytes_in;
        } else {
            self.days.truncate(USAGE_DAYS_MAX - 1);
            self.days.push_front(DayUsage { start_wall_ms, bytes_out, bytes_in });
        }
    }
}

impl Observe for ClusterStatus {
    fn observe(&self, meter: &mut dyn Meter) {
        let by_peer = |value: fn(&MemberStatus) -> u64| {
            let linked_once = self.members.iter().filter(|member| !member.wire.days.is_empty());
            linked_once.map(move |member| (member.name.as_str(), value(member)))
        };
        meter.set_by("cluster.wire_bytes_out_total", "peer", by_peer(|peer| peer.wire.bytes_out));
        meter.set_by("cluster.wire_bytes_in_total", "peer", by_peer(|peer| peer.wire.bytes_in));
        meter.set_by(
            "cluster.link_over_tls",
            "peer",
            by_peer(|peer| (peer.transport == Some(Transport::Tls)).into()),
        );
        let reachable = self.members.iter().map(|peer| (peer.name.as_str(), peer.reachable));
        meter.set_by("cluster.reachable", "peer", reachable);
        meter.set("cluster.links_timed_out_total", self.counters.links_timed_out);
        meter.set("cluster.path_switches_total", self.path_switches);
        meter.set("cluster.handshakes_refused_total", self.counters.refused_handshakes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_days_are_dropped_and_stay_in_the_total() {
        let mut usage = Usage::default();
        (0..80).for_each(|half_day| usage.add(10, 1, half_day * DAY_MS / 2));
        assert_eq!((usage.bytes_out, usage.bytes_in, usage.days.len()), (800, 80, USAGE_DAYS_MAX));
        assert_eq!(
            usage.days[0],
            DayUsage { start_wall_ms: 39 * DAY_MS, bytes_out: 20, bytes_in: 2 }
        );
        usage.add(5, 0, 38 * DAY_MS);
        assert_eq!(usage.days[1].bytes_out, 25, "a clock that is set back adds no second row");
    }
}
