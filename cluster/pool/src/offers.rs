//! The sinks and settings of each member of the pool. The rows have no secret.

use std::collections::{BTreeMap, BTreeSet};

use outpost_problems::{Level, ListedProblem, problem};
use outpost_registry::Table;
use serde::{Deserialize, Serialize};

use crate::{Change, put, rows};

pub const OFFER_ROWS: &str = "pool/";

/// The name of the digest of all `[[watch]]` sections.
pub const WATCHES: &str = "watch";

/// The row of one member.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Offer {
    /// The sinks that take the messages of the whole pool, by name.
    pub sinks: BTreeMap<String, OfferedSink>,
    /// A digest of each setting that must agree, by a name such as `shadows` or `sink archive`.
    pub digests: BTreeMap<String, String>,
    pub is_draining: bool,
    /// The member is gone, and was the last one with these sinks. Their messages wait for its replacement.
    pub is_gone: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OfferedSink {
    pub topics: BTreeSet<String>,
    pub stores_qos0: bool,
}

/// A sink of other members.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SharedSink {
    /// All that any of these members asks for.
    pub wanted: OfferedSink,
    /// The first one that is linked gets the messages.
    pub members: Vec<String>,
}

#[derive(Debug, Default)]
pub struct Pool(BTreeMap<String, Offer>);

impl Offer {
    /// The change that leaves only some sinks in the row of a member that is gone.
    fn rest(&self, member: &str, stays: impl Fn(&str) -> bool) -> Option<Change> {
        let mut rest = Self { sinks: self.sinks.clone(), is_gone: true, ..Self::default() };
        rest.sinks.retain(|name, _| stays(name));
        if rest.sinks.is_empty() {
            return Some((format!("{OFFER_ROWS}{member}"), None));
        }
        (rest != *self).then(|| put(OFFER_ROWS, member, &rest))
    }
}

impl Pool {
    pub fn read(table: &Table) -> Self {
        Self(rows(table, OFFER_ROWS))
    }

    pub fn contains(&self, member: &str) -> bool {
        self.0.get(member).is_some_and(|offer| !offer.is_gone)
    }

    pub fn members(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|(_, offer)| !offer.is_gone).map(|(name, _)| name.as_str())
    }

    /// Brings the row of this member up to date, and ends those of members that are gone. `own` is `None` outside the pool.
    pub fn review(
        &self,
        me: &str,
        own: Option<&Offer>,
        is_gone: impl Fn(&str) -> bool,
    ) -> Vec<Change> {
        let has_gone = |name: &str, offer: &Offer| name != me && (offer.is_gone || is_gone(name));
        let is_offered = |sink: &str| {
            self.0.iter().any(|(name, it)| !has_gone(name, it) && it.sinks.contains_key(sink))
        };
        let gone = self.0.iter().filter(|(name, offer)| has_gone(name, offer));
        let rests = gone.filter_map(|(name, offer)| offer.rest(name, |sink| !is_offered(sink)));
        let news = (self.0.get(me) != own).then(|| match own {
            Some(own) => put(OFFER_ROWS, me, own),
            None => (format!("{OFFER_ROWS}{me}"), None),
        });
        rests.chain(news).collect()
    }

    /// Ends a sink that only members which are gone have had. Empty for any other sink.
    pub fn end_sink(&self, sink: &str) -> Vec<Change> {
        let holders = || self.0.iter().filter(|(_, offer)| offer.sinks.contains_key(sink));
        if holders().any(|(_, offer)| !offer.is_gone) {
            return Vec::new();
        }
        holders().filter_map(|(name, offer)| offer.rest(name, |it| it != sink)).collect()
    }

    /// Each member begins with the one after its own name, which spreads the load. Members that drain come last.
    pub fn sinks_of_others(&self, me: &str) -> BTreeMap<String, SharedSink> {
        let mut others: Vec<_> = self.0.iter().filter(|(name, _)| *name != me).collect();
        others.sort_by_key(|(name, offer)| (offer.is_draining, name.as_str() < me));
        let mut all: BTreeMap<String, SharedSink> = BTreeMap::new();
        for (member, offer) in others {
            for (name, sink) in &offer.sinks {
                let shared = all.entry(name.clone()).or_default();
                shared.wanted.topics.extend(sink.topics.iter().cloned());
                shared.wanted.stores_qos0 |= sink.stores_qos0;
                shared.members.push(member.clone());
            }
        }
        all
    }

    /// A problem for each setting that differs among the members that have it.
    pub fn differences(&self) -> Vec<ListedProblem> {
        let mut settings: BTreeMap<&str, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
        for (member, offer) in &self.0 {
            for (setting, digest) in &offer.digests {
                settings.entry(setting).or_default().entry(digest).or_default().push(member);
            }
        }
        let describe = |(setting, variants): (&str, BTreeMap<&str, Vec<&str>>)| {
            let mut sides: Vec<String> = variants.values().map(|it| it.join(", ")).collect();
            sides.sort();
            let cause = format!(
                "differs, so the result depends on the member that a client reaches: {}",
                sides.join(" against ")
            );
            let remedy =
                "compare `outpost config show` of these members, and give them the same setting";
            // A watch may be meant for a device that reaches only one member.
            let level = if setting == WATCHES { Level::Notice } else { Level::Warning };
            problem(level, "config", format!("setting {setting}"), cause, remedy)
        };
        settings.into_iter().filter(|(_, variants)| variants.len() > 1).map(describe).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_sink(topic: &str) -> Offer {
        let sink = OfferedSink { topics: [topic.to_owned()].into(), stores_qos0: true };
        Offer {
            sinks: [("archive".to_owned(), sink)].into(),
            digests: [("sink archive".to_owned(), topic.to_owned())].into(),
            ..Offer::default()
        }
    }

    fn pool(offers: [Offer; 4]) -> Pool {
        Pool(["a", "b", "c", "d"].map(str::to_owned).into_iter().zip(offers).collect())
    }

    #[test]
    fn a_member_forwards_all_topics_to_the_next_member_that_does_not_drain() {
        let draining = Offer { is_draining: true, ..with_sink("x") };
        let pool = pool([with_sink("x"), Offer::default(), draining, with_sink("y")]);
        let shared = &pool.sinks_of_others("b")["archive"];
        assert_eq!(shared.members, ["d", "a", "c"]);
        assert!(shared.wanted.topics.iter().eq(["x", "y"]));
        let [difference] = &pool.differences()[..] else { panic!("one setting differs") };
        assert_eq!(difference.part, "setting sink archive");
        assert!(difference.cause.ends_with(": a, c against d"), "{}", difference.cause);
    }

    #[test]
    fn the_sink_of_a_forgotten_member_stays_until_another_one_has_it_or_a_person_ends_it() {
        let none = Offer::default;
        let gone = Offer { sinks: with_sink("x").sinks, is_gone: true, ..none() };
        let alone = pool([none(), with_sink("x"), none(), none()]);
        assert_eq!(alone.end_sink("archive"), []);
        assert_eq!(alone.review("a", Some(&none()), |it| it == "b"), [put(OFFER_ROWS, "b", &gone)]);
        let waiting = pool([none(), gone.clone(), none(), none()]);
        assert_eq!(waiting.review("a", Some(&none()), |it| it == "b"), []);
        assert_eq!(waiting.sinks_of_others("a")["archive"].members, ["b"]);
        let removal = [("pool/b".to_owned(), None)];
        assert_eq!(waiting.end_sink("archive"), removal);
        let replaced = pool([none(), gone, with_sink("x"), none()]);
        assert_eq!(replaced.review("a", Some(&none()), |_| false), removal);
    }

    #[test]
    fn only_changes_are_written() {
        let pool = pool([with_sink("x"), with_sink("x"), Offer::default(), Offer::default()]);
        assert_eq!(pool.differences().len(), 0);
        assert_eq!(pool.review("a", Some(&with_sink("x")), |_| false), []);
        let changed = put(OFFER_ROWS, "a", &with_sink("y"));
        let changes = pool.review("a", Some(&with_sink("y")), |name| name == "c");
        assert_eq!(changes, [("pool/c".to_owned(), None), changed]);
        assert_eq!(pool.review("a", None, |_| false), [("pool/a".to_owned(), None)]);
    }
}
