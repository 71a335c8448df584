//! The callers of the routes for heartbeats.

use crate::http::policy::{Policy, operator, viewer};

pub(super) const POLICIES: &[Policy] =
    &[operator("PUT", "/api/v1/devices/{name}/heartbeat").devices(), viewer("GET", "/ws/status")];
