//! The policies of all routes, from their declarations in [`outpost_api`]. The guard refuses a route without a policy.

use std::sync::LazyLock;

use outpost_api::{Callers, Operation, Role};
pub use outpost_security::api::{ApiRole, Policy};

/// Paths that are equal for every caller. The guard ignores host, origin and credentials there. The health check of a load
/// balancer often names no host.
pub const PUBLIC_PATHS: [&str; 4] = ["/", "/console/{file:.*}", "/readyz", "/livez"];

/// It has the routes of the features that this build leaves out too. The router does not know those.
pub static POLICIES: LazyLock<Vec<Policy>> = LazyLock::new(|| {
    outpost_api::groups().flat_map(|group| group.operations).map(policy_of).collect()
});

fn policy_of(operation: &Operation) -> Policy {
    let Callers { role, devices, loopback } = operation.callers;
    let role = match role {
        Role::Anyone => None,
        Role::Viewer => Some(ApiRole::Viewer),
        Role::Operator => Some(ApiRole::Operator),
        Role::Admin => Some(ApiRole::Admin),
    };
    Policy { method: operation.method, path: operation.path, role, devices, loopback }
}
