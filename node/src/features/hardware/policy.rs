//! The callers of the routes for hardware.

use crate::http::policy::{Policy, admin, operator, viewer};

pub(super) const POLICIES: &[Policy] = &[
    viewer("GET", "/api/v1/hardware"),
    viewer("GET", "/api/v1/cluster/hardware"),
    operator("POST", "/api/v1/cluster/hardware/retry"),
    operator("POST", "/api/v1/hardware/{name}/retry"),
    operator("GET", "/api/v1/hardware/{name}/registers"),
    // Such a write passes neither the access rules of topics nor the limits of a register.
    admin("POST", "/api/v1/hardware/{name}/registers"),
];
