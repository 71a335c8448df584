//! Which kinds a node takes part in, by its own program and by the rows of the pool's members.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use outpost_keyed::{Place, Seat, decode, encode};
use outpost_model::NodeId;

use crate::code::Program;

/// The prefix of the rows in the registry. The name of a member follows.
pub const KIND_ROWS: &str = "kinds/";

/// A kind in the row of a member.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Offered {
    #[n(0)]
    topic: String,
    #[n(1)]
    filter: String,
    #[n(2)]
    is_for_sites: bool,
    /// The member has given the code up, and still has its copy of the state.
    #[n(3)]
    is_retired: bool,
}

/// The kinds of each member that has ever had one. A row without a kind is the evidence that the member does not keep it.
#[derive(Debug, Default)]
pub struct Offers(BTreeMap<String, BTreeMap<String, Offered>>);

/// The part of this node in one kind.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// Empty for a kind that no program has any more.
    pub topic: String,
    pub filters: BTreeSet<String>,
    /// The kind has one state for several nodes.
    pub is_shared: bool,
    /// The members outside the pool take part too.
    pub is_for_sites: bool,
    /// This node may run the kind.
    pub keeps: bool,
    /// The other members with the code.
    pub holders: BTreeSet<NodeId>,
    /// The other members that have given the code up.
    pub former: BTreeSet<NodeId>,
    /// Those of them that may still have a copy.
    pub retired: BTreeSet<NodeId>,
}

impl Offers {
    /// Takes the rows below [`KIND_ROWS`]. An unreadable one is left out.
    pub fn read<'a>(rows: impl Iterator<Item = (&'a str, &'a [u8])>) -> Self {
        let read = |(key, row): (&str, &[u8])| {
            Some((key.strip_prefix(KIND_ROWS)?.to_owned(), decode("a row of kinds", row).ok()?))
        };
        Self(rows.filter_map(read).collect())
    }

    /// Removes the members that are gone. Returns those removals, and the change of this member's own row. `stored` has the kinds
    /// of which this node has data.
    pub fn review<'a>(
        &mut self,
        (me, seat): (&str, Seat),
        programs: impl Iterator<Item = &'a Program>,
        stored: &BTreeSet<String>,
        gone: &BTreeSet<NodeId>,
    ) -> Vec<(String, Option<Vec<u8>>)> {
        if matches!(seat, Seat::Lone | Seat::Leaf) {
            self.0.clear();
            return Vec::new();
        }
        let before = self.0.remove(me).unwrap_or_default();
        let mut own = before.clone();
        own.retain(|name, _| stored.contains(name));
        own.values_mut().for_each(|kind| kind.is_retired = true);
        for program in programs {
            if seat == Seat::Pool && program.place != Place::EachNode {
                own.insert(program.name.clone(), Offered::of(program));
            } else {
                own.remove(&program.name);
            }
        }
        let is_news = own != before;
        let news = is_news.then(|| (format!("{KIND_ROWS}{me}"), Some(encode(&own))));
        let removed = self.0.extract_if(.., |name, _| gone.contains(&NodeId::from_name(name)));
        removed.map(|(name, _)| (format!("{KIND_ROWS}{name}"), None)).chain(news).collect()
    }

    /// The plan of each kind of this program and of the other members. Call it after [`Self::review`].
    pub fn plans<'a>(
        &self,
        seat: Seat,
        programs: impl Iterator<Item = &'a Program>,
    ) -> BTreeMap<String, Plan> {
        let mut plans: BTreeMap<String, Plan> = BTreeMap::new();
        for (member, kinds) in &self.0 {
            let offered = kinds.iter().filter(|(_, kind)| !kind.is_retired);
            for (name, kind) in offered.filter(|it| seat == Seat::Pool || it.1.is_for_sites) {
                let plan = plans.entry(name.clone()).or_default();
                plan.add(kind);
                plan.is_shared = true;
                plan.holders.insert(NodeId::from_name(member));
            }
        }
        for program in programs {
            let plan = plans.entry(program.name.clone()).or_default();
            if seat == Seat::Site && program.place == Place::Cluster && plan.is_shared {
                continue;
            }
            if seat != Seat::Pool || program.place == Place::EachNode {
                *plan = Plan::default();
            } else {
                plan.is_shared = true;
            }
            plan.add(&Offered::of(program));
            plan.keeps = true;
        }
        for (name, plan) in &mut plans {
            for (member, kinds) in &self.0 {
                let member = NodeId::from_name(member);
                let is_retired = kinds.get(name).map(|kind| kind.is_retired);
                plan.former.extend((is_retired != Some(false)).then_some(member));
                plan.retired.extend((is_retired == Some(true)).then_some(member));
            }
        }
        plans
    }
}

impl Plan {
    /// No program has the kind any more. Its state and its messages stay until an operator deletes them.
    pub fn is_orphan(&self) -> bool {
        self.filters.is_empty()
    }

    fn add(&mut self, kind: &Offered) {
        self.topic.clone_from(&kind.topic);
        self.filters.insert(kind.filter.clone());
        self.is_for_sites |= kind.is_for_sites;
    }
}

impl Offered {
    fn of(program: &Program) -> Self {
        Self {
            topic: program.pattern.text().to_owned(),
            filter: program.pattern.filter().to_owned(),
            is_for_sites: program.place == Place::Cluster,
            is_retired: false,
        }
    }
}
