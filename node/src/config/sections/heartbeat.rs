//! The keys of `[heartbeat]`.

use crate::config::schema::Rule::Range;
use crate::config::schema::section;

section! {
    /// Heartbeats of devices over HTTP.
    pub struct Heartbeat {
        /// Seconds without a heartbeat until a device is offline. Below twice the devices' interval, one lost
        /// heartbeat counts as an outage.
        pub timeout_s: u32 = 30, if Range(1, 604_800), applies Now;
        /// Topic of the retained `online` or `offline`. The level `%u` stands for the device. A device needs the
        /// right to write this topic.
        pub topic: String = "dev/%u/status".into();
        /// Lets operators send heartbeats for names that are not in the list of devices. `false`: these get 404.
        pub accept_unknown: bool = false, applies Now;
        /// Heartbeats a second for each group, which is a device's first role other than `device`. More get 429
        /// (`outpost_heartbeat_refused_total`).
        pub group_rate_max: u32 = 1_000, if Range(1, 10_000_000), applies Now;
        /// Devices with a status. Offline ones make room, and further ones get 503
        /// (`outpost_heartbeat_refused_total`). Higher: more memory and larger snapshots.
        pub tracked_max: usize = 250_000, if Range(1, 1_000_000), applies Now;
    }
}
