//! The policies of the routes that every build has. Each feature has its own list. The guard refuses a route without a policy.

pub use outpost_security::api::{ApiRole, Policy};

/// Paths that are equal for every caller. The guard ignores host, origin and credentials there.
pub const CONSOLE_FILES: [&str; 2] = ["/", "/console/{file:.*}"];

/// `.loopback()` is for the routes of version 0.1 only, because a reverse proxy makes every visitor local.
pub(crate) const SHARED_POLICIES: &[Policy] = &[
    Policy::public("GET", "/healthz").loopback(),
    Policy::public("HEAD", "/healthz"),
    Policy::public("GET", "/api/v1/openapi.json"),
    viewer("GET", "/metrics").loopback(),
    viewer("GET", "/api/v1/stats").loopback(),
    viewer("GET", "/api/v1/ledger").loopback(),
    viewer("GET", "/api/v1/actors").loopback(),
    admin("POST", "/api/v1/reload").loopback(),
    viewer("GET", "/api/v1/config"),
    admin("POST", "/api/v1/config/push"),
    admin("DELETE", "/api/v1/config/push"),
    // Cluster
    viewer("GET", "/api/v1/cluster").loopback(),
    admin("DELETE", "/api/v1/cluster/member").loopback(),
    admin("POST", "/api/v1/cluster/evict"),
    // Leaves
    viewer("GET", "/api/v1/leaves/{name}"),
    admin("POST", "/api/v1/leaves/{name}"),
    admin("PUT", "/api/v1/leaves/{name}"),
    admin("DELETE", "/api/v1/leaves/{name}"),
    admin("POST", "/api/v1/leaves/{name}/line"),
    // Views
    viewer("GET", "/api/v1/cluster/nodes"),
    viewer("GET", "/api/v1/cluster/clients"),
    viewer("GET", "/api/v1/cluster/client"),
    operator("POST", "/api/v1/cluster/client/kick"),
    viewer("GET", "/api/v1/cluster/shadow/history"),
    viewer("GET", "/api/v1/ways"),
    operator("POST", "/api/v1/ways/watch"),
    viewer("GET", "/api/v1/actors/groups"),
    admin("GET", "/api/v1/config/keys"),
    admin("GET", "/api/v1/access"),
    // Messages
    operator("POST", "/api/v1/publish").devices().loopback(),
    operator("POST", "/topics/{topic:.*}").devices().loopback(),
    viewer("GET", "/api/v1/retained").loopback(),
    viewer("GET", "/api/v1/retained/message"),
    operator("DELETE", "/api/v1/retained").loopback(),
    viewer("GET", "/retainedMessage").loopback(),
    viewer("GET", "/retainedMessage/{topic:.*}").devices().loopback(),
    // Clients
    viewer("GET", "/api/v1/clients").loopback(),
    viewer("GET", "/api/v1/client").loopback(),
    operator("POST", "/api/v1/client/kick").loopback(),
    operator("DELETE", "/connections/{clientId}").loopback(),
    viewer("GET", "/api/v1/client/queue").loopback(),
    operator("GET", "/api/v1/client/queue/messages").loopback(),
    operator("POST", "/api/v1/client/queue/drain").loopback(),
    viewer("GET", "/api/v1/redirect").loopback(),
    // Redirected clients send their credentials to the other server.
    admin("POST", "/api/v1/redirect").loopback(),
    admin("DELETE", "/api/v1/redirect").loopback(),
    viewer("GET", "/api/v1/drain"),
    admin("POST", "/api/v1/drain"),
    admin("DELETE", "/api/v1/drain"),
    // Explanations and traces
    viewer("GET", "/api/v1/why").loopback(),
    viewer("GET", "/api/v1/traces").loopback(),
    operator("POST", "/api/v1/traces").loopback(),
    operator("GET", "/api/v1/trace").loopback(),
    operator("DELETE", "/api/v1/trace").loopback(),
    // Shadows
    viewer("GET", "/things/{thing}/shadow").devices().loopback(),
    operator("POST", "/things/{thing}/shadow").devices().loopback(),
    operator("DELETE", "/things/{thing}/shadow").devices().loopback(),
    viewer("GET", "/api/things/shadow/ListNamedShadowsForThing/{thing}").loopback(),
    viewer("GET", "/api/v1/shadows").loopback(),
    viewer("GET", "/api/v1/shadow/history").loopback(),
    viewer("GET", "/api/v1/shadow/why").loopback(),
    operator("POST", "/api/v1/shadow/resend"),
    operator("POST", "/api/v1/shadows/home").loopback(),
    // Console
    Policy::public("GET", CONSOLE_FILES[0]),
    Policy::public("GET", CONSOLE_FILES[1]),
    viewer("GET", "/api/v1/events"),
    operator("GET", "/api/v1/tail"),
    viewer("POST", "/api/v1/session/link"),
    // Sessions, API keys, audit log
    viewer("GET", "/api/v1/session").devices(),
    Policy::public("POST", "/api/v1/session"),
    Policy::public("DELETE", "/api/v1/session"),
    Policy::public("GET", "/api/v1/session/provider"),
    Policy::public("POST", "/api/v1/session/provider"),
    Policy::public("PUT", "/api/v1/session/provider"),
    admin("GET", "/api/v1/keys"),
    admin("POST", "/api/v1/keys"),
    admin("DELETE", "/api/v1/keys"),
    admin("POST", "/api/v1/people"),
    admin("PUT", "/api/v1/people"),
    admin("DELETE", "/api/v1/people"),
    admin("POST", "/api/v1/people/password"),
    admin("POST", "/api/v1/access/rules"),
    admin("DELETE", "/api/v1/access/rules"),
    admin("GET", "/api/v1/audit"),
    admin("GET", "/api/v1/audit/verify"),
    admin("GET", "/api/v1/audit/heads"),
    admin("DELETE", "/api/v1/audit/heads"),
];

pub(crate) const fn viewer(method: &'static str, path: &'static str) -> Policy {
    Policy::new(method, path, ApiRole::Viewer)
}

pub(crate) const fn operator(method: &'static str, path: &'static str) -> Policy {
    Policy::new(method, path, ApiRole::Operator)
}

pub(crate) const fn admin(method: &'static str, path: &'static str) -> Policy {
    Policy::new(method, path, ApiRole::Admin)
}
