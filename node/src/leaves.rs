//! The leaves of the cluster as this node has them. A member has the rows of all leaves, and a leaf has its own row.
//!
//! `cluster/leaves` keeps the table current, and changes the rows.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};

use futures_util::future::BoxFuture;
use outpost_cluster::Cluster;
pub use outpost_cluster::leaf::LeafLink;
use outpost_flow::token_bucket::{Rate, TokenBucket, TooFast};
pub use outpost_membership::leaf::{Leaf, Role};
use outpost_model::{Meter, NodeId, Observe, ThingOwners};
use outpost_problems::ListedProblem;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tracing::warn;

use crate::audit::{Act, Audit};
use crate::system::clock;

/// Least time between two log lines about data outside a share, for one leaf.
const WARN_EVERY_MS: u64 = 60_000;

/// Rows by the ids of their leaves.
pub type LeafTable = BTreeMap<NodeId, Arc<Leaf>>;

/// The rows in which two tables differ. Tables share their unchanged rows, so no row is read to find these.
pub(crate) struct Difference<'a> {
    /// New rows, and new versions of rows.
    pub changed: Vec<&'a Arc<Leaf>>,
    pub gone: Vec<&'a Arc<Leaf>>,
}

impl<'a> Difference<'a> {
    pub fn between(before: &'a LeafTable, after: &'a LeafTable) -> Self {
        let is_same = |id, leaf| before.get(id).is_some_and(|old| Arc::ptr_eq(old, leaf));
        let changed = after.iter().filter(|(id, leaf)| !is_same(*id, *leaf));
        let gone = before.iter().filter(|(id, _)| !after.contains_key(id));
        Self {
            changed: changed.map(|(_, leaf)| leaf).collect(),
            gone: gone.map(|(_, leaf)| leaf).collect(),
        }
    }
}

/// Returns the problems of this node, for the report of a leaf. `None`: the node stops.
pub(crate) type OwnProblems =
    Box<dyn Fn() -> BoxFuture<'static, Option<Vec<ListedProblem>>> + Send + Sync>;

/// Clones share it.
#[derive(Clone)]
pub struct Leaves(Arc<Inner>);

struct Inner {
    name: String,
    own: Mutex<Option<Arc<Leaf>>>,
    table: watch::Sender<Arc<LeafTable>>,
    /// The things of the leaves in `table`.
    owners: Mutex<ThingOwners>,
    /// Weak, so that the cluster side can stop.
    cluster: Mutex<Weak<Cluster>>,
    outside: Mutex<BTreeMap<NodeId, Outside>>,
    outside_total: AtomicU64,
    slowed_total: AtomicU64,
    own_problems: OnceLock<OwnProblems>,
    audit: Audit,
    reapply: Notify,
}

/// The drops of one leaf since the start, and its pace.
#[derive(Default)]
struct Outside {
    count: u64,
    next_warning_ms: u64,
    work: TokenBucket,
    next_slowed_warning_ms: u64,
}

impl Leaves {
    /// `own` is the row of this node, if it is a leaf.
    pub(crate) fn new(name: &str, own: Option<Leaf>, audit: &Audit) -> Self {
        Self(Arc::new(Inner {
            name: name.to_owned(),
            own: Mutex::new(own.map(Arc::new)),
            table: watch::Sender::default(),
            owners: Mutex::default(),
            cluster: Mutex::default(),
            outside: Mutex::default(),
            outside_total: AtomicU64::new(0),
            slowed_total: AtomicU64::new(0),
            own_problems: OnceLock::new(),
            audit: audit.clone(),
            reapply: Notify::new(),
        }))
    }

    pub fn is_leaf(&self) -> bool {
        self.0.own.lock().is_some()
    }

    /// At a leaf: its own row.
    pub fn own(&self) -> Option<Arc<Leaf>> {
        self.0.own.lock().clone()
    }

    /// The leaves of all hubs. Empty at a leaf.
    pub fn all(&self) -> Arc<LeafTable> {
        Arc::clone(&self.0.table.borrow())
    }

    pub fn get(&self, name: &str) -> Option<Arc<Leaf>> {
        self.by_id(NodeId::from_name(name)).filter(|leaf| leaf.name == name)
    }

    pub fn by_id(&self, id: NodeId) -> Option<Arc<Leaf>> {
        self.0.table.borrow().get(&id).cloned()
    }

    /// Whether this node is the hub of the leaf with this name.
    pub fn is_hub_of(&self, name: &str) -> bool {
        self.get(name).is_some_and(|leaf| leaf.hub == self.0.name)
    }

    /// The number of leaves whose hub is this node.
    pub fn count_own(&self) -> usize {
        self.all().values().filter(|leaf| leaf.hub == self.0.name).count()
    }

    /// The leaf that has this thing in its share.
    pub fn owner_of(&self, thing: &str) -> Option<Arc<Leaf>> {
        let owner = self.0.owners.lock().of(thing).min()?;
        self.by_id(owner)
    }

    /// Changes with the table, and with the own row of a leaf.
    pub fn watch(&self) -> watch::Receiver<Arc<LeafTable>> {
        self.0.table.subscribe()
    }

    /// At a hub: the link to a leaf. `None` unless the leaf has had a link since the start.
    pub fn link(&self, leaf: NodeId) -> Option<LeafLink> {
        self.cluster()?.leaf_link(leaf)
    }

    /// The number of this node's leaves that have a link.
    pub fn count_linked(&self) -> usize {
        self.cluster().map_or(0, |cluster| cluster.leaf_counts().linked)
    }

    /// Counts and audits something that a leaf has sent outside its share, and that was dropped. Never blocks.
    pub fn note_outside(&self, leaf: NodeId, what: &str) {
        self.0.outside_total.fetch_add(1, Relaxed);
        // A frame may still arrive after its leaf was removed.
        let Some(row) = self.by_id(leaf) else { return };
        let what: String = what.chars().filter(|c| !c.is_control()).take(200).collect();
        self.0.audit.security_event("security.leaf_outside_share", None, &row.name, &what);
        let mut all = self.0.outside.lock();
        let now_ms = clock::now().mono_ms;
        let outside = all.entry(leaf).or_default();
        outside.count += 1;
        if now_ms >= outside.next_warning_ms {
            outside.next_warning_ms = now_ms + WARN_EVERY_MS;
            let name = &row.name;
            let count = outside.count;
            warn!(
                "dropped what leaf {name} has sent outside its share ({count} so far): {what}; see `outpost leaf show {name}`"
            );
        }
    }

    /// Takes work of a leaf from its budget, which outlasts its links.
    pub(crate) fn take_work(&self, leaf: NodeId, rate: Rate, work: u64) -> Result<(), TooFast> {
        let Some(row) = self.by_id(leaf) else { return Ok(()) };
        let mut all = self.0.outside.lock();
        let now_ms = clock::now().mono_ms;
        let one = all.entry(leaf).or_default();
        one.work.take(rate, work, now_ms).inspect_err(|_| {
            self.0.slowed_total.fetch_add(1, Relaxed);
            if now_ms >= one.next_slowed_warning_ms {
                one.next_slowed_warning_ms = now_ms + WARN_EVERY_MS;
                warn!(
                    "cluster.leaf_work_per_s is reached by leaf {}: its link is read more slowly",
                    row.name
                );
            }
        })
    }

    /// `None` until the node has started.
    pub(crate) async fn own_problems(&self) -> Option<Vec<ListedProblem>> {
        self.0.own_problems.get()?().await
    }

    pub(crate) fn set_own_problems(&self, read: OwnProblems) {
        _ = self.0.own_problems.set(read);
    }

    /// The drops of a leaf since the start.
    pub fn outside(&self, leaf: NodeId) -> u64 {
        self.0.outside.lock().get(&leaf).map_or(0, |outside| outside.count)
    }

    pub(crate) fn note_join(&self, name: &str, from: IpAddr, refusal: Option<&str>) {
        let audit = &self.0.audit;
        match refusal {
            Some(why) => audit.security_event("leaf.join_refused", Some(from), name, why),
            None => audit.note(Act { from: Some(from), ..Act::of_node("leaf.joined", name) }),
        }
    }

    pub(crate) fn set_table(&self, table: Arc<LeafTable>) {
        self.0.outside.lock().retain(|id, _| table.contains_key(id));
        let before = self.all();
        let Difference { changed, gone } = Difference::between(&before, &table);
        let mut owners = self.0.owners.lock();
        gone.iter().for_each(|leaf| owners.remove(leaf.id()));
        changed.iter().for_each(|leaf| owners.insert(leaf.id(), &leaf.share));
        drop(owners);
        self.0.table.send_replace(table);
    }

    pub(crate) fn set_own(&self, row: Arc<Leaf>) {
        *self.0.own.lock() = Some(row);
        self.0.table.send_modify(|_| {});
    }

    pub(crate) fn set_cluster(&self, cluster: &Arc<Cluster>) {
        *self.0.cluster.lock() = Arc::downgrade(cluster);
    }

    /// Asks for the table to be given to the shard again: after its restart, or after the last link of a former member.
    pub(crate) fn reapply(&self) -> &Notify {
        &self.0.reapply
    }

    pub(crate) fn cluster(&self) -> Option<Arc<Cluster>> {
        self.0.cluster.lock().upgrade()
    }

    pub(crate) fn node_name(&self) -> &str {
        &self.0.name
    }

    /// The number of items that were dropped because they lie outside the share of a leaf.
    pub(crate) fn outside_total(&self) -> u64 {
        self.0.outside_total.load(Relaxed)
    }
}

impl Observe for Leaves {
    fn observe(&self, meter: &mut dyn Meter) {
        let counts = self.cluster().map_or_default(|cluster| cluster.leaf_counts());
        meter.set("cluster.leaves", self.count_own());
        meter.set("cluster.leaves_linked", counts.linked);
        meter.set("cluster.leaves_waiting", counts.waiting);
        meter.set("cluster.leaves_refused_total", counts.refused);
        meter.set("cluster.leaves_slowed_total", self.0.slowed_total.load(Relaxed));
        meter.set("cluster.leaves_outside_share_total", self.outside_total());
    }
}
