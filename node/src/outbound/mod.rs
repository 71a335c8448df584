//! Connections from this node to other servers. Bridges, sinks, exporters and traces share this code.

pub(crate) mod broker;
mod gauge;
pub(crate) mod headers;
pub(crate) mod link;
pub(crate) mod tls;
