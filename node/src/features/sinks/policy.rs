//! The callers of the routes for sinks.

use crate::http::policy::{Policy, admin, operator, viewer};

pub(super) const POLICIES: &[Policy] = &[
    viewer("GET", "/api/v1/sinks"),
    admin("DELETE", "/api/v1/sinks/{name}"),
    operator("POST", "/api/v1/sinks/{name}/skip"),
    operator("GET", "/api/v1/sinks/{name}/dead"),
    operator("DELETE", "/api/v1/sinks/{name}/dead"),
    operator("POST", "/api/v1/sinks/{name}/dead/retry"),
];
