//! The means to describe a route: for the node, for a caller, and for the OpenAPI document.

#[macro_use]
mod macros;

pub(crate) mod call;
pub(crate) mod content;
#[cfg(feature = "openapi")]
pub mod openapi;
pub(crate) mod operation;
pub(crate) mod paging;
pub(crate) mod parameters;
