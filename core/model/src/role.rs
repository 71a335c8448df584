//! The roles of a client. Most are names that access rules refer to. Some are facts that the node has noted at the login.

use std::borrow::Borrow;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

const LISTENER: &str = "$listener:";
const SERVICE: &str = "$service:";
const UNVERIFIED: &str = "$unverified";

/// Stands before a name that looks like a fact.
const CLAIMED: &str = "claimed:";

/// A role that is made `from` a text is never a fact of the node, wherever the text has come from. Each fact has a
/// constructor of its own.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Role(Arc<str>);

impl Role {
    /// The client has connected to this listener.
    pub fn at_listener(name: &str) -> Self {
        Self(format!("{LISTENER}{name}").into())
    }

    /// A login service decides the client's rights. `grant` has the rights that came with the login.
    pub fn of_service(grant: &str) -> Self {
        Self(format!("{SERVICE}{grant}").into())
    }

    /// The client's protocol cannot prove its client id, so rules with `%c` do not apply.
    pub fn unverified() -> Self {
        Self(UNVERIFIED.into())
    }

    /// A role from a row that a node has written. Only here can a text become a fact.
    pub fn restore(stored: &str) -> Self {
        Self(stored.into())
    }

    pub fn listener(&self) -> Option<&str> {
        self.0.strip_prefix(LISTENER)
    }

    pub fn grant(&self) -> Option<&str> {
        self.0.strip_prefix(SERVICE)
    }

    pub fn is_unverified(&self) -> bool {
        &*self.0 == UNVERIFIED
    }
}

impl From<&str> for Role {
    fn from(name: &str) -> Self {
        if [LISTENER, SERVICE, UNVERIFIED].iter().any(|fact| name.starts_with(fact)) {
            return Self(format!("{CLAIMED}{name}").into());
        }
        Self(name.into())
    }
}

impl From<String> for Role {
    fn from(name: String) -> Self {
        name.as_str().into()
    }
}

impl Deref for Role {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl Borrow<str> for Role {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.0, f)
    }
}

impl fmt::Debug for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_a_fact_is_a_fact_only_when_the_node_has_stored_it() {
        let is_fact = |role: &Role| {
            role.listener().is_some() || role.grant().is_some() || role.is_unverified()
        };
        for fact in [Role::at_listener("inside"), Role::of_service("{}"), Role::unverified()] {
            let claim = Role::from(&*fact);
            assert!(is_fact(&fact) && is_fact(&Role::restore(&fact)), "{fact}");
            assert!(!is_fact(&claim) && !is_fact(&Role::restore(&claim)), "{claim}");
        }
        assert_eq!(&*Role::from("$admin"), "$admin");
    }
}
