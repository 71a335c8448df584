//! The part of a node in a kind, and the topics of a kind.

use std::collections::{BTreeMap, BTreeSet};

use outpost_entities::{Offers, Pattern, Place, Plan, Seat};
use outpost_model::NodeId;
use proptest::prelude::*;

use crate::node::{Script, program};

#[derive(Default)]
/// The rows, and the kinds of which each node has data.
struct Registry(BTreeMap<String, Vec<u8>>, BTreeSet<String>);

impl Registry {
    /// A node reviews the rows, with or without the kind.
    fn plan(&mut self, me: (&str, Seat), own: Option<Place>, gone: &[&str]) -> Option<Plan> {
        let own = own.map(|place| program("kind", place, &Script::default()));
        let gone: BTreeSet<_> = gone.iter().map(|name| NodeId::from_name(name)).collect();
        let mut offers = Offers::read(self.0.iter().map(|(key, row)| (&**key, &**row)));
        for (key, row) in offers.review(me, own.iter(), &self.1, &gone) {
            match row {
                Some(row) => self.0.insert(key, row),
                None => self.0.remove(&key),
            };
        }
        offers.plans(me.1, own.iter()).remove("kind")
    }
}

#[test]
fn the_place_and_the_seat_decide_whether_a_node_shares_and_keeps() {
    use Place::{Cluster, EachNode, Pool};
    let check = |place, seat, has_code: bool, expected| {
        let mut registry = Registry::default();
        registry.plan(("cloud", Seat::Pool), Some(place), &[]);
        let plan = registry.plan(("me", seat), has_code.then_some(place), &[]);
        assert_eq!(
            plan.map(|it| (it.is_shared, it.keeps)),
            expected,
            "{place:?} {seat:?} {has_code}"
        );
    };
    let (keeper, forwarder, alone) = (Some((true, true)), Some((true, false)), Some((false, true)));
    check(Pool, Seat::Pool, true, keeper);
    check(Pool, Seat::Pool, false, forwarder);
    check(Pool, Seat::Site, true, alone);
    check(Pool, Seat::Site, false, None);
    check(Cluster, Seat::Site, true, forwarder);
    check(Cluster, Seat::Site, false, forwarder);
    check(Cluster, Seat::Leaf, true, alone);
    check(Cluster, Seat::Leaf, false, None);
    check(EachNode, Seat::Pool, true, alone);
    check(EachNode, Seat::Pool, false, None);
}

#[test]
fn a_member_that_gives_the_code_up_says_so_and_a_forgotten_one_loses_its_row() {
    let mut registry = Registry::default();
    for (name, own) in
        [("a", Some(Place::Pool)), ("b", Some(Place::Pool)), ("c", None), ("b", None)]
    {
        registry.plan((name, Seat::Pool), own, &[]);
    }
    let plan = registry.plan(("c", Seat::Pool), None, &[]).unwrap();
    assert_eq!([plan.holders, plan.former], ["a", "b"].map(|it| [NodeId::from_name(it)].into()));
    assert_eq!(registry.plan(("c", Seat::Pool), None, &["a"]), None);
    assert!(registry.0.keys().eq(["kinds/b"]));
}

#[test]
fn a_member_without_the_code_counts_as_retired_until_its_data_is_deleted() {
    let mut registry = Registry::default();
    registry.plan(("a", Seat::Pool), Some(Place::Pool), &[]);
    for (stored, retired) in [(vec!["kind".to_owned()], 1), (vec![], 0)] {
        registry.1 = stored.into_iter().collect();
        registry.plan(("a", Seat::Pool), None, &[]);
        let plan = registry.plan(("b", Seat::Pool), Some(Place::Pool), &[]).unwrap();
        assert_eq!((plan.holders.len(), plan.former.len(), plan.retired.len()), (0, 1, retired));
    }
}

proptest! {
    #[test]
    fn a_key_that_has_a_topic_comes_back_from_it(
        text in r"((\{key\}|a|\+|#|\$share|)/){0,3}(\{key\}|b|#)",
        key in r"[a/+#\x00{}é]{0,3}|\{key\}",
    ) {
        if let Ok(pattern) = Pattern::new(&text, true)
            && let Ok(topic) = pattern.topic_of(&key)
            // A wildcard at the front matches no topic that begins with `$`.
            && !topic.starts_with('$')
        {
            prop_assert_eq!(pattern.key_of(&topic), Some(&*key));
        }
    }
}
