//! The callers of the routes for releases and their files.

use crate::http::policy::{Policy, operator, viewer};

/// The guard also admits a request without credentials here, if the file is public or the URL has its ticket.
pub(super) const FIRMWARE_FILES: &str = "/firmware/{sha256}/{name}";

pub(super) const POLICIES: &[Policy] = &[
    viewer("GET", FIRMWARE_FILES).devices(),
    viewer("HEAD", FIRMWARE_FILES).devices(),
    viewer("GET", "/api/v1/firmware"),
    operator("POST", "/api/v1/firmware/releases"),
    operator("DELETE", "/api/v1/firmware/releases/{id}"),
    operator("PUT", "/api/v1/firmware/releases/{id}/sites"),
    operator("PUT", "/api/v1/firmware/files/{sha256}"),
];
