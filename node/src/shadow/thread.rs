//! The shadow service's thread. The service has one of its own because a merge can take milliseconds.
//!
//! ```text
//!  data thread (MQTT requests), http, links ──ShadowCommand──▶ ShadowThread { ShadowDriver } ──▶ store, data thread, links
//! ```

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use outpost_actors::shadow_driver::{Action, ShadowDriver, Written};
use outpost_actors::shard::Service;
use outpost_flow::log_limit::LimitNotices;
use outpost_membership::PeerFrame;
use outpost_model::{Hlc, NodeId};
use outpost_shadow::{
    Event, LeafShare, LinkQuality, PreviousHome, Quarantine, RequestKind, ShadowKey, ShadowService,
};
use outpost_store::{Space, Store};
use tokio::sync::{mpsc, oneshot};
use tracing::{debug, info, warn};

use super::actor::ShadowSpec;
use super::changes::mentions_reported;
use super::handle::{HttpResponse, NotKnownYet, QuarantinedPeer, ShadowCommand, Sites};
use super::rows::StoredRows;
use crate::leaves::{Difference, Leaf};
use crate::mqtt::data_thread::{Command, Request};
use crate::system::clock::now;
use crate::system::random;
use crate::system::thread_guard::ThreadGuard;

/// Requests that may wait for the service. When the queue is full, a client gets PUBACK 0x97, and a QoS 0 request is dropped and
/// counted in `outpost_shadows_requests_dropped_total`. Lower: bursts of requests are refused; higher: answers come later.
pub const REQUESTS_MAX: usize = 1_024;

/// Waiting requests whose rows go to the store together. Higher: fewer wake-ups of the store, and later answers to the first.
const REQUESTS_IN_A_BATCH: usize = 128;

/// Bytes of messages that go to the data thread in one command. Higher: its queue may hold more memory.
const HANDED_BYTES: usize = 32 << 10;

/// Interval between measurements of a link that is slow, or carries shadows.
const MEASURE_LINKS_EVERY: Duration = Duration::from_millis(250);

/// Interval between measurements of the shadows' memory, while there are requests. Shorter: needless wake-ups; longer: the
/// memory budget lags behind.
const MEASURE_MEMORY_EVERY: Duration = Duration::from_secs(5);

/// Runs the service until the node stops. Sends `ready` when requests are served.
pub(super) fn run(
    spec: ShadowSpec,
    ready: oneshot::Sender<ThreadGuard<ShadowCommand>>,
) -> Result<(), String> {
    // The batches of an earlier service must be readable. The first service needs no write, so it also starts on a full disk.
    if spec.handle.was_connected() {
        spec.store.sync_all().map_err(|error| error.to_string())?;
    }
    let mut service = spec.store.read_repaired(|| ShadowThread::load(spec.clone()))?;
    drop(spec);
    let (done, is_done) = oneshot::channel();
    // Before requests arrive: this service does not answer requests of an earlier one.
    if service
        .spec
        .data_thread
        .send_blocking(Command::ServiceStarted(Service::Shadows, done))
        .is_ok()
    {
        // A data thread that ends now has no open requests when it is back.
        let _ = is_done.blocking_recv();
    }
    let (sender, mut commands) = mpsc::channel(REQUESTS_MAX);
    let guard = ThreadGuard::new(&sender, ShadowCommand::Stop);
    service.spec.handle.connect(sender);
    // The new service has no links. Each link starts anew and greets it.
    service.spec.links.close_all("this node's shadow service has restarted");
    service.follow_sites();
    let _ = ready.send(guard);
    service.write();
    service.measure_memory();
    // The thread has a timer of its own: one of the node's runtime would wake two other threads for each tick.
    let waits = tokio::runtime::Builder::new_current_thread().enable_time().build();
    let waits = waits.map_err(|error| format!("cannot make the service's timer: {error}"))?;
    service.tick();
    loop {
        service.write();
        let until = service.sleeps_until();
        let wait = async {
            match until {
                Some(until) => tokio::time::timeout_at(until.into(), commands.recv()).await,
                None => Ok(commands.recv().await),
            }
        };
        let mut next = match waits.block_on(wait) {
            Ok(None) => return Ok(()),
            Ok(command) => command,
            Err(_) => None, // a tick is due
        };
        let mut count = 0;
        while let Some(command) = next {
            if let ShadowCommand::Stop(done) = command {
                service.write();
                let _ = done.send(());
                return Ok(());
            }
            count += 1;
            let may_wait = count < REQUESTS_IN_A_BATCH
                && matches!(command, ShadowCommand::Request(_) | ShadowCommand::Synced);
            // The node's own regular questions must not wake the service again for a measurement.
            service.is_memory_measured &= !service.spec.handle.is_memory_short()
                && matches!(
                    command,
                    ShadowCommand::EndlessExchanges(_)
                        | ShadowCommand::Quarantined(_)
                        | ShadowCommand::Stats(_)
                        | ShadowCommand::Time(_)
                );
            service.follow_sites();
            service.command(command);
            next = if may_wait { commands.try_recv().ok() } else { None };
        }
        service.tick();
    }
}

struct ShadowThread {
    spec: ShadowSpec,
    driver: ShadowDriver,
    /// HTTP requests that wait for their answer.
    replies: HashMap<u64, oneshot::Sender<HttpResponse>>,
    /// The next commands for the data thread, and the bytes of their messages.
    handed: (Vec<Command>, usize),
    /// No command has come since the last measurement.
    is_memory_measured: bool,
    memory_measured: Instant,
    links_measured: Instant,
    limit_notices: LimitNotices,
    /// The value of the handle that is in force.
    sites: Option<Arc<Sites>>,
}

impl ShadowThread {
    fn load(spec: ShadowSpec) -> Result<Self, String> {
        let mut service =
            ShadowService::new(spec.config.clone(), random::random_u64(), Hlc::default());
        service.read_rows_from(Box::new(StoredRows(Arc::clone(&spec.store))));
        let mut load = |key: &[u8], value: &[u8]| {
            if let Err(error) = service.load_row(key, value) {
                warn!("{error}; skipping this row; peers will send the shadow again");
            }
        };
        spec.store.visit(Space::Shadows, &[], &mut load).map_err(|error| error.to_string())?;
        let driver = ShadowDriver::new(service);
        Ok(Self {
            spec,
            driver,
            limit_notices: LimitNotices::default(),
            sites: None,
            replies: HashMap::new(),
            handed: (Vec::new(), 0),
            is_memory_measured: true,
            memory_measured: Instant::now(),
            links_measured: Instant::now(),
        })
    }

    fn follow_sites(&mut self) {
        let Some(sites) = self.spec.handle.sites() else { return };
        if self.sites.as_ref().is_some_and(|applied| Arc::ptr_eq(applied, &sites)) {
            return;
        }
        let service = self.driver.service_mut();
        let now = now();
        match &*sites {
            Sites::Member(leaves) => {
                service.set_uplink(None, now);
                if let Some(Sites::Member(before)) = self.sites.as_deref() {
                    let Difference { changed, gone } = Difference::between(before, leaves);
                    let gone: Vec<_> = gone.iter().map(|leaf| leaf.id()).collect();
                    service.change_leaves(&shares(changed), &gone, now);
                } else {
                    service.set_leaves(&shares(leaves.values().collect()), now);
                }
            }
            Sites::Leaf(node, share, _) => service.set_uplink(Some((*node, share)), now),
        }
        self.sites = Some(sites);
        self.reconfigure();
    }

    /// Puts the node's configuration in force, at a leaf with the policies of its hub.
    fn reconfigure(&mut self) {
        let mut config = self.spec.config.clone();
        if let Some(Sites::Leaf(_, _, of_hub)) = self.sites.as_deref() {
            config.rules.policies = of_hub.followed_by(&config.rules.policies);
        }
        self.driver.reconfigure(config);
    }

    /// The time of the next tick. `None`: nothing is due before the next command.
    fn sleeps_until(&self) -> Option<Instant> {
        let at = Instant::now();
        let now = now();
        let service = self.driver.service();
        let due =
            service.next_tick_ms(now).into_iter().chain(self.driver.next_wait_ends_ms()).min();
        let due = due.map(|ms| at + Duration::from_millis(ms.saturating_sub(now.mono_ms)));
        let measure_memory =
            (!self.is_memory_measured).then(|| self.memory_measured + MEASURE_MEMORY_EVERY);
        let measure_link =
            service.links_to_measure().next().map(|_| self.links_measured + MEASURE_LINKS_EVERY);
        [due, measure_memory, measure_link].into_iter().flatten().min()
    }

    fn tick(&mut self) {
        let at = Instant::now();
        let now = now();
        self.driver.end_overdue_waits(now);
        if self.driver.service().next_tick_ms(now).is_none_or(|due| due <= now.mono_ms) {
            self.driver.service_mut().handle_tick(now);
        }
        if !self.is_memory_measured && at >= self.memory_measured + MEASURE_MEMORY_EVERY {
            self.measure_memory();
            self.is_memory_measured = true;
            self.memory_measured = at;
        }
        if at >= self.links_measured + MEASURE_LINKS_EVERY {
            let peers: Vec<NodeId> = self.driver.service().links_to_measure().collect();
            peers.into_iter().for_each(|peer| self.measure_link(peer));
            self.links_measured = at;
        }
    }

    /// Gives the service the quality of the link to a peer.
    fn measure_link(&mut self, peer: NodeId) {
        if let Some(quality) = self.spec.links.quality(peer) {
            let quality = LinkQuality {
                rtt_ms: quality.rtt.as_millis() as u64,
                sent: quality.sent,
                lost: quality.lost,
                window_bytes: quality.window_bytes as usize,
            };
            self.driver.service_mut().handle_link_quality(peer, quality, now());
        }
    }

    /// Charges the shadows' memory to the budget. When memory is short, shadows leave it first.
    fn measure_memory(&mut self) {
        if self.spec.handle.is_memory_short() {
            self.driver.service_mut().evict_idle();
        }
        self.spec.handle.set_bytes(self.driver.service().stats().bytes);
    }

    fn command(&mut self, command: ShadowCommand) {
        let now = now();
        self.driver.set_stalled(self.spec.store.is_stalled());
        let service = self.driver.service_mut();
        let is_leaf = matches!(command, ShadowCommand::LeafUp(..));
        match command {
            ShadowCommand::Request(Request { topic, payload, client, request_id }) => {
                self.driver.request(&topic, &payload, &client, request_id, now);
                if let Some((key, kind)) = outpost_shadow::parse_topic(&topic) {
                    self.note_report(&key, kind, &payload, now.mono_ms);
                }
            }
            ShadowCommand::HttpRequest { key, kind, payload, reply } => {
                self.note_report(&key, kind, &payload, now.mono_ms);
                let id = self.driver.http_request(key, kind, &payload, now);
                self.replies.insert(id, reply);
            }
            ShadowCommand::Document(key, reply) => {
                let known = (!service.is_unknown(&key)).then(|| service.document(&key, now));
                let _ = reply.send(known.ok_or(NotKnownYet));
            }
            ShadowCommand::IsAwaited(key, reply) => _ = reply.send(service.awaits_shadows_of(&key)),
            ShadowCommand::Update { client, key, payload, reply } => {
                let id = self.driver.request_as(&client, key, RequestKind::Update, &payload, now);
                self.replies.insert(id, reply);
            }
            ShadowCommand::List { prefix, after, limit, reply } => {
                let version =
                    |key: &ShadowKey| service.version_and_home(key).map_or(0, |known| known.0);
                let keys = service.list(&prefix, after.as_ref(), limit);
                let list = keys.into_iter().map(|key| (key.clone(), version(&key))).collect();
                let _ = reply.send(list);
            }
            ShadowCommand::ClearThings { things, only_own } => {
                things.iter().for_each(|thing| service.clear_thing(thing, only_own, now));
            }
            ShadowCommand::Look(look, reply) => _ = reply.send(look.take(service)),
            ShadowCommand::Read(reader) => reader.0(service),
            ShadowCommand::History { key, limit, reply } => {
                let _ = reply.send(service.history(&key, limit));
            }
            ShadowCommand::Why { key, path, limit, reply } => {
                let _ = reply.send(service.why(&key, &path, limit));
            }
            ShadowCommand::Move { key, gone, reply } => {
                if gone {
                    service.take_over(&key, PreviousHome::IsGone, now);
                } else {
                    service.set_home(key.clone(), self.spec.config.node, now);
                }
                let _ = reply.send(service.home(&key));
            }
            ShadowCommand::EndlessExchanges(reply) => {
                let _ = reply.send(service.endless_exchanges(now));
            }
            ShadowCommand::Stats(reply) => {
                let _ = reply.send(service.stats());
            }
            ShadowCommand::Time(reply) => drop(reply.send(service.time_ms(now))),
            ShadowCommand::Quarantined(reply) => {
                let quarantined = |(peer, quarantine): (NodeId, &Quarantine)| QuarantinedPeer {
                    peer,
                    reason: quarantine.reason.clone(),
                    left_s: quarantine.until_ms.saturating_sub(now.mono_ms).div_ceil(1_000),
                };
                let _ = reply.send(service.quarantined(now).map(quarantined).collect());
            }
            ShadowCommand::PeerUp(peer, link) | ShadowCommand::LeafUp(peer, link) => {
                self.spec.links.attach(peer, link.number);
                service.set_store_id(self.spec.handle.store_id(), now);
                if is_leaf {
                    service.leaf_reached(peer, now);
                } else {
                    service.peer_reached(peer, link.relayed, now);
                }
                self.driver.await_clock(peer, now);
                self.measure_link(peer);
            }
            ShadowCommand::PeerClock(peer, ms) => self.driver.peer_clock(peer, ms, now),
            ShadowCommand::Reconfigure(config, done) => {
                self.spec.config = *config;
                self.reconfigure();
                let _ = done.send(());
            }
            ShadowCommand::ClockSet => service.handle_clock_set(now),
            ShadowCommand::PeerDown(peer) => self.driver.peer_down(peer, now),
            ShadowCommand::ForgetPeer(peer) => service.forget_peer(peer, now),
            ShadowCommand::Leave(to, reply) => _ = reply.send(service.leave(to, now)),
            ShadowCommand::PeerFrame(peer, frame) => self.driver.peer_frame(peer, &frame, now),
            ShadowCommand::StoreFailed(cause) => self.driver.fail(&cause),
            ShadowCommand::Synced | ShadowCommand::SitesChanged | ShadowCommand::Stop(_) => {}
        }
    }

    /// The node that takes a request notes the report, even if the home of the shadow is another node.
    fn note_report(&self, key: &ShadowKey, kind: RequestKind, payload: &[u8], now_ms: u64) {
        if kind == RequestKind::Update && key.is_valid() && mentions_reported(payload) {
            self.spec.handle.changes().add(key.clone(), Some(now_ms));
        }
    }

    /// Writes the service's rows and carries out its actions. May wait for the disk; no connection is served on this thread.
    fn write(&mut self) {
        // Before the write, because its sync may come at once.
        self.spec.handle.set_awaits_sync(true);
        while self.driver.write(&*self.spec.store) == Written::Busy {
            if let Err(error) = self.spec.store.sync_all() {
                self.driver.fail(&error.to_string());
            }
        }
        self.driver.release(self.spec.store.synced());
        self.spec.handle.set_awaits_sync(self.driver.awaits_sync());
        while let Some(action) = self.driver.poll_action() {
            self.carry_out(action);
        }
        self.hand_over();
    }

    fn hand(&mut self, command: Command, bytes: usize) {
        self.handed.0.push(command);
        self.handed.1 += size_of::<Command>() + bytes;
        if self.handed.1 >= HANDED_BYTES {
            self.hand_over();
        }
    }

    fn hand_over(&mut self) {
        let (commands, _) = std::mem::take(&mut self.handed);
        if !commands.is_empty()
            && self.spec.data_thread.send_blocking(Command::Several(commands)).is_err()
            && self.limit_notices.admit("the data thread", now().mono_ms)
        {
            warn!(
                "shadows publish and acknowledge nothing while the data thread stops or restarts"
            );
        }
    }

    fn carry_out(&mut self, action: Action) {
        let is_gathered = matches!(
            action,
            Action::Publish(_)
                | Action::AckRequest { .. }
                | Action::Event(Event::Written { .. } | Event::Merged { .. })
        );
        if !is_gathered {
            self.hand_over();
        }
        match action {
            Action::Publish(publish) => {
                let bytes = publish.payload.len();
                self.hand(Command::Publish(publish, None), bytes);
            }
            Action::AckRequest { request_id, reason } => {
                self.hand(Command::AckRequest(request_id, reason), 0);
            }
            Action::HttpResponse { id, status, body } => {
                if let Some(reply) = self.replies.remove(&id) {
                    // The HTTP client may have disconnected.
                    let _ = reply.send((status, body));
                }
            }
            Action::ToPeer(peer, frame) => {
                // A link without room for the frame is closed.
                self.spec.links.send(peer, PeerFrame::Shadow(frame.into()));
            }
            Action::Refused(peer, error) => self.spec.links.close(peer, &error.to_string()),
            Action::Event(event) => self.event(&event),
        }
    }

    fn event(&mut self, event: &Event) {
        match event {
            Event::QuarantineOver { peer } => {
                let name = self.spec.links.name(*peer);
                info!("accepting shadow frames from peer {name} again; its link starts anew");
                self.spec.links.close(*peer, "the quarantine is over");
            }
            Event::SetBack { by_ms, shadows } => {
                let ahead_s = by_ms / 1_000;
                warn!(
                    "the clock was {ahead_s} s ahead and is right now; corrected the times of {shadows} shadows"
                );
                self.spec.links.close_all("this node's clock was set right");
            }
            Event::SetForward { by_ms, shadows } => {
                let behind_s = by_ms / 1_000;
                info!(
                    "the clock was up to {behind_s} s behind while this node had no link; corrected the times of {shadows} shadows"
                );
            }
            Event::Quarantined { peer, reason, ms } => {
                let name = self.spec.links.name(*peer);
                let reason = reason.replace(&peer.to_string(), &name);
                warn!("ignoring shadow frames from peer {name} for {} s: {reason}", ms / 1_000);
            }
            Event::InvalidJson { key, detail } => {
                info!(thing = ?key.thing, "rejected a shadow request with invalid JSON: {detail}");
            }
            Event::LimitReached { key, limit } => {
                if self.limit_notices.admit(limit, now().mono_ms) {
                    warn!("{limit} is reached by thing {:?}: its request is rejected", key.thing);
                }
            }
            Event::Full { key } => {
                if self.limit_notices.admit("limits.shadows_max of peers", now().mono_ms) {
                    warn!(
                        "limits.shadows_max is nearly reached, and the rest is reserved for this node's own clients: \
                         shadows of other nodes are not stored, such as that of thing {:?}",
                        key.thing
                    );
                }
            }
            Event::ForeignDropped { key } => {
                if self.limit_notices.admit("FOREIGN_BYTES_MAX", now().mono_ms) {
                    warn!(
                        "FOREIGN_BYTES_MAX is reached: devices such as {:?} get only delta and documents for the changes of other \
                         nodes, until the shadows are merged",
                        key.thing
                    );
                }
            }
            Event::ClearedForgotten { key } => {
                if self.limit_notices.admit("CLEARED_MAX", now().mono_ms) {
                    info!(
                        thing = key.thing,
                        "CLEARED_MAX or CLEARED_BYTES_MAX is reached: a shadow forgets the oldest desired values that were cleared"
                    );
                }
            }
            Event::DeletedForgotten => {
                if self.limit_notices.admit("limits.shadows_max of deleted", now().mono_ms) {
                    warn!(
                        "limits.shadows_max is reached by deleted shadows: the oldest ones are forgotten early, and a new shadow of \
                         such a name starts at version 1"
                    );
                }
            }
            &Event::CaughtUp { peer, number } => {
                // The shard asks again if its queue has no room.
                let _ = self
                    .spec
                    .data_thread
                    .try_with(move |shard, now| shard.shadows_caught_up(peer, number, now));
            }
            Event::OutsideShare { leaf, what } => self.spec.handle.note_outside(*leaf, what),
            Event::LeafFull { leaf, key } => {
                if self.limit_notices.admit("limits.leaf_shadows_max", now().mono_ms) {
                    let name = self.spec.links.name(*leaf);
                    warn!(
                        "limits.leaf_shadows_max is reached by leaf {name}: its new shadows stay at the leaf, such as that of \
                         thing {:?}",
                        key.thing
                    );
                }
            }
            Event::LeftShare { dropped, kept } => info!(
                "dropped {dropped} shadows outside the share of this leaf; kept {kept} that have writes of this site"
            ),
            Event::Written { key, .. } | Event::Merged { key, .. } | Event::Dropped { key } => {
                debug!("shadow: {event:?}");
                self.spec.handle.changes().add(key.clone(), None);
            }
            Event::TakenOver { key, version, .. } => info!(
                "the shadow of thing {:?} has its home here now, at version {version}, as its old home does not answer",
                key.thing
            ),
            // A device that moves asks again with each write.
            Event::HomeNotMoved { .. } => debug!("shadow: {event:?}"),
            event => info!("shadow: {event:?}"),
        }
    }
}

fn shares(leaves: Vec<&Arc<Leaf>>) -> Vec<LeafShare> {
    let share = |leaf: &Arc<Leaf>| LeafShare {
        leaf: leaf.id(),
        hub: leaf.hub_id(),
        share: leaf.share.clone(),
    };
    leaves.into_iter().map(share).collect()
}
