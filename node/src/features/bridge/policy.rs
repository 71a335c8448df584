//! The callers of the routes for bridges.

use crate::http::policy::{Policy, viewer};

pub(super) const POLICIES: &[Policy] = &[viewer("GET", "/api/v1/bridges").loopback()];
