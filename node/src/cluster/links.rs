//! The links to other nodes. The shard and the shadow service send frames through them.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use outpost_actors::shard::Shard;
use outpost_cluster::leaf::join::{LeafGrant, LeafRequest};
use outpost_cluster::{BoxFuture, LinkFull, LinkHandle, LinkQuality, PeerInfo, PeerSink, Unsent};
use outpost_membership::PeerFrame;
use outpost_membership::leaf::LEAF_PREFIX;
use outpost_membership::leaf::placement::{Greeting, Welcome};
use outpost_model::NodeId;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, watch};
use tracing::{info, warn};

use super::departures::Departures;
use super::leaves::LeafAdmin;
use super::queries::Queries;
use super::removals_first::RemovalsFirst;
use crate::auth::devices::Devices;
use crate::leaves::{Leaf, Leaves, Role};
use crate::mqtt::data_thread::{Command, DataThreadHandle, NewLink};
use crate::registry::Registry;
use crate::shadow::{ShadowCommand, ShadowHandle, ShadowLinks};
use crate::system::tasks::Tasks;

/// Changes of links that wait for the shard and the shadow service. When the queue is full, the newest link is closed and dialled
/// again. Lower: links are closed when many change at once; higher: more memory.
const CHANGES_MAX: usize = 1_024;

/// Received frames that wait for the shard. Beyond this, links are not read. Lower: the shard waits for frames more often; higher:
/// more memory while the data thread is busy.
const SHARD_FRAMES_MAX: usize = 1_024;

/// The sending sides of all links.
#[derive(Clone)]
pub struct Links(Arc<Inner>);

struct Inner {
    leaves: Leaves,
    up: Mutex<Table<LinkHandle>>,
    /// The peers of the last [`CHANGES_MAX`] links that ended. Shard and hub may still log about them.
    ended: Mutex<VecDeque<(NodeId, String)>>,
    /// The lanes to which the shard has added frames in this turn.
    unsent: Mutex<Vec<Unsent>>,
    /// QoS 0 events that no link took.
    dropped: AtomicU64,
    queries: Arc<Queries>,
    departures: Arc<Departures>,
}

/// The senders of frames. Each starts to use a new link when it handles the command about that link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LinkUser {
    /// The shard.
    Shard,
    Shadows,
}

/// The open links, by peer.
///
/// A sender that still means an old link must not send on the next one. Frames were lost with the old link, and the
/// peer would take later frames for a complete sequence.
struct Table<L> {
    up: HashMap<NodeId, Up<L>>,
    /// Number of links so far.
    count: u64,
}

impl<L> Default for Table<L> {
    fn default() -> Self {
        Self { up: HashMap::new(), count: 0 }
    }
}

struct Up<L> {
    link: L,
    number: u64,
    /// The senders that use this link.
    users: Vec<LinkUser>,
    /// True when shard and shadow service have their command about the link. Received frames wait for that.
    known: watch::Receiver<bool>,
    removals: Arc<RemovalsFirst>,
}

impl<L> Table<L> {
    /// Adds a link and returns its number.
    fn begin(&mut self, peer: NodeId, link: L, known: watch::Receiver<bool>) -> u64 {
        self.count += 1;
        let number = self.count;
        self.up
            .insert(peer, Up { link, number, users: Vec::new(), known, removals: Arc::default() });
        number
    }

    /// Lets a sender use this link from now on.
    fn attach(&mut self, user: LinkUser, peer: NodeId, number: u64) {
        if let Some(up) = self.up.get_mut(&peer).filter(|up| up.number == number) {
            up.users.push(user);
        }
    }

    /// The link to a peer, when this sender uses it.
    fn of(&self, user: LinkUser, peer: NodeId) -> Option<&L> {
        let up = self.up.get(&peer).filter(|up| up.users.contains(&user))?;
        Some(&up.link)
    }
}

impl Links {
    pub(crate) fn new(leaves: &Leaves) -> Self {
        Self(Arc::new(Inner {
            leaves: leaves.clone(),
            up: Mutex::default(),
            ended: Mutex::default(),
            unsent: Mutex::default(),
            dropped: AtomicU64::new(0),
            queries: Arc::default(),
            departures: Arc::default(),
        }))
    }

    pub(crate) fn leaves(&self) -> &Leaves {
        &self.0.leaves
    }

    /// Closes each link whose role no longer agrees with the rows of leaves.
    pub(crate) fn close_outdated(&self) {
        self.0.up.lock().up.values().for_each(|up| _ = self.close_if_outdated(&up.link));
    }

    /// Returns whether the link was closed.
    fn close_if_outdated(&self, link: &LinkHandle) -> bool {
        let leaves = &self.0.leaves;
        let peer = link.peer();
        let row = leaves.own().or_else(|| leaves.by_id(peer.id));
        let is_outdated = peer.role.leaf() != row.as_ref();
        if is_outdated {
            link.close("the leaf's share, labels, metering or hub have changed");
        }
        is_outdated
    }

    pub(crate) fn queries(&self) -> &Arc<Queries> {
        &self.0.queries
    }

    pub(crate) fn departures(&self) -> &Arc<Departures> {
        &self.0.departures
    }

    /// Lets a sender use this link from now on.
    pub fn attach(&self, user: LinkUser, peer: NodeId, number: u64) {
        self.0.up.lock().attach(user, peer, number);
    }

    /// Sends a frame, unless the sender still means an earlier link. A link without room for a frame that must not be
    /// lost is closed, and the next link resumes where the peer asks. `false`: the frame was a QoS 0 event and is
    /// dropped. The frames of the shard leave with [`Links::flush`].
    pub fn send(&self, user: LinkUser, peer: NodeId, frame: PeerFrame) -> bool {
        let is_fleeting = matches!(frame, PeerFrame::Event { seq: 0, .. });
        let is_hint = matches!(&frame, PeerFrame::RetainedNote(note) if note.may_be_dropped());
        let link = self.0.up.lock().of(user, peer).cloned();
        let Some(link) = link else { return !self.lost(is_fleeting) };
        let sent = match user {
            LinkUser::Shard => link.try_queue(frame).map(|first| {
                first.into_iter().for_each(|lane| self.0.unsent.lock().push(lane));
            }),
            LinkUser::Shadows => link.try_send(frame),
        };
        match sent {
            Ok(()) => {}
            Err(_) if is_fleeting => return !self.lost(true),
            Err(LinkFull::Full(_)) if is_hint => {}
            Err(LinkFull::Closed | LinkFull::NotForLeaves) => {}
            Err(error) => {
                warn!(
                    "closing the link to {}: {error}; the next link resumes where the peer left off",
                    link.peer().name
                );
                link.close("the queue is full");
            }
        }
        true
    }

    /// Ends a turn of the shard, whose frames then leave in one write for each lane.
    pub fn flush(&self) {
        self.0.unsent.lock().clear();
    }

    /// Counts a lost QoS 0 event. Other frames are on disk, or are sent again after the next greeting.
    fn lost(&self, is_fleeting: bool) -> bool {
        self.0.dropped.fetch_add(u64::from(is_fleeting), Ordering::Relaxed);
        is_fleeting
    }

    /// The name of a peer that is linked or was so recently, or else its id.
    pub fn name(&self, peer: NodeId) -> String {
        if let Some(up) = self.0.up.lock().up.get(&peer) {
            return up.link.peer().name.clone();
        }
        let ended = self.0.ended.lock();
        ended
            .iter()
            .find(|(id, _)| *id == peer)
            .map_or_else(|| peer.to_string(), |(_, name)| name.clone())
    }

    fn role(&self, peer: NodeId) -> Option<Role> {
        self.0.up.lock().up.get(&peer).map(|up| up.link.peer().role.clone())
    }

    fn end(&self, peer: NodeId, name: String) {
        let mut ended = self.0.ended.lock();
        ended.push_front((peer, name));
        ended.truncate(CHANGES_MAX);
        drop(ended);
        self.0.up.lock().up.remove(&peer);
    }

    /// Closes the link to a peer.
    pub fn close(&self, peer: NodeId, why: &str) {
        if let Some(up) = self.0.up.lock().up.get(&peer) {
            up.link.close(why);
        }
    }

    /// Closes all links. They are dialled again.
    pub fn close_all(&self, why: &str) {
        self.0.up.lock().up.values().for_each(|up| up.link.close(why));
    }

    /// The quality of the link to a peer.
    pub fn quality(&self, peer: NodeId) -> Option<LinkQuality> {
        self.0.up.lock().up.get(&peer).map(|up| up.link.quality())
    }

    /// QoS 0 events dropped because a link was full or closed.
    pub fn dropped(&self) -> u64 {
        self.0.dropped.load(Ordering::Relaxed)
    }
}

impl ShadowLinks for Links {
    fn attach(&self, peer: NodeId, link: u64) {
        Self::attach(self, LinkUser::Shadows, peer, link);
    }

    fn send(&self, peer: NodeId, frame: PeerFrame) {
        Self::send(self, LinkUser::Shadows, peer, frame);
    }

    fn close(&self, peer: NodeId, why: &str) {
        Self::close(self, peer, why);
    }

    fn close_all(&self, why: &str) {
        Self::close_all(self, why);
    }

    fn name(&self, peer: NodeId) -> String {
        Self::name(self, peer)
    }

    fn quality(&self, peer: NodeId) -> Option<LinkQuality> {
        Self::quality(self, peer)
    }
}

/// A feature's share of the links: it follows them, and takes its own frames. The calls must not wait.
pub trait LinkPart: Send + Sync + 'static {
    fn peer_up(&self, link: &LinkHandle);
    fn peer_down(&self, peer: NodeId);
    /// `false`: the frame belongs to another part.
    fn take_frame(&self, peer: NodeId, frame: &PeerFrame) -> bool;

    /// Whether the part gets the links between a hub and a leaf. Such a part keeps each leaf within its share.
    fn serves_leaves(&self) -> bool {
        false
    }
}

enum Change {
    Up(Box<PeerInfo>, NewLink, watch::Sender<bool>),
    Down(NodeId),
    /// The link may move to another path, or that is over.
    Path(NodeId, bool),
}

/// Receives links and frames from the cluster.
pub struct NodeSink {
    links: Links,
    data_thread: DataThreadHandle,
    shadows: ShadowHandle,
    registry: Registry,
    devices: Devices,
    admin: Arc<LeafAdmin>,
    parts: Vec<Arc<dyn LinkPart>>,
    changes: mpsc::Sender<Change>,
    shard_frames: Arc<Semaphore>,
    tasks: Tasks,
    /// The node's runtime. Tasks that parts start for a link run there, and not on the threads of the links.
    runtime: Handle,
}

impl NodeSink {
    /// A sink, and the task that passes changes on in order.
    pub(crate) fn start(
        links: Links,
        data_thread: DataThreadHandle,
        shadows: ShadowHandle,
        devices: Devices,
        admin: Arc<LeafAdmin>,
        parts: Vec<Arc<dyn LinkPart>>,
        tasks: &Tasks,
    ) -> Arc<Self> {
        // All leaves may lose their links at the same moment.
        let (changes, waiting) = mpsc::channel(CHANGES_MAX + 2 * admin.leaves_max());
        let waiting = Arc::new(tokio::sync::Mutex::new((waiting, false)));
        let shared = (waiting, links.clone(), data_thread.clone(), shadows.clone());
        tasks.start("link-changes", move || {
            let (waiting, links, to_data_thread, to_shadows) = shared.clone();
            async move {
                let (waiting, has_run) = &mut *waiting.lock().await;
                // After a panic, shard and shadow service may have missed a change. Each link starts again and greets them.
                if std::mem::replace(has_run, true) {
                    links.close_all("this node's task for links has restarted");
                }
                while let Some(change) = waiting.recv().await {
                    let mut ended_leaf = None;
                    let (command, shadow, known) = match change {
                        Change::Up(peer, link, known) => {
                            let (command, shadow) = commands_for(&peer, link);
                            (command, shadow, Some((peer, known)))
                        }
                        Change::Path(peer, may_change) => {
                            let note = move |shard: &mut Shard, now| {
                                shard.peer_path_may_change(peer, may_change, now);
                            };
                            let _ = to_data_thread.with(note).await;
                            continue;
                        }
                        Change::Down(peer) => {
                            ended_leaf = links.leaves().by_id(peer).map(|_| peer);
                            (Command::PeerDown(peer), ShadowCommand::PeerDown(peer), None)
                        }
                    };
                    // A part that is down gets new links when it is back, because all links are closed then.
                    let _ = to_data_thread.send(command).await;
                    to_shadows.send(shadow).await;
                    if let Some(peer) = ended_leaf {
                        // The last link of a former member may have reached the shard after its row.
                        let is_member = to_data_thread.with(move |shard, _| shard.is_peer(peer));
                        if matches!(is_member.await, Ok(true)) {
                            links.leaves().reapply().notify_one();
                        }
                    }
                    if let Some((peer, known)) = known {
                        if peer.role.is_member() {
                            let name =
                                move |shard: &mut Shard, _| shard.name_peer(peer.id, &peer.name);
                            let _ = to_data_thread.with(name).await;
                        }
                        let _ = known.send(true);
                    }
                }
            }
        });
        Arc::new(Self {
            links,
            data_thread,
            shadows,
            registry: devices.registry().clone(),
            devices,
            admin,
            parts,
            changes,
            shard_frames: Arc::new(Semaphore::new(SHARD_FRAMES_MAX)),
            tasks: tasks.clone(),
            runtime: Handle::current(),
        })
    }

    pub(super) fn leaves(&self) -> &Leaves {
        self.links.leaves()
    }

    /// Passes each frame to its part of the node, in order. `false`: a part is down.
    async fn pass_on(&self, peer: NodeId, is_member: bool, frames: Vec<PeerFrame>) -> bool {
        let mut for_shard = Vec::with_capacity(frames.len());
        for frame in frames {
            if let PeerFrame::Clock { ms, .. } = frame {
                self.shadows.send(ShadowCommand::PeerClock(peer, ms)).await;
            }
            if self.parts_for(is_member).any(|part| part.take_frame(peer, &frame)) {
                continue;
            }
            let is_delivered = match frame {
                PeerFrame::Shadow(bytes) => {
                    self.send_to_shard(peer, &mut for_shard).await
                        && self.shadows.send(ShadowCommand::PeerFrame(peer, bytes)).await
                }
                PeerFrame::Query(bytes) => {
                    let is_delivered = self.send_to_shard(peer, &mut for_shard).await;
                    let _runtime = self.runtime.enter();
                    if !self.links.queries().peer_frame(peer, &bytes) {
                        self.leaves().note_outside(peer, "a query that only members may put");
                    }
                    is_delivered
                }
                // This build has no firmware. The peer treats this node like one without the file.
                PeerFrame::Firmware(_) => true,
                PeerFrame::Registry(bytes) => self.registry.peer_frame(peer, bytes),
                frame => {
                    for_shard.push(frame);
                    true
                }
            };
            if !is_delivered {
                return false;
            }
        }
        self.send_to_shard(peer, &mut for_shard).await
    }

    async fn send_to_shard(&self, peer: NodeId, frames: &mut Vec<PeerFrame>) -> bool {
        if frames.is_empty() {
            return true;
        }
        let room = Arc::clone(&self.shard_frames).acquire_many_owned(frames.len() as u32).await;
        let frames = std::mem::take(frames);
        let room = room.expect("it is never closed");
        self.data_thread.send(Command::PeerFrames(peer, frames, room)).await.is_ok()
    }

    fn parts_for(&self, is_member: bool) -> impl Iterator<Item = &Arc<dyn LinkPart>> {
        self.parts.iter().filter(move |part| is_member || part.serves_leaves())
    }
}

/// The commands that give a new link to the shard and to the shadow service.
fn commands_for(peer: &PeerInfo, link: NewLink) -> (Command, ShadowCommand) {
    let id = peer.id;
    match peer.role {
        Role::Member => (Command::PeerUp(id, link), ShadowCommand::PeerUp(id, link)),
        Role::Leaf(_) => (Command::LeafLinkUp(id, link.number), ShadowCommand::LeafUp(id, link)),
        Role::Hub(_) => (Command::LeafLinkUp(id, link.number), ShadowCommand::PeerUp(id, link)),
    }
}

impl PeerSink for NodeSink {
    fn supervise(&self, name: &str, begin: outpost_cluster::BeginTask) {
        self.tasks.start(&format!("cluster-{name}"), begin);
    }

    fn leaf(&self, id: NodeId) -> Option<Arc<Leaf>> {
        self.leaves().by_id(id)
    }

    fn was_leaf(&self, name: &str) -> bool {
        self.registry.read(|table| table.row(&format!("{LEAF_PREFIX}{name}")).is_some())
    }

    fn take_leaf(&self, id: NodeId, greeting: Greeting) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(self.admin.take(id, greeting))
    }

    fn time_for_leaves_ms(&self) -> u64 {
        self.data_thread.clock().undoubted_wall_ms().unwrap_or(0)
    }

    fn greeting(&self) -> Greeting {
        self.admin.follower().greeting()
    }

    fn own_share(&self) -> Option<outpost_model::Share> {
        self.leaves().own().map(|own| own.share.clone())
    }

    fn hub_addresses(&self) -> Vec<String> {
        self.admin.follower().hub_addresses()
    }

    fn take_welcome(&self, welcome: Welcome) -> BoxFuture<'_, bool> {
        self.admin.take_time(welcome.wall_ms);
        Box::pin(self.admin.follower().take_welcome(welcome))
    }

    fn dropped_from_leaf(&self, leaf: NodeId, what: &str) {
        self.leaves().note_outside(leaf, what);
    }

    fn admit_leaf(&self, request: LeafRequest) -> BoxFuture<'_, Result<LeafGrant, String>> {
        Box::pin(self.admin.admit(request))
    }

    fn peer_up(&self, peer: PeerInfo, link: LinkHandle) {
        let _runtime = self.runtime.enter();
        if let Some(relay) = &peer.relay {
            info!("link to {} over {relay} is up", peer.name);
        } else {
            info!("link to {} ({}) is up", peer.name, peer.addr);
        }
        let (sender, known) = watch::channel(false);
        let number = self.links.0.up.lock().begin(peer.id, link.clone(), known);
        // Checked after the link is in the table, so that no change of its row passes unnoticed.
        if self.links.close_if_outdated(&link) {
            return;
        }
        self.links.queries().peer_up(&link);
        self.registry.peer_up(&link);
        self.parts_for(peer.role.is_member()).for_each(|part| part.peer_up(&link));
        let new = NewLink { number, relayed: peer.relay.is_some() };
        if self.changes.try_send(Change::Up(Box::new(peer), new, sender)).is_err() {
            link.close("too many links changed at once");
        }
    }

    fn peer_down(&self, peer: NodeId) {
        let name = self.links.name(peer);
        let is_member = self.links.role(peer).is_none_or(|role| role.is_member());
        self.links.end(peer, name.clone());
        self.links.queries().peer_down(peer);
        self.registry.peer_down(peer);
        self.parts_for(is_member).for_each(|part| part.peer_down(peer));
        info!("link to {name} is down; messages for it wait on disk");
        if self.changes.try_send(Change::Down(peer)).is_err() {
            warn!(
                "the shard was not notified of the lost link to {name}: {CHANGES_MAX} changes wait"
            );
        }
    }

    fn path_may_change(&self, peer: NodeId, may_change: bool) {
        if self.changes.try_send(Change::Path(peer, may_change)).is_err() {
            self.links.close(peer, "too many links changed at once");
        }
    }

    fn frames(&self, peer: NodeId, frames: Vec<PeerFrame>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let state = |up: &Up<LinkHandle>| {
                (up.known.clone(), up.link.peer().role.is_member(), Arc::clone(&up.removals))
            };
            let Some((mut known, is_member, removals)) =
                self.links.0.up.lock().up.get(&peer).map(state)
            else {
                return;
            };
            if !*known.borrow() && known.wait_for(|known| *known).await.is_err() {
                return;
            }
            if !is_member {
                self.admin.pace(peer, &frames).await;
            }
            if self.leaves().is_leaf() {
                removals.admit(&frames, peer, &self.devices).await;
            }
            if !self.pass_on(peer, is_member, frames).await {
                self.links.close(peer, "a part of this node is restarting");
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_that_was_meant_for_one_link_goes_out_on_the_next() {
        let peer = NodeId(7);
        let known = watch::channel(false).1;
        let mut links = Table::default();
        let first = links.begin(peer, "first", known.clone());
        assert_eq!(links.of(LinkUser::Shard, peer), None, "the shard has not heard of it");
        links.attach(LinkUser::Shard, peer, first);
        assert_eq!(links.of(LinkUser::Shard, peer), Some(&"first"));
        assert_eq!(links.of(LinkUser::Shadows, peer), None, "each in its own time");

        // The link is replaced, and the shard still means the first one.
        links.up.remove(&peer);
        assert_eq!(links.of(LinkUser::Shard, peer), None);
        let second = links.begin(peer, "second", known);
        assert_eq!(links.of(LinkUser::Shard, peer), None, "it speaks of the first");
        links.attach(LinkUser::Shadows, peer, first);
        assert_eq!(links.of(LinkUser::Shadows, peer), None, "late news of the first");
        links.attach(LinkUser::Shard, peer, second);
        assert_eq!(links.of(LinkUser::Shard, peer), Some(&"second"));
    }
}
