//! The callers of the routes for LwM2M.

use crate::http::policy::{Policy, operator, viewer};

pub(in crate::features::gateways) const POLICIES: &[Policy] = &[
    viewer("GET", "/api/v1/lwm2m"),
    viewer("GET", "/api/v1/lwm2m/{endpoint}"),
    // A Read costs the device's battery, and can reach objects with secrets.
    operator("POST", "/api/v1/lwm2m/{endpoint}/read"),
    operator("POST", "/api/v1/lwm2m/{endpoint}/write"),
    operator("POST", "/api/v1/lwm2m/{endpoint}/execute"),
];
