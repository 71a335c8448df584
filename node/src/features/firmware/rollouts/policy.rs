//! The callers of the routes for rollouts.

use crate::http::policy::{Policy, operator, viewer};

pub(super) const POLICIES: &[Policy] = &[
    viewer("GET", "/api/v1/rollouts"),
    operator("POST", "/api/v1/rollouts"),
    viewer("GET", "/api/v1/rollouts/{name}"),
    operator("DELETE", "/api/v1/rollouts/{name}"),
    viewer("GET", "/api/v1/rollouts/{name}/devices"),
    operator("POST", "/api/v1/rollouts/{name}/pause"),
    operator("POST", "/api/v1/rollouts/{name}/resume"),
    operator("POST", "/api/v1/rollouts/{name}/advance"),
    operator("POST", "/api/v1/rollouts/{name}/cancel"),
    operator("POST", "/api/v1/rollouts/{name}/undo"),
    operator("DELETE", "/api/v1/devices/{name}/rollouts"),
];
