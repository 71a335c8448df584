//! The callers of the routes for hawkBit's device API.

use crate::http::policy::{Policy, operator};

pub(super) const POLICIES: &[Policy] = &[
    operator("GET", "/{tenant}/controller/v1/{id}").devices(),
    operator("PUT", "/{tenant}/controller/v1/{id}/configData").devices(),
    operator("GET", "/{tenant}/controller/v1/{id}/deploymentBase/{action}").devices(),
    operator("POST", "/{tenant}/controller/v1/{id}/deploymentBase/{action}/feedback").devices(),
    operator("GET", "/{tenant}/controller/v1/{id}/cancelAction/{action}").devices(),
    operator("POST", "/{tenant}/controller/v1/{id}/cancelAction/{action}/feedback").devices(),
    operator("GET", "/{tenant}/controller/v1/{id}/softwaremodules/{action}/artifacts").devices(),
    operator("GET", "/{tenant}/controller/v1/{id}/softwaremodules/{action}/artifacts/{file}")
        .devices(),
    operator("HEAD", "/{tenant}/controller/v1/{id}/softwaremodules/{action}/artifacts/{file}")
        .devices(),
];
