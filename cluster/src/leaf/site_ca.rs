//! The CA of a site's listeners, which the members keep for a spare gateway. The devices of the site trust this CA.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The CA as it crosses the wire in a join, and as the registry stores it.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SiteCa {
    pub cert_pem: String,
    pub key_pem: String,
    /// The names and addresses in the server certificate of the first gateway. Devices go on using these.
    pub hosts: Vec<String>,
    /// In a request: this CA takes the place of a stored one.
    #[serde(default)]
    pub replaces: bool,
    /// In a request: the gateway takes the stored CA even if the former gateway is evicted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_exposed: bool,
}

impl SiteCa {
    /// One line of JSON.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("texts")
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }
}

impl fmt::Debug for SiteCa {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SiteCa").field("hosts", &self.hosts).finish_non_exhaustive()
    }
}
