//! The state of the data thread: the shard, and the turn that carries out its events.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::BTreeMap;
use std::io;
use std::ops::DerefMut;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hashbrown::HashMap;
use outpost_actors::ledger::DropReason;
use outpost_actors::out_buffer::OutBuffer;
use outpost_actors::ports::{Gate, Origin};
use outpost_actors::shard::{ConnId, Event, Incident, LogLevel, Received, Service, Shard};
use outpost_flow::{AdmissionLimits, Coalescer, Pressure};
use outpost_model::Now;
use outpost_mqtt::packet::ReasonCode;
use outpost_store::Lsn;
use tokio::sync::{Notify, Semaphore, oneshot};
use tracing::{info, warn};

use super::credential_checks::LONG_CREDENTIALS_BYTES_MAX;
use super::handle::{Command, DataThreadHandle, DataThreadPorts, Request};
use super::local_subscriptions::LocalSubscriptions;
use crate::mqtt::io_threads::IoThreads;
use crate::mqtt::io_worker::{IoWorker, Output, ShardPort};
use crate::mqtt::listen::Listening;
use crate::mqtt::listen::handshake::Accepted;
use crate::system::clock::{now, now_and_us, now_us};

/// Passwords checked at once. Lower: a fleet that reconnects waits longer for its CONNACKs; higher: more memory and
/// CPU, which each check uses by design and any client can ask for.
pub(super) const PASSWORD_CHECKS_MAX: usize = 4;

/// Interval at which the shard reads the memory use of other parts. Shorter: more contention for the store's locks;
/// longer: a backlog is noticed late.
const CHARGE_EVERY_MS: u64 = 50;

/// Interval of the shard's tick when nothing is due. Shorter: needless wake-ups; longer: memory is checked late.
const TICK_EVERY_MS: u64 = 60_000;

/// Lost connections after which memory goes back to the system. Lower: work with little gain; higher: the memory of
/// disconnected clients stays with the process.
const RELEASE_FROM: usize = 256;

/// Delay before the memory is returned, as the clients may reconnect at once.
const RELEASE_PAUSE: Duration = Duration::from_secs(2);

/// New connections after which outgrown tables are returned to the system. The allocator would keep them until it needs
/// more memory. Lower: work with little gain; higher: a fleet that has connected takes a quarter more memory than it
/// needs.
const GROWN_FROM: usize = 1_024;

/// Delay before these tables are returned, as more clients may be connecting.
const GROWN_PAUSE: Duration = Duration::from_secs(1);

/// Longest time that freed memory stays with the process. Shorter: an idle node wakes more often.
const RELEASE_EVERY: Duration = Duration::from_mins(5);

/// The data thread's state. Only this thread uses it, and no borrow is held across an await.
pub struct DataThread {
    pub(super) shard: RefCell<Shard>,
    /// `None`: this thread serves all sockets.
    pub(super) io_threads: Option<RefCell<IoThreads>>,
    /// Connections lost since memory was last returned.
    lost: Cell<usize>,
    /// Connections accepted since memory was last returned.
    accepted: Cell<usize>,
    release_due: Notify,
    turn_due: Cell<bool>,
    /// Time of the first read in this turn.
    pub(super) began_us: Cell<u64>,
    /// Time of the last read in this turn. `None` when the turn has another cause.
    read_at: Cell<Option<Now>>,
    /// Chunks of bytes that the shard has received in this turn.
    pub(super) reads: Cell<usize>,
    gather: RefCell<Coalescer>,
    ticked_ms: Cell<u64>,
    /// The end of a turn is in progress. It carries out its own consequences.
    in_turn: Cell<bool>,
    pub(super) checks: Arc<Semaphore>,
    pub(super) long_credentials: Arc<Semaphore>,
    /// Time when the shard last read the memory use of other parts.
    charged_ms: Cell<u64>,
    synced: Cell<Lsn>,
    stall_changes: Cell<u64>,
    /// Frames for peers wait for the end of this turn.
    has_frames: Cell<bool>,
    jobs: RefCell<HashMap<u64, oneshot::Sender<ReasonCode>>>,
    next_job: Cell<u64>,
    /// The shard's ids of requests at services, by the number that the service uses. The shard limits them.
    requests: RefCell<BTreeMap<u64, (Service, u64)>>,
    local: RefCell<LocalSubscriptions>,
    pub(super) handle: DataThreadHandle,
    ports: Arc<dyn DataThreadPorts>,
    pub(super) gate: Arc<dyn Gate>,
    /// Runtime for slow checks.
    pub(super) control: tokio::runtime::Handle,
}

impl DataThread {
    /// `gather` pauses between turns. Slow checks run on the calling runtime.
    pub fn new(
        mut shard: Shard,
        io_threads: Option<IoThreads>,
        gather: Coalescer,
        handle: DataThreadHandle,
        ports: Arc<dyn DataThreadPorts>,
        gate: Arc<dyn Gate>,
    ) -> Rc<Self> {
        handle.follow_feeds(&shard);
        handle.publish_time(&mut shard, now());
        Rc::new(Self {
            shard: RefCell::new(shard),
            io_threads: io_threads.map(RefCell::new),
            lost: Cell::new(0),
            accepted: Cell::new(0),
            release_due: Notify::new(),
            turn_due: Cell::new(false),
            began_us: Cell::new(0),
            read_at: Cell::new(None),
            reads: Cell::new(0),
            gather: RefCell::new(gather),
            ticked_ms: Cell::new(0),
            in_turn: Cell::new(false),
            checks: Arc::new(Semaphore::new(PASSWORD_CHECKS_MAX)),
            long_credentials: Arc::new(Semaphore::new(LONG_CREDENTIALS_BYTES_MAX)),
            charged_ms: Cell::new(0),
            synced: Cell::new(Lsn(0)),
            stall_changes: Cell::new(0),
            has_frames: Cell::new(false),
            jobs: RefCell::default(),
            next_job: Cell::new(1),
            requests: RefCell::default(),
            local: RefCell::default(),
            handle,
            ports,
            gate,
            control: tokio::runtime::Handle::current(),
        })
    }

    /// The shard, for a gateway. A turn follows.
    pub(crate) fn shard(&self) -> RefMut<'_, Shard> {
        self.schedule_turn();
        self.shard.borrow_mut()
    }

    /// Moves a connection's out buffer to a gateway.
    pub(crate) fn take_output(&self, id: ConnId, into: &mut Vec<u8>) {
        let mut shard = self.shard();
        let Some(out) = shard.out_buffer(id) else { return };
        match out.as_one() {
            Some(bytes) => {
                into.extend_from_slice(bytes);
                out.advance(bytes.len());
            }
            None => into.append(&mut out.take()),
        }
        shard.written(id);
    }

    /// Requests the end of the turn, after all connections that are ready now.
    pub(super) fn schedule_turn(&self) {
        self.read_at.set(None);
        self.turn_due.set(true);
    }

    pub(super) fn is_turn_due(&self) -> bool {
        self.turn_due.get()
    }

    /// Ends the turn after all ready connections were read from. Returns the time after the turn, or `None` when there
    /// was nothing to do.
    pub(super) fn end_round(&self, worker: &IoWorker<Self>) -> Option<u64> {
        if !self.is_turn_due() && !worker.has_waiting() {
            return None;
        }
        worker.serve_waiting();
        self.end_turn(worker);
        Some(self.pause(worker.has_waiting() || self.has_queued_input()))
    }

    /// Pauses to gather more packets when that pays. Returns the time after the pause, milliseconds.
    fn pause(&self, has_waiting: bool) -> u64 {
        let now_us = now_us();
        let reads = self.reads.take();
        let mut length_us = 0;
        if reads > 0 {
            length_us = now_us.saturating_sub(self.began_us.get());
            self.handle.turns().count(length_us);
        }
        self.shard.borrow_mut().turn_took(length_us);
        let pause_us = self.gather.borrow_mut().handle_turn(now_us / 1_000, reads);
        let pause_us = if has_waiting { 0 } else { pause_us };
        if pause_us > 0 {
            // The pause is far shorter than a wait for sockets, and nothing else runs on this thread.
            #[allow(
                clippy::disallowed_methods,
                reason = "at most 1 ms, and shorter than any timer there is"
            )]
            std::thread::sleep(Duration::from_micros(pause_us));
        }
        (now_us + pause_us) / 1_000
    }

    pub(super) fn end_turn(&self, worker: &IoWorker<Self>) {
        self.turn_due.set(false);
        worker.reset_shares();
        self.in_turn.set(true);
        let now = self.read_at.take().unwrap_or_else(now);
        let synced = self.handle.synced();
        {
            let mut shard = self.shard.borrow_mut();
            if now.mono_ms >= self.charged_ms.get() + CHARGE_EVERY_MS {
                self.charged_ms.set(now.mono_ms);
                self.handle.publish_time(&mut shard, now);
                for (class, bytes) in self.ports.charges() {
                    shard.charge_outside(class, bytes);
                }
                self.ports.memory_is_short(shard.pressure() >= Pressure::Refuse);
            }
            if let Some((changes, stall)) = self.handle.stall_since(self.stall_changes.get()) {
                self.stall_changes.set(changes);
                match stall {
                    Some(cause) => shard.store_stalled(&cause, now),
                    None => shard.store_resumed(now),
                }
            }
            if synced > self.synced.replace(synced) {
                shard.synced(synced, now);
            }
            shard.end_turn(now);
        }
        if let Some(threads) = &self.io_threads {
            self.carry_out_queued(threads, worker, now);
        } else {
            loop {
                worker.flush_all();
                let event = self.shard.borrow_mut().poll_event();
                let Some(event) = event else { break };
                self.carry_out(event, worker);
            }
        }
        self.in_turn.set(false);
        if self.has_frames.take() {
            self.ports.flush_peers();
        }
    }

    /// Runs the shard's tick when it is due. Returns the time of the next one.
    pub(super) fn run_timers(&self, now_ms: u64) -> u64 {
        let due_ms = self.shard.borrow().next_tick_ms().unwrap_or(u64::MAX);
        let due_ms = due_ms.min(self.ticked_ms.get() + TICK_EVERY_MS);
        // At most one tick each millisecond.
        if due_ms <= now_ms && self.ticked_ms.replace(now_ms) != now_ms {
            self.tick();
            self.schedule_turn();
        }
        let held_ms = self.io_threads.as_ref().and_then(|all| all.borrow().end.poll_timeout());
        held_ms.map_or(due_ms, |held_ms| held_ms.min(due_ms)).max(now_ms + 1)
    }

    fn tick(&self) {
        let now = now();
        let mut shard = self.shard.borrow_mut();
        if shard.wants_memory(now.mono_ms)
            && let Some(memory) = crate::system::memory::resident()
        {
            shard.set_memory(memory.bytes, memory.peak_bytes);
        }
        shard.tick(now);
    }

    /// Returns memory to the system after many clients have disconnected or connected, and from time to time.
    pub(super) async fn release_memory(self: Rc<Self>) {
        loop {
            while tokio::time::timeout(RELEASE_EVERY, self.release_due.notified()).await.is_err() {
                crate::system::allocator::give_back();
            }
            let have_left = || self.lost.get() >= RELEASE_FROM;
            tokio::time::sleep(if have_left() { RELEASE_PAUSE } else { GROWN_PAUSE }).await;
            if have_left() {
                self.lost.set(0);
                self.shard.borrow_mut().shrink();
            }
            self.accepted.set(0);
            if let Some(threads) = &self.io_threads {
                threads.borrow_mut().release_memory();
            }
            crate::system::allocator::give_back();
        }
    }

    /// Counts connections that have begun and ended, for [`Self::release_memory`].
    pub(super) fn count_connections(&self, accepted: usize, lost: usize) {
        let passes = |count: &Cell<usize>, more: usize, mark: usize| {
            count.replace(count.get() + more) < mark && count.get() >= mark
        };
        if passes(&self.accepted, accepted, GROWN_FROM) | passes(&self.lost, lost, RELEASE_FROM) {
            self.release_due.notify_one();
        }
    }

    #[inline]
    pub(super) fn carry_out(&self, event: Event, worker: &IoWorker<Self>) {
        match event {
            Event::Flush(id) => worker.flush(id),
            Event::Close(id) => worker.close(id),
            Event::Resume(id) => worker.resume(id),
            Event::Authenticate { conn, origin, client_id, credentials } => {
                self.authenticate(conn, origin, client_id, credentials);
            }
            Event::Step { conn, method, data } => self.step(conn, method, data),
            Event::AskLogin(conn, question) => self.ask_login(conn, *question),
            Event::AskAccess(conn, question) => self.ask_access(conn, *question),
            Event::Peer(peer, frame) => {
                self.has_frames.set(true);
                if !self.ports.peer(peer, frame) {
                    self.shard.borrow_mut().not_taken(DropReason::SlowPeer);
                }
            }
            Event::Renewed(store_id) => self.ports.renewed(store_id),
            Event::Request { service, topic, payload, client, request_id } => {
                self.request(service, Request { topic, payload, client, request_id });
            }
            Event::Control(request, ticket) => self.administer(&*self.ports, *request, ticket),
            Event::Published(job, reason) => {
                if let Some(waiting) = self.jobs.borrow_mut().remove(&job) {
                    let _ = waiting.send(reason);
                }
            }
            Event::Local(number, message) => {
                if !self.local.borrow_mut().deliver(number, message, &mut self.shard.borrow_mut()) {
                    self.handle.drops().local.fetch_add(1, Ordering::Relaxed);
                    self.shard.borrow_mut().not_taken(DropReason::SlowDevice);
                }
            }
            Event::Feed(name) => self.handle.signal_feed(&name),
            Event::Traced(trace, record) => self.ports.traced(trace, Some(&record)),
            Event::TraceEnded(trace) => self.ports.traced(trace, None),
            Event::Audit(incident) => self.ports.audit(&incident),
            Event::PeerFailed(peer, why) => self.ports.peer_failed(peer, &why),
            Event::ClockCorrected => self.ports.clock_corrected(),
            Event::Forgotten(node) => self.ports.forgotten(node),
            Event::DrainChanged => self.ports.drain_changed(),
            Event::Log(LogLevel::Info, text) => info!("{text}"),
            Event::Log(LogLevel::Warn, text) => warn!("{text}"),
            Event::Protocol(line) => crate::telemetry::protocol::log(&line),
        }
    }

    fn request(&self, service: Service, mut request: Request) {
        let request_id = request.request_id;
        let number = if request_id == 0 { 0 } else { self.handle.new_request_id() };
        request.request_id = number;
        if !self.ports.request(service, request) {
            let lost = u64::from(!self.shard.borrow_mut().refuse_request(request_id, now()));
            self.handle.drops().requests[service.index()].fetch_add(lost, Ordering::Relaxed);
            self.schedule_turn();
        } else if request_id != 0 {
            self.requests.borrow_mut().insert(number, (service, request_id));
        }
    }

    /// A restarted service does not answer earlier requests. Clients get an error and ask again.
    fn service_started(&self, service: Service) {
        self.requests.borrow_mut().retain(|_, (whose, request_id)| {
            if *whose == service {
                self.shard.borrow_mut().ack_request(
                    *request_id,
                    ReasonCode::UnspecifiedError,
                    now(),
                );
            }
            *whose != service
        });
    }

    pub(super) fn command(&self, command: Command) {
        let now = now();
        match command {
            Command::Synced | Command::Stop(_) | Command::Attach(..) | Command::Listen(_) => {}
            Command::Several(all) => all.into_iter().for_each(|one| self.command(one)),
            Command::StoreFailed(cause) => {
                self.shard.borrow_mut().store_failed(cause, now);
                // Pending work will not become durable. Dropping the senders reports that.
                self.jobs.borrow_mut().clear();
            }
            Command::Publish(publish, waiting) => {
                let job = waiting.map_or(0, |waiting| self.new_job(waiting));
                self.shard.borrow_mut().publish(publish, job, now);
            }
            Command::Admitted(conn, admission) => {
                self.shard.borrow_mut().admitted(conn, admission, now)
            }
            Command::Stepped(conn, method, step) => {
                self.shard.borrow_mut().stepped(conn, method, step, now)
            }
            Command::AckRequest(number, reason) => {
                if let Some((_, request_id)) = self.requests.borrow_mut().remove(&number) {
                    self.shard.borrow_mut().ack_request(request_id, reason, now);
                }
            }
            Command::ServiceStarted(service, done) => {
                self.service_started(service);
                let _ = done.send(());
            }
            Command::PeerUp(peer, link) => {
                self.ports.peer_up(peer, link.number);
                self.shard.borrow_mut().peer_reached(peer, link.relayed, now);
            }
            Command::LeafLinkUp(peer, number) => {
                self.ports.peer_up(peer, number);
                if !self.shard.borrow_mut().leaf_link_up(peer, now) {
                    self.ports.peer_failed(peer, "it is neither a leaf nor the hub of this node");
                }
            }
            Command::PeerDown(peer) => self.shard.borrow_mut().peer_down(peer, now),
            Command::PeerFrames(peer, frames, _room) => {
                for frame in frames {
                    let result = self.shard.borrow_mut().peer_frame(peer, frame, now);
                    if let Err(why) = result {
                        self.ports.peer_failed(peer, &why);
                    }
                }
            }
            Command::Subscribe(filter, channel, reply) => {
                let shard = &mut self.shard.borrow_mut();
                _ = reply.send(self.local.borrow_mut().add(filter, channel, shard));
            }
            Command::Tail(tail) => {
                self.local.borrow_mut().add_tail(tail, &mut self.shard.borrow_mut())
            }
            Command::Actors(limit, reply) => {
                let _ = reply.send(self.shard.borrow().actors("shard-0", limit));
            }
            Command::With(work, waiting) => {
                let job = waiting.map_or(0, |waiting| self.new_job(waiting));
                (work.0)(&mut self.shard.borrow_mut(), now, job);
                self.handle.follow_feeds(&self.shard.borrow());
            }
            Command::BridgeState(name, is_up) => {
                self.shard.borrow_mut().set_bridge_state(&name, is_up, now)
            }
            Command::Sessions(prefix, reply) => {
                let _ = reply.send(self.shard.borrow().sessions(&prefix));
            }
            Command::Stats(reply) => {
                let _ = reply.send(self.shard.borrow().stats());
            }
        }
        self.schedule_turn();
    }

    fn new_job(&self, waiting: oneshot::Sender<ReasonCode>) -> u64 {
        let job = self.next_job.get();
        self.next_job.set(job + 1);
        self.jobs.borrow_mut().insert(job, waiting);
        job
    }
}

impl ShardPort for DataThread {
    fn admission(&self) -> AdmissionLimits {
        self.shard.borrow().admission()
    }

    fn assign(&self, accepted: Accepted, listening: &Arc<Listening>) -> Option<Accepted> {
        let Some(threads) = &self.io_threads else { return Some(accepted) };
        threads.borrow_mut().assign(accepted, listening);
        None
    }

    fn accept(&self, origin: Origin, arrived_ms: u64) -> Option<ConnId> {
        let id = self.shard.borrow_mut().accept_since(origin, arrived_ms, now())?;
        self.count_connections(1, 0);
        Some(id)
    }

    fn receive(&self, id: ConnId, bytes: &[u8], packets_max: usize) -> Received {
        let (now, us) = now_and_us();
        if !self.turn_due.get() {
            self.began_us.set(us);
        }
        let received = self.shard.borrow_mut().receive_some(id, bytes, packets_max, now);
        self.reads.set(self.reads.get() + 1);
        self.schedule_turn();
        self.read_at.set(Some(now));
        received
    }

    fn connection_lost(&self, id: ConnId) {
        self.count_connections(0, 1);
        self.shard.borrow_mut().connection_lost(id, now());
        self.schedule_turn();
    }

    fn will_resume(&self, id: ConnId) -> bool {
        self.shard.borrow().will_resume(id)
    }

    fn refused(&self, incident: Incident) {
        self.shard.borrow_mut().listener_refused(incident, now());
        self.schedule_turn();
    }

    fn input_too_large(&self, id: ConnId) {
        self.shard.borrow_mut().input_too_large(id, now());
    }

    fn connect_is_old(&self, id: ConnId, age_ms: u32) {
        self.shard.borrow_mut().connect_is_old(id, age_ms, now());
    }

    fn connect_given_up(&self, id: ConnId) {
        self.shard.borrow_mut().connect_given_up(id);
    }

    fn reads_before_login(&self, id: ConnId) -> bool {
        self.shard.borrow().reads_before_login(id)
    }

    fn with_out_buffer(
        &self,
        id: ConnId,
        write: impl FnOnce(&mut OutBuffer) -> io::Result<bool>,
    ) -> io::Result<bool> {
        let mut shard = self.shard.borrow_mut();
        let Some(out) = shard.out_buffer(id) else { return Ok(true) };
        let before = out.len();
        let written = write(out)?;
        let has_room = out.len() < before;
        shard.written(id);
        if has_room && !self.in_turn.get() {
            // A turn resumes reading and sends retained messages now that there is room.
            self.schedule_turn();
        }
        Ok(written)
    }

    fn output(&self) -> impl DerefMut<Target = impl Output> {
        self.shard.borrow_mut()
    }
}

impl Output for Shard {
    fn flushes_waiting(&self) -> usize {
        Shard::flushes_waiting(self)
    }

    fn poll_flush(&mut self) -> Option<ConnId> {
        Shard::poll_flush(self)
    }

    fn poll_flushes(&mut self, count_max: usize, into: &mut Vec<ConnId>) {
        Shard::poll_flushes(self, count_max, into);
    }

    fn unwritten(&self, id: ConnId) -> Option<&[u8]> {
        self.out_bytes(id)
    }

    #[inline]
    fn written(&mut self, id: ConnId, count: usize) -> bool {
        let Some(out) = self.out_buffer(id) else { return true };
        out.advance(count);
        let is_all = out.is_empty();
        Shard::written(self, id);
        is_all
    }
}
