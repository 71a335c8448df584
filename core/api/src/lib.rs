//! The requests and answers of the HTTP API, shared by the node and the command line.
//!
//! Each module describes one group of routes. The node answers with these types and the commands read them, so a
//! renamed field does not compile. `docs/openapi.json` is generated from them.
//!
//! ```
//! use outpost_api::Route;
//! use outpost_api::clients::{ClientQuery, GetClient};
//!
//! let call = GetClient::call().query(&ClientQuery { id: "plant/7".to_owned() });
//! assert_eq!(call.request.target, "/api/v1/client?id=plant%2F7");
//! ```

#[macro_use]
mod frame;

pub mod access;
pub mod audit;
pub mod aws_iot;
pub mod clients;
pub mod cluster;
pub mod config;
pub mod console;
pub mod drain;
mod error;
pub mod features;
pub mod leaves;
pub mod messages;
pub mod node;
pub mod problems;
pub mod shadows;
pub mod tracing;
pub mod views;
pub mod why;

pub use error::ErrorAnswer;
pub use frame::call::{Call, Request, encoded, to_json};
pub use frame::content::{AnyFile, Binary, Content, EventStream, Nothing, Text};
#[cfg(feature = "openapi")]
pub use frame::openapi;
pub use frame::operation::{COMMON_ERRORS, Callers, Group, Operation, Role, Route};
pub use frame::paging::{PAGE_DEFAULT, Page, Paging};
pub use frame::parameters::Parameters;

/// The routes that every build has.
const GROUPS: &[Group] = &[
    node::GROUP,
    problems::GROUP,
    config::GROUP,
    drain::GROUP,
    cluster::GROUP,
    leaves::GROUP,
    views::GROUP,
    clients::GROUP,
    messages::GROUP,
    shadows::GROUP,
    aws_iot::GROUP,
    why::GROUP,
    tracing::GROUP,
    access::GROUP,
    audit::GROUP,
    console::GROUP,
];

/// All groups of routes, in the order of the document.
pub fn groups() -> impl Iterator<Item = &'static Group> {
    GROUPS.iter().chain(features::GROUPS)
}

/// The route with this method and this pattern of the router.
pub fn operation(method: &str, pattern: &str) -> Option<&'static Operation> {
    let mut all = groups().flat_map(|group| group.operations);
    all.find(|operation| operation.path == pattern && operation.method == method)
}
