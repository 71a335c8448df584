//! The callers of the routes for rules.

use crate::http::policy::{Policy, admin, operator, viewer};

pub(super) const POLICIES: &[Policy] = &[
    viewer("GET", "/api/v1/rules"),
    viewer("GET", "/api/v1/rules/{name}"),
    admin("PUT", "/api/v1/rules/{name}"),
    admin("DELETE", "/api/v1/rules/{name}"),
    admin("POST", "/api/v1/rules/{name}/enable"),
    admin("POST", "/api/v1/rules/{name}/disable"),
    admin("POST", "/api/v1/rules/{name}/rollback"),
    operator("POST", "/api/v1/rules/{name}/resume"),
    operator("POST", "/api/v1/rules/{name}/test"),
    operator("GET", "/api/v1/rules/{name}/trace"),
    operator("GET", "/api/v1/rules/{name}/why"),
    operator("GET", "/api/v1/rules/{name}/aside"),
    operator("POST", "/api/v1/rules/{name}/aside"),
    operator("DELETE", "/api/v1/rules/{name}/aside"),
];
