//! The share of a leaf: the topics and things that cross the link between a leaf and its hub.
//!
//! | part | example | what crosses |
//! |---|---|---|
//! | `up` | `site-7/#` | messages to the hub; retained messages both ways |
//! | `down` | `cmd/site-7/#` | messages and retained messages to the leaf |
//! | `things` | `site-7-*` | shadows and their topics, both ways |
//!
//! An entry of `things` such as `!site-7-pump` takes one name out of the share.
//!
//! No other topic that begins with `$` is ever part of a share.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::topic::{TopicError, TopicFilter, pattern_matches};

#[cfg(test)]
mod tests;

/// Entries in each of the three lists of a share. Fewer: a site with scattered names does not fit; more: the hub compares each
/// message of a leaf with more filters.
pub const SHARE_ENTRIES_MAX: usize = 64;

/// Bytes of one filter or pattern of a share. Fewer: deep topics do not fit; more: a share takes more room in each registry.
pub const SHARE_ENTRY_BYTES_MAX: usize = 256;

pub(crate) const THINGS: &str = "$aws/things/";
const EXCEPT: char = '!';

/// A checked share. Each list is sorted and has no repeats.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(try_from = "Lists")]
pub struct Share {
    up: Vec<String>,
    down: Vec<String>,
    things: Vec<String>,
}

/// A share as it was written, before the check.
#[derive(Deserialize)]
struct Lists {
    #[serde(default)]
    up: Vec<String>,
    #[serde(default)]
    down: Vec<String>,
    #[serde(default)]
    things: Vec<String>,
}

/// Why three lists are no share.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ShareError {
    #[error("`{list}` has {count} entries, more than {SHARE_ENTRIES_MAX}; use wider patterns")]
    TooMany { list: &'static str, count: usize },
    #[error("an entry of `{list}` has {bytes} bytes, more than {SHARE_ENTRY_BYTES_MAX}")]
    TooLong { list: &'static str, bytes: usize },
    #[error("the filter {filter:?} of `{list}` {error}")]
    Filter { list: &'static str, filter: String, error: TopicError },
    #[error(
        "the filter {filter:?} of `{list}` begins with $; such topics stay at their node, and `things` shares the topics of shadows"
    )]
    Reserved { list: &'static str, filter: String },
    #[error(
        "{0:?} is no pattern of things; write a name of a-z A-Z 0-9 : _ - . @, the beginning of a name and one final *, or ! and a name"
    )]
    Thing(String),
}

/// Two entries of two shares that would let both leaves write the same data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Overlap {
    /// `up` or `things`.
    pub list: &'static str,
    pub ours: String,
    pub theirs: String,
}

impl fmt::Display for Overlap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of `{}` overlaps {:?}", self.ours, self.list, self.theirs)
    }
}

impl TryFrom<Lists> for Share {
    type Error = ShareError;

    fn try_from(lists: Lists) -> Result<Self, ShareError> {
        Self::new(lists.up, lists.down, lists.things)
    }
}

impl Share {
    /// Checks the three lists. An empty list shares nothing of its kind.
    pub fn new(
        up: Vec<String>,
        down: Vec<String>,
        things: Vec<String>,
    ) -> Result<Self, ShareError> {
        let (up, down) = (filters("up", up)?, filters("down", down)?);
        let things = sorted("things", things)?;
        match things.iter().find(|pattern| !is_thing_pattern(pattern)) {
            Some(pattern) => Err(ShareError::Thing(pattern.clone())),
            None => Ok(Self { up, down, things }),
        }
    }

    /// The default share of a site: up `site-7/#`, down `all/#` and `cmd/site-7/#`, things `site-7-*` and `site-7:*`.
    /// The second pattern has the hardware devices of the site, whose shadows are named `NODE:DEVICE`.
    pub fn of_site(name: &str) -> Result<Self, ShareError> {
        let down = vec![format!("cmd/{name}/#"), "all/#".to_owned()];
        let things = vec![format!("{name}-*"), format!("{}:*", name.replace('.', "_"))];
        Self::new(vec![format!("{name}/#")], down, things)
    }

    pub fn up(&self) -> &[String] {
        &self.up
    }

    pub fn down(&self) -> &[String] {
        &self.down
    }

    /// Names of things. A final `*` stands for any rest, and a `!` before a name excepts that name.
    pub fn things(&self) -> &[String] {
        &self.things
    }

    /// The entries of `things` without the exceptions.
    pub fn thing_patterns(&self) -> impl Iterator<Item = &str> + Clone {
        self.things.iter().map(String::as_str).filter(|entry| !entry.starts_with(EXCEPT))
    }

    /// The names that the share does not have, although a pattern may match them.
    pub fn excepted_things(&self) -> impl Iterator<Item = &str> {
        self.things.iter().filter_map(|entry| entry.strip_prefix(EXCEPT))
    }

    /// This share with or without one thing. An entry is added only where the patterns do not give that result already.
    pub fn with_thing(&self, thing: &str, is_within: bool) -> Result<Self, ShareError> {
        let excepted = format!("{EXCEPT}{thing}");
        if thing.starts_with(EXCEPT) || !is_thing_pattern(&excepted) {
            return Err(ShareError::Thing(thing.to_owned()));
        }
        let mut share = self.clone();
        share.things.retain(|entry| *entry != thing && *entry != excepted);
        if share.has_thing(thing) != is_within {
            share.things.push(if is_within { thing.to_owned() } else { excepted });
        }
        Self::new(share.up, share.down, share.things)
    }

    /// Whether a topic matches `up`.
    pub fn is_up(&self, topic: &str) -> bool {
        self.up.iter().any(|filter| pattern_matches(filter, topic))
    }

    /// Whether a topic matches `down`.
    pub fn is_down(&self, topic: &str) -> bool {
        self.down.iter().any(|filter| pattern_matches(filter, topic))
    }

    pub fn has_thing(&self, thing: &str) -> bool {
        self.thing_patterns().any(|pattern| thing_matches(pattern, thing))
            && self.excepted_things().all(|name| name != thing)
    }

    /// Whether the leaf may send a message on this topic to its hub.
    pub fn goes_up(&self, topic: &str) -> bool {
        self.is_up(topic) || self.has_shadow_topic(topic)
    }

    /// Whether the hub may send a message on this topic to the leaf.
    pub fn goes_down(&self, topic: &str) -> bool {
        self.is_down(topic) || self.has_shadow_topic(topic)
    }

    /// Whether the leaf holds the cluster's retained message of this topic. The leaf may write only the topics of `up`.
    pub fn holds_retained(&self, topic: &str) -> bool {
        self.is_up(topic) || self.is_down(topic)
    }

    /// Whether a subscription at the leaf can match a topic of `down`. The filter may name a share group.
    pub fn filter_meets_down(&self, filter: &str) -> bool {
        let pattern = TopicFilter::pattern_of(filter);
        self.down.iter().any(|down| filters_overlap(down, pattern))
    }

    /// Whether a subscription at a member can match a topic of `up`.
    pub fn filter_meets_up(&self, filter: &str) -> bool {
        let pattern = TopicFilter::pattern_of(filter);
        self.up.iter().any(|up| filters_overlap(up, pattern))
    }

    /// Whether a subscription at the leaf can match a topic that [`Share::goes_down`] for the shadow of a thing.
    pub fn filter_meets_things(&self, filter: &str) -> bool {
        let pattern = TopicFilter::pattern_of(filter);
        let has_thing = match pattern.split('/').nth(2) {
            None | Some("+" | "#") => !self.things.is_empty(),
            Some(thing) => self.has_thing(thing),
        };
        has_thing && filters_overlap("$aws/things/+/shadow/#", pattern) && !is_notification(pattern)
    }

    /// The first pair of entries by which two leaves could write the same topic or thing. `down` may overlap with anything:
    /// that is how one site reads the messages of another site.
    pub fn overlap(&self, other: &Self) -> Option<Overlap> {
        let is_in_both = |name: &str| self.has_thing(name) && other.has_thing(name);
        let things_overlap = |a: &str, b: &str| match (a.strip_suffix('*'), b.strip_suffix('*')) {
            _ if a.starts_with(EXCEPT) || b.starts_with(EXCEPT) => false,
            (Some(a), Some(b)) => a.starts_with(b) || b.starts_with(a),
            (None, _) => thing_matches(b, a) && is_in_both(a),
            (_, None) => thing_matches(a, b) && is_in_both(b),
        };
        first_overlap("things", &self.things, &other.things, things_overlap)
            .or_else(|| first_overlap("up", &self.up, &other.up, filters_overlap))
    }

    fn has_shadow_topic(&self, topic: &str) -> bool {
        thing_of_crossing_topic(topic).is_some_and(|thing| self.has_thing(thing))
    }
}

/// The thing of a shadow's request or answer. `None` for all other topics, and for `delta` and `documents`: each node publishes
/// these two from its own copy of the shadow.
pub fn thing_of_crossing_topic(topic: &str) -> Option<&str> {
    let (thing, rest) = topic.strip_prefix(THINGS)?.split_once('/')?;
    (rest.starts_with("shadow/") && !is_notification(rest)).then_some(thing)
}

/// Whether a name matches a pattern of `things`.
pub fn thing_matches(pattern: &str, thing: &str) -> bool {
    pattern.strip_suffix('*').map_or(pattern == thing, |start| thing.starts_with(start))
}

/// Whether some topic matches both filters (MQTT 5, §4.7).
pub fn filters_overlap(a: &str, b: &str) -> bool {
    let hides = |wild: &str, other: &str| wild.starts_with(['+', '#']) && other.starts_with('$');
    if hides(a, b) || hides(b, a) {
        return false;
    }
    let (mut a, mut b) = (a.split('/'), b.split('/'));
    loop {
        match (a.next(), b.next()) {
            (Some("#"), _) | (_, Some("#")) | (None, None) => return true,
            (Some(x), Some(y)) if x == y || x == "+" || y == "+" => {}
            _ => return false,
        }
    }
}

fn is_notification(topic: &str) -> bool {
    topic.ends_with("/update/delta") || topic.ends_with("/update/documents")
}

fn first_overlap(
    list: &'static str,
    ours: &[String],
    theirs: &[String],
    overlap: impl Fn(&str, &str) -> bool,
) -> Option<Overlap> {
    ours.iter().find_map(|one| {
        let other = theirs.iter().find(|other| overlap(one, other))?;
        Some(Overlap { list, ours: one.clone(), theirs: other.clone() })
    })
}

fn filters(list: &'static str, all: Vec<String>) -> Result<Vec<String>, ShareError> {
    let all = sorted(list, all)?;
    for filter in all.iter().cloned() {
        if filter.starts_with('$') {
            return Err(ShareError::Reserved { list, filter });
        }
        if let Err(error) = TopicFilter::new(filter.as_str()) {
            return Err(ShareError::Filter { list, filter, error });
        }
    }
    Ok(all)
}

fn sorted(list: &'static str, mut all: Vec<String>) -> Result<Vec<String>, ShareError> {
    if all.len() > SHARE_ENTRIES_MAX {
        return Err(ShareError::TooMany { list, count: all.len() });
    }
    if let Some(long) = all.iter().find(|entry| entry.len() > SHARE_ENTRY_BYTES_MAX) {
        return Err(ShareError::TooLong { list, bytes: long.len() });
    }
    all.sort_unstable();
    all.dedup();
    Ok(all)
}

fn is_thing_pattern(pattern: &str) -> bool {
    let (excepted, open) = (pattern.strip_prefix(EXCEPT), pattern.strip_suffix('*'));
    let start = excepted.or(open).unwrap_or(pattern);
    !excepted.unwrap_or(pattern).is_empty()
        && start.bytes().all(|b| b.is_ascii_alphanumeric() || b":_-.@".contains(&b))
}
