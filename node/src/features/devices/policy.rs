//! The callers of the routes for devices.

use crate::http::policy::{Policy, admin, viewer};

pub(super) const POLICIES: &[Policy] = &[
    viewer("GET", "/api/v1/devices"),
    viewer("GET", "/api/v1/devices/{name}"),
    admin("POST", "/api/v1/devices/{name}"),
    admin("DELETE", "/api/v1/devices/{name}"),
    admin("POST", "/api/v1/devices/{name}/disable"),
    admin("POST", "/api/v1/devices/{name}/enable"),
    admin("POST", "/api/v1/devices/{name}/rotate"),
    admin("PUT", "/api/v1/devices/{name}/roles"),
    viewer("GET", "/api/v1/fleet/endpoint"),
    viewer("GET", "/api/v1/fleet"),
    admin("POST", "/api/v1/fleet/reload"),
    admin("GET", "/api/v1/fleet/export"),
    admin("POST", "/api/v1/fleet/import"),
];
