//! Node and device identity, passwords and access control.

pub mod acl;
pub mod api;
pub mod audit;
pub mod client_hello;
pub mod devices;
pub mod digest;
pub mod eviction;
pub mod forward_proxy;
pub mod identity;
pub mod jwt;
pub mod listener_renewal;
pub mod password;
pub mod pem;
pub mod proxy_line;
pub mod proxy_tlv;
pub mod psk;
pub mod renewal;
pub mod scram;
pub mod subject;
pub mod text;

pub use acl::{Acl, AclConfig, Action, Decision, Subject};
