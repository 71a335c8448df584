//! The sender of a request.

use std::net::IpAddr;

use outpost_actors::ports::{Identity, Origin};
use outpost_security::api::{ApiRole, Rights};

use crate::audit::Act;

#[derive(Debug, Clone)]
pub struct Caller {
    pub name: String,
    /// The kind of its credentials.
    pub how: &'static str,
    pub from: IpAddr,
    pub rights: Rights,
    pub(super) device: Option<Identity>,
    /// Present for a device of the login service.
    pub(super) origin: Option<Origin>,
}

impl Caller {
    pub(super) fn anonymous(from: IpAddr) -> Self {
        Self {
            name: String::new(),
            how: "none",
            from,
            rights: Rights::Anonymous,
            device: None,
            origin: None,
        }
    }

    pub(crate) fn with_role(name: &str, how: &'static str, from: IpAddr, role: ApiRole) -> Self {
        Self {
            name: name.to_owned(),
            how,
            from,
            rights: Rights::Role(role),
            device: None,
            origin: None,
        }
    }

    pub(super) fn device(identity: Identity, how: &'static str, from: IpAddr) -> Self {
        let name = identity.user.as_deref().unwrap_or_default().to_owned();
        Self { name, how, from, rights: Rights::Device, device: Some(identity), origin: None }
    }

    pub fn role(&self) -> Option<ApiRole> {
        match self.rights {
            Rights::Role(role) => Some(role),
            Rights::Anonymous | Rights::Device => None,
        }
    }

    /// A successful act of this caller.
    pub fn act(&self, did: &str, on: &str) -> Act {
        Act {
            who: self.name.clone(),
            how: self.how.to_owned(),
            from: Some(self.from),
            ..Act::of_node(did, on)
        }
    }
}
