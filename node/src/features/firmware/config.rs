//! The section `[firmware]`.

use std::collections::BTreeSet;
use std::path::PathBuf;

use actix_web::http::Uri;
use outpost_images::Settings;
use outpost_release::Trust;

use super::keys;
use crate::config::schema::Rule::Range;
use crate::config::schema::section;
use crate::config::{Checks, Config};

/// The rate that a download should get at least.
const DOWNLOAD_BYTES_S: u64 = 100_000;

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

impl Firmware {
    /// Reads the keys.
    pub(super) fn trust(&self) -> Result<Trust, String> {
        let Some(file) = &self.keys_file else { return Ok(Trust::default()) };
        let keys = BTreeSet::from_iter(keys::read_public(file).map_err(|why| why.to_string())?);
        let (found, signatures_min) = (keys.len(), self.signatures_min);
        if found < signatures_min {
            return Err(format!(
                "{} has {found} of the {signatures_min} different keys that firmware.signatures_min needs",
                file.display()
            ));
        }
        Ok(Trust { keys, signatures_min })
    }

    pub(super) fn check(&self, checks: &mut Checks<'_>) {
        if let Err(why) = self.trust() {
            checks.absent("firmware.keys_file", why);
        }
        let is_base =
            |url: Uri| matches!(url.scheme_str(), Some("http" | "https")) && url.query().is_none();
        if let Some(url) = self.url.as_ref().filter(|url| !url.parse().is_ok_and(is_base)) {
            checks.wrong(
                "firmware.url",
                format!("{url:?} is no address of a server"),
                "like \"https://gateway.example:18080\"",
            );
        }
        if self.site.as_ref().is_some_and(|site| !(1..=128).contains(&site.len())) {
            checks.wrong("firmware.site", "the name must have 1 to 128 bytes", "like \"plant-7\"");
        }
    }
}

pub(super) fn settings(config: &Config) -> Settings {
    let Firmware {
        url,
        site,
        store_bytes_max,
        free_bytes_min,
        send_rate_bytes_max,
        downloads_max,
        ..
    } = config.firmware.clone();
    // SWUpdate polls on a second connection, and half of the connections stay with the API.
    let fitting = ((send_rate_bytes_max / DOWNLOAD_BYTES_S) as usize)
        .min(config.listen.http.connections_max / 4);
    Settings {
        url,
        site,
        store_bytes_max,
        free_bytes_min,
        broker_bytes: outpost_store::disk::own_bytes(
            &config.node.data_dir,
            config.limits.disk_reserve_bytes,
        ),
        send_rate_bytes_max,
        downloads_max: downloads_max.unwrap_or(fitting.max(1)),
    }
}
