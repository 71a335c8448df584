//! The keys of `[firmware]`, `[rollout]`, `[jobs]` and `[hawkbit]`.

use std::path::PathBuf;

use crate::config::schema::Rule::Range;
use crate::config::schema::section;

section! {
    /// Signed firmware releases and their files.
    pub struct Firmware {
        /// File with the public keys of the operators (PEM, Ed25519). A changed file is loaded automatically. Left
        /// out: the node accepts, fetches and offers no release.
        pub keys_file: Option<PathBuf> = None, applies Now;
        /// Different keys that must have signed a release.
        pub signatures_min: usize = 1, if Range(1, 16), applies Now;
        /// Address at which devices reach this node's HTTP port, such as `https://gateway.example:18080`. Links in job
        /// documents and for LwM2M begin with it.
        pub url: Option<String> = None, applies Now;
        /// The `FullTopic` of Tasmota devices, such as `%prefix%/%topic%/`. The node then asks these devices for their
        /// version, and sends them the commands of an update. Left out: Tasmota devices take no part in rollouts.
        pub tasmota_topic: Option<String> = None, applies Now;
        /// Address at which Tasmota devices reach this node's HTTP port. Tasmota on an ESP8266 needs `http://`. Left
        /// out: `firmware.url`.
        pub tasmota_url: Option<String> = None, applies Now;
        /// Name of the node's site. Only one node of a site fetches a file from outside. Left out: the site is the
        /// nodes without this key that have a direct link with a round trip below 5 ms.
        pub site: Option<String> = None, applies Now;
        /// Bytes of all files. Further files are neither accepted nor fetched (`outpost_firmware_refused_total`).
        pub store_bytes_max: u64 = 16 << 30, applies Now;
        /// Bytes of the disk that firmware leaves free for messages, beside the store's reserve and journal. Left out:
        /// a quarter of the disk, at most 1 GiB.
        pub free_bytes_min: Option<u64> = None, applies Now;
        /// Bytes a second that the node sends as firmware, to devices and peers together
        /// (`outpost_firmware_paced_total`). Bytes sent to MQTT clients are subtracted, down to a tenth. Above the
        /// speed of the network, downloads delay messages.
        pub send_rate_bytes_max: u64 = 50_000_000, if Range(20_000, 1 << 40), applies Now;
        /// Devices that may download at once (`outpost_firmware_downloads`). Further devices get their offer later.
        /// Left out: one for each 100 kB/s, at most a quarter of `listen.http.connections_max`.
        pub downloads_max: Option<usize> = None, if Range(1, 1_000_000), applies Now;
    }
}

section! {
    /// Rollouts of firmware, and jobs.
    pub struct Rollout {
        /// Devices in the cluster that take updates or jobs. Further ones are refused
        /// (`outpost_rollout_refused_total`). Higher: more memory on every node.
        pub devices_max: usize = 1_000_000, if Range(1, 10_000_000), applies Now;
    }
}

section! {
    /// AWS IoT Jobs.
    pub struct JobKeys {
        /// Whether the node answers requests below `$aws/things/THING/jobs/`, and alone publishes answers and
        /// notifications there. Turn it off if another program serves these topics. Left out: on, unless a bridge
        /// brings them in.
        pub serve_mqtt: Option<bool> = None;
    }
}

section! {
    /// hawkBit's device API, for SWUpdate, RAUC and Zephyr.
    pub struct Hawkbit {
        /// Seconds between the polls of a device; at most 30 during its download. Lower: more requests; higher: offers
        /// arrive later, and a rollout waits for three polls before a device counts as silent.
        pub poll_s: u32 = 300, if Range(1, 86_399), applies Now;
        /// File with a token in its first line, at least 16 characters, for `Authorization: GatewayToken …`. The token
        /// acts for every device, on this API only. Left out: each device needs credentials of its own.
        pub gateway_token_file: Option<PathBuf> = None, applies Now;
    }
}
