//! One node: the real cores (shard and shadow service) and the driver's part, which in production threads and sockets play.
//!
//! ```text
//!  bytes, frames, ticks ─▶ Shard ──Event──▶ Wanted: bytes to clients, frames to peers
//!                            ▲  └─Shadow──▶ ShadowDriver ──rows──▶ disk … synced ──▶ publishes, frames, completions
//! ```

mod process;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use outpost_actors::ports::{OpenGate, Origin};
use outpost_actors::shadow_driver::ShadowDriver;
use outpost_actors::shard::{ConnId, Paging, Shard, ShardConfig, ShardStats, Wait};
use outpost_flow::QueueFull;
use outpost_membership::PeerFrame;
use outpost_model::{Hlc, NodeId, Now, TopicFilter};
use outpost_shadow::{Limits, ShadowConfig, ShadowRows, ShadowService};
use outpost_store::{Lsn, Space, Store};

use crate::Mutant;
use crate::disk::Disk;
use crate::leaves::Site;
use crate::mesh::MeshNode;
use crate::queued::Queued;
use crate::rules::Rules;
use process::{Conn, Process};

/// A client's connection to a node, named by the client and its count of connections.
pub type Link = (usize, u64);

/// Bytes for a slow client before its publishes are no longer read: small, so that it happens.
const OUT_BYTES_MAX: usize = 16 * 1024;
/// Deliveries a session may be owed: small, so that queues fill.
const QUEUE_MESSAGES_MAX: u32 = 60;
/// Messages a peer may be owed: small, so that outboxes fill.
const OUTBOX_MESSAGES_MAX: u64 = 80;
/// A node opens its links again after such a step of its clock.
const RELINK_STEP_MS: u64 = 20_000;

/// An effect for the world to carry out.
#[derive(Debug)]
pub enum Wanted {
    Bytes(Link, Vec<u8>),
    /// Close a client's connection, after the bytes.
    Close(Link),
    Frame(NodeId, PeerFrame),
    /// Close the link to a peer that broke the protocol.
    CloseLink(NodeId, String),
    /// Reopen the link to a peer, or all links.
    Relink(Option<NodeId>),
    Log(String),
    /// A check of the queues of I/O threads has failed.
    Violation(String),
    /// Documents of a shadow were published here: topic, JSON.
    Documents(String, Vec<u8>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PeerState {
    Linked,
    Relayed,
    Down,
}

struct StoredRows(Arc<Disk>);

impl ShadowRows for StoredRows {
    fn read(&self, key: &[u8]) -> Option<Vec<u8>> {
        let row = self.0.get(Space::Shadows, key).expect("reads of a memory store do not fail");
        row.map(|row| row.to_vec())
    }
}

pub struct Node {
    pub index: usize,
    pub name: String,
    pub id: NodeId,
    pub disk: Arc<Disk>,
    /// How wrong its wall clock is.
    pub wall_offset_ms: i64,
    /// Counts its starts.
    pub boot: u64,
    pub turn_planned: bool,
    pub syncing: bool,
    /// Its disk is gone, so it cannot start.
    pub(crate) is_retired: bool,
    /// Its queues, outboxes and windows are as large as in production.
    pub(crate) has_default_limits: bool,
    /// In runs with leaves: changes the settings of each start, with that start's random number.
    pub(crate) tune: Option<fn(&mut ShardConfig, &mut Limits, u64)>,
    /// In runs with relays, while the node is up.
    pub(crate) mesh: Option<MeshNode>,
    /// In runs with leaves.
    pub(crate) site: Option<Site>,
    /// In runs with rules.
    pub(crate) rules: Option<Rules>,
    /// Its clients are served by I/O threads, and whether such a thread may stall now.
    pub(crate) has_io_threads: bool,
    pub(crate) paging: Option<Paging>,
    /// The first start at which the summaries of backlogs were wrong.
    pub(crate) miscount: Option<String>,
    pub(crate) may_stall: bool,
    pub(crate) logs_protocol: bool,
    pub(crate) mutant: Option<Mutant>,
    process: Option<Process>,
    pub(crate) wanted: VecDeque<Wanted>,
}

impl Node {
    /// A node with an empty disk, not running.
    pub fn new(index: usize, mutant: Option<Mutant>) -> Self {
        Self {
            index,
            name: name_of(index),
            id: NodeId::from_name(&name_of(index)),
            disk: Disk::new(1_000 + index as u64),
            wall_offset_ms: 0,
            boot: 0,
            turn_planned: false,
            syncing: false,
            is_retired: false,
            has_default_limits: false,
            tune: None,
            mutant,
            mesh: None,
            site: None,
            rules: None,
            has_io_threads: false,
            paging: None,
            miscount: None,
            may_stall: false,
            logs_protocol: false,
            process: None,
            wanted: VecDeque::new(),
        }
    }

    pub fn is_up(&self) -> bool {
        self.process.is_some()
    }

    /// Starts the process from what the disk has.
    pub fn start(&mut self, random: u64, now: Now) {
        self.boot += 1;
        let mut config = ShardConfig::new(self.id, self.disk.store_id());
        config.life = random;
        config.expects_peers = true;
        config.logs_protocol = self.logs_protocol;
        // No accepted message is dropped, so the checkers can demand all of them.
        config.queue_full = vec![(TopicFilter::new("#").expect("a filter"), QueueFull::Refuse)];
        if !self.has_default_limits {
            tighten(&mut config, random);
        }
        if let Some(paging) = self.paging {
            // Absent sessions are unloaded only under a budget.
            config.paging = paging;
            config.memory_bytes_max = 1 << 40;
        }
        let mut limits = Limits { sweep_every_ms: 1_000, hot_shadows_max: 1, ..Limits::default() };
        if let Some(tune) = self.tune {
            tune(&mut config, &mut limits, random);
        }
        let queued =
            self.has_io_threads.then(|| Queued::new(random, config.out_bytes_max, self.mutant));
        if self.paging.is_some() && self.miscount.is_none() {
            self.miscount = crate::checkers::recount::compare(&self.disk, &config, now);
        }
        let store: Arc<dyn Store> = self.disk.clone();
        let mut shard = Shard::open(config, Arc::new(OpenGate), Arc::clone(&store), now)
            .expect("reads of a memory store do not fail");
        if let Some(rules) = &mut self.rules {
            rules.start(&self.name, &mut shard, &store, random, now);
        }
        let config = ShadowConfig {
            node: self.id,
            node_name: self.name.clone(),
            limits,
            hlc_ahead_ms_max: 300_000,
            rules: outpost_shadow::Rules::default(),
        };
        let mut hub = ShadowService::new(config, random, Hlc::default());
        hub.read_rows_from(Box::new(StoredRows(self.disk.clone())));
        for ((space, key), value) in self.disk.rows() {
            if space == Space::Shadows
                && let Err(error) = hub.load_row(&key, &value)
            {
                self.wanted.push_back(Wanted::CloseLink(self.id, error.to_string()));
            }
        }
        self.process = Some(Process {
            shard,
            shadows: ShadowDriver::new(hub),
            conns: BTreeMap::new(),
            by_link: BTreeMap::new(),
            queued,
        });
        self.with_site(|site, node| site.start(node, now));
    }

    /// The power is cut.
    pub fn crash(&mut self, torn: Option<u64>) {
        self.process = None;
        self.mesh = None;
        self.wanted.clear();
        self.site.iter_mut().for_each(Site::crash);
        self.disk = self.disk.crash(torn, self.mutant);
        self.turn_planned = false;
        self.syncing = false;
    }

    /// Replaces the rows of a stopped node.
    pub fn put_back(&mut self, store_id: u64, rows: &outpost_store::memory::Rows) {
        self.disk = Disk::with_rows(store_id, rows);
    }

    /// Gives a retired node an empty disk, and perhaps another name.
    pub fn replace(&mut self, store_id: u64, keeps_name: bool) {
        self.disk = Disk::new(store_id);
        self.is_retired = false;
        if !keeps_name {
            self.name = format!("{}-{}", name_of(self.index), self.boot);
            self.id = NodeId::from_name(&self.name);
        }
    }

    pub fn shard(&self) -> Option<&Shard> {
        self.process.as_ref().map(|process| &process.shard)
    }

    pub fn shard_mut(&mut self) -> Option<&mut Shard> {
        self.process.as_mut().map(|process| &mut process.shard)
    }

    /// Hands the shadow homes of a leaving node to its heir, and tells the shard what remains.
    pub fn hand_shadows_over(&mut self, now: Now) {
        let Some(process) = self.process.as_mut() else { return };
        let Some(heir) = process.shard.heir() else { return };
        let left = process.shadows.leave(Some(heir), now);
        let wait =
            Wait::counted("shadows", (left.homes + left.unsynced) as u64, "shadow", "to move");
        process.shard.hold_leave(wait.into_iter().collect(), now);
    }

    pub fn accept(&mut self, link: Link, now: Now) {
        let Some(process) = self.process.as_mut() else { return };
        let origin = Origin {
            listener: Arc::from("sim"),
            remote: SocketAddr::from(([10, 0, 0, link.0 as u8], 1883)),
            certificate: None,
        };
        if let Some(queued) = &mut process.queued {
            queued.accept(link, origin, now);
        } else if let Some(conn) = process.shard.accept(origin, now) {
            process.by_link.insert(link, conn);
            let input = Vec::new();
            let state =
                Conn { link, input, paused: false, is_slow: false, closing: false, ended: false };
            process.conns.insert(conn, state);
        }
    }

    /// A connection has waited in the kernel. A real node asks the socket for both facts, before its first input.
    pub fn note_backlog(&mut self, link: Link, age_ms: u64, has_ended: bool, now: Now) {
        if let Some(process) = &mut self.process
            && let Some(conn) = process.by_link.get(&link)
        {
            process.shard.connect_is_old(*conn, age_ms as u32, now);
            if has_ended {
                process.shard.connect_given_up(*conn);
            }
        }
    }

    pub fn receive(&mut self, link: Link, bytes: &[u8], now: Now) {
        let Some(process) = self.process.as_mut() else { return };
        process.queued.iter_mut().for_each(|queued| queued.receive(link, bytes));
        let Some(conn) = process.by_link.get(&link).copied() else { return };
        if let Some(state) = process.conns.get_mut(&conn) {
            state.input.extend_from_slice(bytes);
        }
        process.feed(conn, now);
    }

    /// A client's connection is gone: reset, or closed in order after what was sent.
    pub fn lost(&mut self, link: Link, in_order: bool, now: Now) {
        let Some(process) = self.process.as_mut() else { return };
        process.queued.iter_mut().for_each(|queued| queued.lost(link, in_order));
        let Some(conn) = process.by_link.get(&link).copied() else { return };
        if let Some(state) = process.conns.get_mut(&conn) {
            state.ended = true;
            if !in_order {
                state.input.clear();
            }
        }
        process.forget_ended(conn, now);
    }

    pub fn set_slow(&mut self, client: usize, is_slow: bool) {
        let Some(process) = self.process.as_mut() else { return };
        process.queued.iter_mut().for_each(|queued| queued.set_slow(client, is_slow));
        let conns: Vec<ConnId> =
            process.conns.iter().filter(|(_, c)| c.link.0 == client).map(|(id, _)| *id).collect();
        for conn in conns {
            process.conns.get_mut(&conn).expect("just seen").is_slow = is_slow;
            if !is_slow {
                process.flush(conn, &mut self.wanted);
            }
        }
    }

    /// `None`: the run has no leaves.
    pub(crate) fn with_site<T>(
        &mut self,
        work: impl FnOnce(&mut Site, &mut Self) -> T,
    ) -> Option<T> {
        let mut site = self.site.take()?;
        let result = work(&mut site, self);
        self.site = Some(site);
        Some(result)
    }

    pub fn peer(&mut self, peer: NodeId, state: PeerState, now: Now) {
        let Some(process) = self.process.as_mut() else { return };
        self.site.iter_mut().for_each(|site| site.peer(peer, state));
        let relayed = state == PeerState::Relayed;
        if relayed || state == PeerState::Linked {
            process.shard.peer_reached(peer, relayed, now);
            let hub = process.shadows.service_mut();
            hub.set_store_id(process.shard.store_id(), now);
            hub.peer_reached(peer, relayed, now);
            process.shadows.await_clock(peer, now);
        } else {
            process.shard.peer_down(peer, now);
            process.shadows.peer_down(peer, now);
        }
    }

    pub fn frame(&mut self, peer: NodeId, frame: PeerFrame, now: Now) {
        if self.with_site(|site, node| site.takes_frame(node, peer, &frame)) == Some(true) {
            return;
        }
        let Some(process) = self.process.as_mut() else { return };
        if let PeerFrame::Clock { ms, .. } = frame {
            process.shadows.peer_clock(peer, ms, now);
        }
        let result = match frame {
            PeerFrame::Shadow(bytes) => {
                process.shadows.peer_frame(peer, &bytes, now);
                Ok(())
            }
            frame => process.shard.peer_frame(peer, frame, now),
        };
        if let Err(why) = result {
            self.wanted.push_back(Wanted::CloseLink(peer, why));
        }
    }

    pub fn clock_set(&mut self, step_ms: u64, now: Now) {
        let Some(process) = self.process.as_mut() else { return };
        process.shard.handle_clock_set(now);
        process.shadows.service_mut().handle_clock_set(now);
        self.wanted.extend((step_ms >= RELINK_STEP_MS).then_some(Wanted::Relink(None)));
    }

    pub fn tick(&mut self, now: Now) {
        let Some(process) = self.process.as_mut() else { return };
        if process.shard.next_tick_ms().is_some_and(|due| due <= now.mono_ms) {
            process.shard.tick(now);
        }
        if process.shadows.service().next_tick_ms(now).is_some_and(|due| due <= now.mono_ms) {
            process.shadows.end_overdue_waits(now);
            process.shadows.service_mut().handle_tick(now);
        }
    }

    /// When [`Node::tick`] has work, in milliseconds of the monotonic clock.
    pub fn next_tick_ms(&self, now: Now) -> Option<u64> {
        let process = self.process.as_ref()?;
        let timers = [process.shard.next_tick_ms(), process.shadows.service().next_tick_ms(now)];
        timers.into_iter().flatten().min()
    }

    pub fn synced(&mut self, upto: Lsn, now: Now) {
        let synced = self.disk.sync_to(upto);
        let Some(process) = self.process.as_mut() else { return };
        process.shard.synced(synced, now);
        process.shadows.release(synced);
        process.carry_out_actions(now, &mut self.wanted);
    }

    pub fn end_turn(&mut self, now: Now) -> Vec<Wanted> {
        self.turn_planned = false;
        self.with_site(|site, node| site.apply_leaves(node, now));
        if let Some(process) = self.process.as_mut() {
            if let Some(rules) = &mut self.rules {
                rules.step(&mut process.shard, now);
            }
            if let Some(queued) = &mut process.queued {
                queued.begin_turn(&mut process.shard, self.may_stall, now, &mut self.wanted);
            }
            process.end_turn(&self.disk, self.mutant, now, &mut self.wanted);
            if let Some(queued) = &mut process.queued {
                queued.end_turn(&process.shard, now, &mut self.wanted);
            }
        }
        self.with_site(Site::send_registry);
        self.wanted.drain(..).collect()
    }

    pub(crate) fn has_queued_work(&self, now: Now) -> bool {
        self.process.as_ref().and_then(|p| p.queued.as_ref()).is_some_and(|it| it.has_work(now))
    }

    pub fn stats(&self) -> Option<ShardStats> {
        self.process.as_ref().map(|process| process.shard.stats())
    }

    pub fn has_session(&self, client_id: &str) -> bool {
        self.process.as_ref().is_some_and(|process| process.shard.queue(client_id).is_some())
    }

    pub fn service(&self) -> Option<&ShadowService> {
        self.process.as_ref().map(|process| process.shadows.service())
    }

    pub fn cores(&mut self) -> Option<(&mut Shard, &mut ShadowService)> {
        self.process.as_mut().map(|process| (&mut process.shard, process.shadows.service_mut()))
    }

    pub(crate) fn await_clock(&mut self, peer: NodeId, now: Now) {
        self.process.iter_mut().for_each(|process| process.shadows.await_clock(peer, now));
    }

    /// Nothing waits for the disk and nothing for a slow reader.
    pub fn is_quiet(&self) -> bool {
        !self.turn_planned
            && !self.syncing
            && self.disk.waiting() == 0
            && self.rules.as_ref().is_none_or(Rules::is_idle)
            && self.process.as_ref().is_some_and(|p| {
                p.shadows.is_idle()
                    && p.queued.as_ref().is_none_or(Queued::is_quiet)
                    && p.conns.values().all(|conn| conn.input.is_empty())
            })
    }
}

pub fn name_of(index: usize) -> String {
    format!("edge-{}", index + 1)
}

fn tighten(config: &mut ShardConfig, random: u64) {
    config.out_bytes_max = OUT_BYTES_MAX;
    config.queue_messages_max = QUEUE_MESSAGES_MAX;
    config.outbox_messages_max = OUTBOX_MESSAGES_MAX;
    narrow_window(config, random);
    // Windows that are often full, so that they grow, and share groups have backlogs.
    if (random / 3).is_multiple_of(2) {
        config.session.in_flight_max = 2;
        config.session.grown_bytes_max = Some(0);
    }
}

/// Two starts in three have a window of a few events, so that topics overtake.
pub(crate) fn narrow_window(config: &mut ShardConfig, random: u64) {
    if let Some(bytes) = [1, 1_000].get((random % 3) as usize) {
        config.peer_window_bytes = *bytes..=bytes + 500;
        config.backlog_after_ms = 0;
    }
}
