//! The callers of the routes for ESP updaters and Tasmota.

use crate::http::policy::{Policy, operator, viewer};

/// The guard admits a request without credentials here if the path has the ticket of a file.
pub(super) const TASMOTA_FILES: &str = "/tasmota/{ticket}/{name}";

pub(super) const POLICIES: &[Policy] = &[
    operator("GET", "/ota/{device}").devices(),
    operator("HEAD", "/ota/{device}").devices(),
    operator("GET", "/ota/{device}/firmware.bin").devices(),
    operator("HEAD", "/ota/{device}/firmware.bin").devices(),
    operator("GET", "/ota/{device}/firmware.md5").devices(),
    operator("GET", "/ota/{device}/manifest.json").devices(),
    viewer("GET", TASMOTA_FILES),
];
