//! The second copy: this member sends its store to a holder, and keeps the copies of other members.
//!
//! ```text
//!  review ─▶ own row, target ─▶ Owner ─▶ holder         other members ─▶ Holder ─▶ copies/
//!     └────▶ deletes the copies that nobody needs       start: an empty disk fetches its copy
//! ```

mod questions;
mod review;
pub mod start;

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use actix_web::web::{Data, ServiceConfig};
use outpost_actors::tree::{ChildSpec, TaskGroup};
use outpost_cluster::side::{Side, Sides};
use outpost_copy::Disk;
use outpost_copy_transfer::{Holder, Host, Owner, Shelf, Target};
use outpost_model::{Meter, NodeId};
use outpost_pool::{Change, Copies, Place};
use outpost_problems::ListedProblem;
use outpost_store::Store as _;
use outpost_store::disk::{DiskStore, own_bytes};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::cluster::fetched;
use crate::cluster::peers::Peers;
use crate::feature::{Context, Feature};
use crate::http::BoxFuture;
use crate::leaves::Leaves;
use crate::mqtt::data_thread::DataThreadHandle;
use crate::registry::Registry;
use crate::system::blocking::spawn_blocking;
use crate::system::random::random_u64;

/// Side connections that a member serves at once, and further ones that wait. Other callers try again.
const SIDES_AT_ONCE: usize = 32;

/// A node that stops waits so long for its holder to sync the last changes.
const STOP_WAIT: Duration = Duration::from_secs(2);

pub(crate) struct CopyFeature {
    member: Arc<Member>,
    tasks: TaskGroup,
}

/// A leaf or a lone node. Its route says why it has no copies.
struct NoMember;

struct Member {
    name: String,
    surroundings: Arc<Surroundings>,
    leaves: Leaves,
    peers: Peers,
    fetched: Option<Place>,
    owner: Owner,
    holder: Holder,
    target: watch::Sender<Option<Target>>,
    /// The last changes have reached the holder.
    has_stopped: Notify,
    standing: Mutex<review::Standing>,
}

/// The parts of the node that the holder asks too.
struct Surroundings {
    is_on: bool,
    store: Arc<DiskStore>,
    reserve_bytes: u64,
    registry: Registry,
    data_thread: DataThreadHandle,
}

/// The rows of the members that have not gone.
struct Rows {
    copies: Copies,
    removals: Vec<Change>,
    gone: Vec<NodeId>,
}

impl CopyFeature {
    /// A member that takes no part still answers its replacements' questions, and deletes the copies that it had.
    pub(crate) fn of_node(node: &Context<'_>) -> Arc<dyn Feature> {
        let config = node.config;
        if config.cluster.is_none() || node.leaves.is_leaf() {
            return Arc::new(NoMember);
        }
        let surroundings = Arc::new(Surroundings {
            is_on: config.keeps_copies(),
            store: Arc::clone(node.store),
            reserve_bytes: config.limits.disk_reserve_bytes,
            registry: node.registry.clone(),
            data_thread: node.data_thread.clone(),
        });
        let shelf = Shelf::new(&config.node.data_dir);
        let member = Arc::new(Member {
            name: config.node.name.clone(),
            holder: Holder::new(&config.node.name, shelf, surroundings.clone()),
            surroundings,
            leaves: node.leaves.clone(),
            peers: node.peers.clone(),
            fetched: fetched::read(node.store),
            owner: Owner::new(Arc::clone(node.store)),
            target: watch::Sender::new(None),
            has_stopped: Notify::new(),
            standing: Mutex::new(review::Standing::new()),
        });
        node.peers.serve(questions::SUBJECT, Arc::<Member>::downgrade(&member));
        Arc::new(Self { member, tasks: TaskGroup::default() })
    }
}

impl Feature for CopyFeature {
    fn name(&self) -> &'static str {
        "copy"
    }

    fn late_children(&self) -> Vec<ChildSpec> {
        let member = Arc::clone(&self.member);
        vec![self.tasks.task("copy", move || Arc::clone(&member).run())]
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let Member { surroundings, owner, has_stopped, holder, .. } = &*self.member;
            let store = Arc::clone(&surroundings.store);
            let send_last_changes = async {
                let _ = spawn_blocking(move || store.sync_unless_stalled()).await;
                if owner.stop() {
                    has_stopped.notified().await;
                }
            };
            let _ = timeout(STOP_WAIT, send_last_changes).await;
            self.tasks.stop().await;
            holder.shelf.close().await;
        })
    }

    fn routes(&self, api: &mut ServiceConfig) {
        questions::route(api.app_data(Data::from(Arc::clone(&self.member))));
    }

    fn keeps_member<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Option<String>> {
        Box::pin(self.member.messages_at_stake(name))
    }

    fn observe<'a>(&'a self, meter: &'a mut (dyn Meter + Send)) -> BoxFuture<'a, ()> {
        self.member.observe(meter);
        Box::pin(ready(()))
    }

    fn problems(&self) -> BoxFuture<'_, Vec<ListedProblem>> {
        Box::pin(ready(self.member.standing.lock().problems.clone()))
    }
}

impl Feature for NoMember {
    fn name(&self) -> &'static str {
        "copy"
    }

    fn routes(&self, api: &mut ServiceConfig) {
        questions::route(api);
    }
}

impl Member {
    async fn run(self: Arc<Self>) {
        let sides = loop {
            match self.leaves.cluster() {
                Some(cluster) => break cluster.sides(),
                None => outpost_system::beat::sleep(review::REVIEW_EVERY).await,
            }
        };
        let (accepted, waiting) = mpsc::channel(SIDES_AT_ONCE);
        sides.accept_into(accepted);
        tokio::join!(self.review_always(&sides), self.send(&sides), self.serve(&sides, waiting));
    }

    async fn send(&self, sides: &Sides) {
        let mut targets = self.target.subscribe();
        loop {
            let target = targets.borrow_and_update().clone();
            let Some(target) = target else {
                let _ = targets.changed().await;
                continue;
            };
            tokio::select! {
                () = self.owner.send(sides, &target, random_u64) => return self.has_stopped.notify_one(),
                _ = targets.changed() => {}
            }
        }
    }

    async fn serve(self: &Arc<Self>, sides: &Sides, mut waiting: mpsc::Receiver<Side>) {
        let mut served = JoinSet::new();
        loop {
            tokio::select! {
                Some(side) = waiting.recv(), if served.len() < SIDES_AT_ONCE => {
                    let (member, sides) = (Arc::clone(self), sides.clone());
                    served.spawn(async move { member.holder.serve(&sides, side).await });
                }
                Some(_) = served.join_next() => {}
                else => return,
            }
        }
    }
}

impl Surroundings {
    /// `None`: the shard is restarting.
    async fn rows(&self) -> Option<Rows> {
        let gone = self.data_thread.with(|shard, _| shard.forgotten_nodes()).await.ok()?;
        Some(self.rows_without(gone.into_iter().collect()))
    }

    fn rows_without(&self, gone: Vec<NodeId>) -> Rows {
        let is_gone = |name: &str| gone.contains(&NodeId::from_name(name));
        let (copies, removals) = self.registry.read(|table| Copies::read(table, is_gone));
        Rows { copies, removals, gone }
    }
}

impl Host for Surroundings {
    fn keeps_copies(&self) -> bool {
        self.is_on
    }

    fn place_of<'a>(&'a self, owner: &'a str) -> BoxFuture<'a, Option<(String, u64, bool)>> {
        Box::pin(async move {
            let rows = self.rows().await.unwrap_or_else(|| self.rows_without(Vec::new()));
            let (place, is_stale) = rows.copies.place_of(owner)?;
            Some((place.holder.clone(), place.store, is_stale))
        })
    }

    fn disk(&self) -> Option<Disk> {
        let footprint = self.store.footprint().unwrap_or_default();
        Some(Disk {
            free_bytes: self.store.free_bytes()?,
            own_bytes: footprint.backlog_bytes + footprint.other_bytes,
            reserved_bytes: own_bytes(self.store.path(), self.reserve_bytes),
        })
    }
}
