//! Loop detection by a user property that lists the brokers a message has passed.
//!
//! `outpost-path: <event> <broker> <broker> …`. The event is assigned by the broker that first sent the message over
//! a bridge. A broker drops a message whose path names it, and a message whose event it has already received by
//! another route.

use std::collections::{BTreeSet, VecDeque};

use bytestring::ByteString;
use outpost_model::MessageProperties;

/// The name of the user property (MQTT 5, §3.3.2.3.7).
pub const PATH_PROPERTY: &str = "outpost-path";

/// User property in the CONNECT of a bridge, for a listening Outpost.
pub const BRIDGE_PROPERTY: &str = "outpost-bridge";

/// Brokers a message may pass. Lower: long chains are cut; higher: a forged property can grow.
pub const HOPS_MAX: usize = 16;

/// Remembered events. Lower: a late copy passes as a new message; higher: some 50 bytes each.
pub const EVENTS_MAX: usize = 16_384;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PathCheck {
    /// No bridge has carried the message, or the property is not valid.
    NoPath,
    Loop,
    /// The message has passed more than [`HOPS_MAX`] brokers.
    TooManyHops,
    /// The message has not been here by this path. The event identifies it.
    New(ByteString),
}

pub fn check_path(properties: Option<&MessageProperties>, own: &str) -> PathCheck {
    let Some(value) = properties.and_then(find) else { return PathCheck::NoPath };
    let mut words = value.split(' ');
    let Some(event) = words.next().filter(|event| is_word(event)) else { return PathCheck::NoPath };
    let mut count = 0;
    for hop in words {
        if hop == own {
            return PathCheck::Loop;
        }
        count += 1;
    }
    if count > HOPS_MAX { PathCheck::TooManyHops } else { PathCheck::New(ByteString::from(event)) }
}

/// The properties for sending a message over a bridge, with this broker added to the path.
pub fn extended(
    properties: Option<&MessageProperties>,
    own: &str,
    event: impl FnOnce() -> String,
) -> MessageProperties {
    let mut all = properties.cloned().unwrap_or_default();
    match all.user.iter_mut().find(|(key, _)| key == PATH_PROPERTY) {
        Some((_, value)) if value.split(' ').skip(1).any(|hop| hop == own) => {}
        Some((_, value)) => *value = format!("{value} {own}").into(),
        None => all
            .user
            .push((ByteString::from_static(PATH_PROPERTY), format!("{} {own}", event()).into())),
    }
    all
}

/// Removes the property: the publisher is no bridge.
pub fn strip(properties: &mut MessageProperties) {
    properties.user.retain(|(key, _)| key != PATH_PROPERTY);
}

/// The last [`EVENTS_MAX`] events received.
#[derive(Debug, Clone, Default)]
pub struct SeenEvents {
    known: BTreeSet<ByteString>,
    order: VecDeque<ByteString>,
}

impl SeenEvents {
    pub fn contains(&self, event: &ByteString) -> bool {
        self.known.contains(event)
    }

    /// Records the event of an accepted message.
    pub fn insert(&mut self, event: &ByteString) {
        // Copied, so that an event does not keep its packet in memory.
        let event = ByteString::from(event.to_string());
        if !self.known.insert(event.clone()) {
            return;
        }
        self.order.push_back(event);
        if self.order.len() > EVENTS_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.known.remove(&oldest);
        }
    }
}

fn find(properties: &MessageProperties) -> Option<&ByteString> {
    properties.user.iter().find(|(key, _)| key == PATH_PROPERTY).map(|(_, value)| value)
}

/// Whether a text is a valid event: short, of letters, digits and hyphens.
fn is_word(text: &str) -> bool {
    (1..=64).contains(&text.len())
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_knows_what_has_been_at_it() {
        let at_a = extended(None, "a", || "a-1".into());
        assert_eq!(check_path(Some(&at_a), "b"), PathCheck::New("a-1".into()));
        let at_b = extended(Some(&at_a), "b", || unreachable!("it has a path"));
        assert_eq!(check_path(Some(&at_b), "a"), PathCheck::Loop);
        assert_eq!(check_path(Some(&at_b), "c"), PathCheck::New("a-1".into()), "the same event");
        assert_eq!(extended(Some(&at_b), "b", String::new), at_b, "once each");
        assert_eq!(check_path(None, "a"), PathCheck::NoPath);
    }

    #[test]
    fn what_others_write_there_is_harmless() {
        let with = |value: &str| MessageProperties {
            user: vec![(PATH_PROPERTY.into(), value.into())],
            ..MessageProperties::default()
        };
        assert_eq!(check_path(Some(&with("")), "a"), PathCheck::NoPath);
        assert_eq!(check_path(Some(&with("ünicode x")), "a"), PathCheck::NoPath);
        assert_eq!(check_path(Some(&with(&"x".repeat(65))), "a"), PathCheck::NoPath);
        let long = format!("e{}", " h".repeat(HOPS_MAX + 1));
        assert_eq!(check_path(Some(&with(&long)), "a"), PathCheck::TooManyHops);
    }

    #[test]
    fn the_oldest_event_is_forgotten_first() {
        let mut seen = SeenEvents::default();
        for n in 0..=EVENTS_MAX {
            seen.insert(&format!("e-{n}").into());
        }
        assert!(!seen.contains(&"e-0".into()) && seen.contains(&"e-1".into()));
        assert_eq!(seen.known.len(), EVENTS_MAX);
    }
}
