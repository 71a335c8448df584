//! Mount points: a prefix before all topics of a client, which the client does not see. Topics that begin with `$` have none.
//!
//! The prefix is added as a packet enters the shard and removed as a delivery leaves it. All else works on whole topics.

use std::sync::Arc;

use bytestring::ByteString;
use outpost_model::TopicFilter;
use outpost_model::topic::check_name;

use crate::shard::{NAME_BYTES_MAX, Sessions, Shard};

/// The whole topic name. `None`: it would be too long or too deep.
pub fn mounted_name(mount: &str, topic: &str) -> Option<ByteString> {
    let mount = if topic.starts_with('$') { "" } else { mount };
    let whole = [mount, topic].concat();
    (whole.len() <= NAME_BYTES_MAX && check_name(&whole).is_ok()).then(|| whole.into())
}

/// The topic as a client with this mount point sees it. `None`: it lies outside.
pub(crate) fn unmounted<'a>(mount: &str, topic: &'a str) -> Option<&'a str> {
    if topic.starts_with('$') {
        return Some(topic);
    }
    topic.strip_prefix(mount).filter(|rest| !rest.is_empty() && !rest.starts_with('$'))
}

/// A filter with another mount point behind its share group.
fn moved_filter(filter: &str, from: &str, to: &str) -> String {
    let pattern = TopicFilter::pattern_of(filter);
    match pattern.strip_prefix(from).filter(|rest| !rest.is_empty() && !rest.starts_with('$')) {
        Some(rest) => [&filter[..filter.len() - pattern.len()], to, rest].concat(),
        None => filter.to_owned(),
    }
}

impl Sessions {
    /// The whole filter for one that a client has sent.
    pub(crate) fn mounted_filter(&self, session: u32, filter: ByteString) -> ByteString {
        match self.get(session).and_then(|slot| slot.mount()) {
            Some(mount) => moved_filter(&filter, "", mount).into(),
            None => filter,
        }
    }
}

impl Shard {
    /// Moves the subscriptions and the will of a session to another mount point.
    pub(super) fn remount(&mut self, session: u32, to: Option<Arc<str>>) {
        let slot = &mut self.sessions[session];
        if slot.mount() == to.as_deref() {
            return;
        }
        let from = slot.mount().unwrap_or_default().to_owned();
        let mut moved = Vec::new();
        for (filter, cell) in slot.subscriptions.iter().cloned().collect::<Vec<_>>() {
            let new = moved_filter(&filter, &from, to.as_deref().unwrap_or_default());
            let new = TopicFilter::new(new).ok().filter(|new| new.as_str().len() <= NAME_BYTES_MAX);
            if new.is_none() {
                self.note_revoked(
                    session,
                    &filter,
                    "it is too long for the new mount point".into(),
                );
            }
            moved.extend(new.zip(self.scheduler.subscription_of(cell)));
            self.remove_subscription(session, &filter);
        }
        self.sessions[session].set_mount(to.clone());
        self.sessions.move_will(
            session,
            |topic| mounted_name(&to.unwrap_or_default(), unmounted(&from, topic)?),
            &self.presence,
            &mut self.journal,
            &self.config,
            self.now,
        );
        for (filter, (options, id)) in moved {
            if self.sessions[session].subscriptions.get(filter.as_str()).is_none() {
                self.insert_subscription(session, &filter, options, id);
                self.sessions.write_subscription(
                    session,
                    filter.as_str(),
                    options,
                    id,
                    &mut self.journal,
                );
            }
        }
        self.rewrite_session_row(session);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_prefix_stands_behind_a_share_group_and_never_before_a_dollar() {
        assert_eq!(moved_filter("#", "", "a/"), "a/#");
        assert_eq!(moved_filter("$share/g/a/x", "a/", "b/c/"), "$share/g/b/c/x");
        assert_eq!(moved_filter("$SYS/#", "", "a/"), "$SYS/#");
        assert_eq!(mounted_name("a/", "$aws/x").as_deref(), Some("$aws/x"));
        assert_eq!(mounted_name("a/", &"x/".repeat(127)), None);
        let seen = ["a/x", "a", "a/", "ab/x", "a/$SYS/x"].map(|topic| unmounted("a/", topic));
        assert_eq!(seen, [Some("x"), None, None, None, None]);
    }
}
