//! The callers of the routes for the health of devices.

use crate::http::policy::{Policy, operator, viewer};

pub(super) const POLICIES: &[Policy] = &[
    viewer("GET", "/api/v1/things"),
    viewer("GET", "/api/v1/things/{name}"),
    viewer("GET", "/api/v1/thing"),
    operator("POST", "/api/v1/things/pause"),
    operator("POST", "/api/v1/things/resume"),
    operator("POST", "/api/v1/things/label"),
    operator("POST", "/api/v1/things/watch"),
    operator("POST", "/api/v1/things/forget"),
];
