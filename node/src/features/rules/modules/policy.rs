//! The callers of the routes for modules.

use crate::http::policy::{Policy, admin, operator, viewer};

pub(super) const POLICIES: &[Policy] = &[
    viewer("GET", "/api/v1/modules"),
    viewer("GET", "/api/v1/modules/{name}"),
    operator("PUT", "/api/v1/modules/{name}"),
    // A removal ends the module's state, and admits its lower versions again.
    admin("DELETE", "/api/v1/modules/{name}"),
];
