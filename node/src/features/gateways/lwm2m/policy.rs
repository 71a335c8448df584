//! The callers of the routes for LwM2M.

use crate::http::policy::{Policy, viewer};

pub(in crate::features::gateways) const POLICIES: &[Policy] =
    &[viewer("GET", "/api/v1/lwm2m"), viewer("GET", "/api/v1/lwm2m/{endpoint}")];
