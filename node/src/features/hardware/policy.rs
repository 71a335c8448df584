//! The callers of the routes for hardware.

use crate::http::policy::{Policy, operator, viewer};

pub(super) const POLICIES: &[Policy] =
    &[viewer("GET", "/api/v1/hardware"), operator("POST", "/api/v1/hardware/{name}/retry")];
