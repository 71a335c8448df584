//! The links of the sites at all hubs. The runner of a shared rule needs them, because a window waits for a site that is away.

use std::collections::{BTreeMap, BTreeSet};

use minicbor::{Decode, Encode};
use outpost_keyed::{decode, encode};
use outpost_model::NodeId;

/// Whether each site has a link, by its number.
type Sites = BTreeMap<u64, bool>;

#[derive(Debug, Default)]
pub(crate) struct SiteLinks {
    own: Sites,
    of_hubs: BTreeMap<NodeId, Sites>,
    /// The members that have the present state of `own`.
    told: BTreeSet<NodeId>,
}

#[derive(Encode, Decode)]
struct List {
    #[n(0)]
    sites: Sites,
    /// The sender lacks the receiver's list.
    #[n(1)]
    asks: bool,
}

impl SiteLinks {
    pub fn set_own(&mut self, sites: &BTreeMap<NodeId, bool>) {
        let own = sites.iter().map(|(site, is_up)| (site.0, *is_up)).collect();
        if self.own != own {
            self.own = own;
            self.told.clear();
        }
    }

    /// A link has begun or ended. The sites of that hub count as away until its next list.
    pub fn handle_link(&mut self, hub: NodeId) {
        self.told.remove(&hub);
        self.of_hubs.get_mut(&hub).into_iter().flatten().for_each(|(_, is_up)| *is_up = false);
    }

    pub fn handle_frame(&mut self, hub: NodeId, bytes: &[u8]) {
        let Ok(List { sites, asks }) = decode("a list of sites", bytes) else { return };
        self.of_hubs.insert(hub, sites);
        if asks {
            self.told.remove(&hub);
        }
    }

    /// The frame that is due for a linked member.
    pub fn poll_frame(&mut self, member: NodeId) -> Option<Vec<u8>> {
        let asks = !self.of_hubs.contains_key(&member);
        self.told.insert(member).then(|| encode(&List { sites: self.own.clone(), asks }))
    }

    pub fn has_list_of(&self, hub: NodeId) -> bool {
        self.of_hubs.contains_key(&hub)
    }

    pub fn retain_hubs(&mut self, is_known: impl Fn(NodeId) -> bool) {
        self.of_hubs.retain(|hub, _| is_known(*hub));
    }

    /// A site is up if any hub has a link to it.
    pub fn all(&self) -> Sites {
        let mut all = self.own.clone();
        for (site, is_up) in self.of_hubs.values().flatten() {
            *all.entry(*site).or_default() |= is_up;
        }
        all
    }
}
