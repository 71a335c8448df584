//! The callers of the routes for the history. Payloads need the role that the live tail needs.

use crate::http::policy::{Policy, operator, viewer};

pub(super) const POLICIES: &[Policy] = &[
    viewer("GET", "/api/v1/history"),
    operator("GET", "/api/v1/history/messages"),
    operator("GET", "/api/v1/history/csv"),
    operator("GET", "/api/v1/history/series"),
    operator("GET", "/api/v1/history/fields"),
    operator("GET", "/api/v1/history/overview"),
    operator("GET", "/api/v1/history/last"),
];
