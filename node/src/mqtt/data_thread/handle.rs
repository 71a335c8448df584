//! The data thread's connections to other threads: commands into it, ports out of it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use bytestring::ByteString;
use futures_util::future::BoxFuture;
pub use outpost_actors::broker::Unavailable;
use outpost_actors::ports::{Admission, Method, Origin, Step};
use outpost_actors::shard::{
    ActorInfo, ConnId, ControlRequest, Drained, Incident, LocalPublish, Service, SessionView,
    Shard, ShardStats, TraceRecord,
};
use outpost_flow::Class;
use outpost_membership::PeerFrame;
use outpost_model::{Message, Meter, NodeId, Now, Observe, TopicFilter};
use outpost_mqtt::packet::ReasonCode;
use outpost_store::{Lsn, StoreEvent};
use parking_lot::Mutex;
use tokio::io::DuplexStream;
use tokio::sync::{Notify, OwnedSemaphorePermit, mpsc, oneshot};

use crate::mqtt::io_threads::IoThreadList;
use crate::mqtt::io_worker::TurnStats;
use crate::mqtt::listen::Listening;
use crate::mqtt::listen::connection_limits::Permit;
use crate::system::clock::Clock;

/// Ends when the changes of a call are on disk.
pub type Durable = BoxFuture<'static, Result<(), Unavailable>>;

/// Time that a stop waits for clients and peers. Shorter: wills and messages stay on the disk until the next start;
/// longer: a backlog or a slow peer delays each stop as long.
const STOP_WAIT_MAX: Duration = Duration::from_secs(3);

const STOP_POLL: Duration = Duration::from_millis(5);

/// Commands that may wait for the data thread. When the queue is full, a sender waits or is refused. Lower: senders
/// wait more often; higher: more memory while the thread is busy.
pub const COMMANDS_MAX: usize = 1_024;

#[derive(Debug)]
pub enum Command {
    /// From the store: something changed. See [`DataThreadHandle::store_event`].
    Synced,
    /// From the store: it stopped, with this cause.
    StoreFailed(String),
    /// From the node itself: publish a message. The answer comes when the message is durable.
    Publish(LocalPublish, Option<oneshot::Sender<ReasonCode>>),
    /// From a check of credentials: its result.
    Admitted(ConnId, Admission),
    /// From an authentication method: the result of a step.
    Stepped(ConnId, Box<dyn Method>, Step),
    /// From a service: acknowledge the request with this number.
    AckRequest(u64, ReasonCode),
    /// From a service: publishes and acknowledgements that share one wake-up.
    Several(Vec<Command>),
    /// From a service: it has started anew. Earlier requests stay unanswered.
    ServiceStarted(Service, oneshot::Sender<()>),
    /// From a link: it is up. The number names the link.
    PeerUp(NodeId, NewLink),
    /// From the link to a leaf of this node, or to this node's hub: it is up. The number names the link.
    LeafLinkUp(NodeId, u64),
    /// From a link: it is down.
    PeerDown(NodeId),
    /// From a link: frames arrived. The permit is their place in this queue.
    PeerFrames(NodeId, Vec<PeerFrame>, OwnedSemaphorePermit),
    /// From the node itself: deliver matching messages to this channel. The answer is `false` at the limit of such subscriptions.
    Subscribe(TopicFilter, mpsc::Sender<Arc<Message>>, oneshot::Sender<bool>),
    /// From the HTTP API: copy matching messages while the tail exists.
    Tail(Weak<super::tail::Tail>),
    /// From the node itself: a listener opened after the start.
    Listen(Arc<Listening>),
    /// From a client in this process: accept it, through memory.
    Attach(Origin, DuplexStream, Permit),
    /// From a bridge: its link is up or down.
    BridgeState(String, bool),
    /// From a bridge: list the sessions whose client ids have this prefix.
    Sessions(String, oneshot::Sender<Vec<SessionView>>),
    /// From HTTP: list actors, at most so many cells.
    Actors(usize, oneshot::Sender<Vec<ActorInfo>>),
    /// From HTTP: the figures of the shard.
    Stats(oneshot::Sender<ShardStats>),
    /// From HTTP: run this on the shard. The answer comes when the change is durable.
    With(ShardWork, Option<oneshot::Sender<ReasonCode>>),
    /// From the supervisor: write the rest, close every connection, end the thread.
    Stop(oneshot::Sender<()>),
}

/// Work for the shard. Its last argument is the number of the job, 0 when no answer waits for the disk.
#[allow(clippy::type_complexity, reason = "it is the one thing here")]
pub struct ShardWork(pub(super) Box<dyn FnOnce(&mut Shard, Now, u64) + Send>);

impl std::fmt::Debug for ShardWork {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ShardWork")
    }
}

#[derive(Debug, Clone)]
pub struct Request {
    pub topic: ByteString,
    pub payload: Bytes,
    /// The client's id. Empty: the node itself.
    pub client: ByteString,
    /// Answer with [`Command::AckRequest`] and this number. 0: no acknowledgement is expected.
    pub request_id: u64,
}

/// A link or circuit that has come up.
#[derive(Debug, Clone, Copy)]
pub struct NewLink {
    /// Names the link when its user starts to send on it.
    pub number: u64,
    pub relayed: bool,
}

/// The answer to a request on a control topic.
pub struct ControlAnswer {
    pub reason: ReasonCode,
    pub response: Bytes,
    /// The next request runs when this is dropped, so that answers keep their order.
    pub turn: oneshot::Sender<()>,
}

/// Calls of the data thread to the rest of the node. They must not wait.
pub trait DataThreadPorts: Send + Sync + 'static {
    /// Queues a frame for a peer. `false`: it was a QoS 0 event and no link took it.
    fn peer(&self, peer: NodeId, frame: PeerFrame) -> bool;
    /// The turn has no further frames for peers.
    fn flush_peers(&self) {}
    /// The shard uses this link from now on for frames to the peer.
    fn peer_up(&self, peer: NodeId, link: u64);
    /// Passes on a client's request to a service. `false`: the service's queue is full.
    fn request(&self, service: Service, request: Request) -> bool;
    /// Queues a dynsec request. `None`: it stays unanswered.
    fn control(
        &self,
        _request: ControlRequest,
        _shard: DataThreadHandle,
    ) -> Option<BoxFuture<'static, ControlAnswer>> {
        None
    }
    /// Memory that other parts charge to the budget now.
    fn charges(&self) -> [(Class, u64); 2];
    fn memory_is_short(&self, is: bool);
    /// The data thread serves, after a start or a restart, with a store of this id.
    fn started(&self, store_id: u64);
    /// The store has a new id, so links have to start anew.
    fn renewed(&self, store_id: u64);
    /// Writes a record of a trace. `None`: the trace has ended.
    fn traced(&self, trace: u64, record: Option<&TraceRecord>) {
        let _ = (trace, record);
    }
    /// The clock was corrected, back or forward, so the links have to begin again.
    fn clock_corrected(&self) {}
    /// The shard has forgotten a node.
    fn forgotten(&self, _node: NodeId) {}
    /// The phase of the drain may have changed.
    fn drain_changed(&self) {}
    /// Records an incident in the audit log.
    fn audit(&self, _incident: &Incident) {}
    /// A peer broke the protocol, for the reason `why`.
    fn peer_failed(&self, peer: NodeId, why: &str);
}

/// Sends commands to the data thread. The handle survives restarts of the thread.
#[derive(Debug, Clone, Default)]
pub struct DataThreadHandle(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    sender: Mutex<Option<mpsc::Sender<Command>>>,
    /// The highest number the store has synced. Many sync events become one command.
    synced: AtomicU64,
    /// The cause of the store's stall, and the number of changes so far.
    stall: Mutex<Option<String>>,
    stall_changes: AtomicU64,
    /// Numbers of requests to services. A request left open by one data thread must not share its number with one of the
    /// next.
    last_request_id: AtomicU64,
    clock: Clock,
    /// See [`Shard::reads_polls`].
    reads_polls: AtomicBool,
    /// Counts the drains of queues, so that a client in this process knows when its unacknowledged messages may be gone.
    drains: AtomicU64,
    drops: Drops,
    turns: Arc<TurnStats>,
    io_threads: IoThreadList,
    feed_signals: Mutex<BTreeMap<String, Weak<Notify>>>,
}

/// Drops outside of the shard's ledger.
#[derive(Debug, Default)]
pub struct Drops {
    /// Messages for which the node's own subscriptions (hardware) were too slow.
    pub local: AtomicU64,
    /// QoS 0 requests that did not fit into a service's queue, by service. At QoS 1 and 2 the client gets a reason code.
    pub requests: [AtomicU64; Service::ALL.len()],
    /// Credentials that waited too long for their check.
    pub late_checks: AtomicU64,
}

impl Observe for DataThreadHandle {
    fn observe(&self, meter: &mut dyn Meter) {
        let drops = self.drops();
        let turns = self.turns();
        let load = |count: &AtomicU64| count.load(Ordering::Relaxed);
        meter.set("mqtt.checks_late_total", load(&drops.late_checks));
        meter.set("hardware.dropped_total", load(&drops.local));
        let shadow_requests = &drops.requests[Service::Shadows.index()];
        meter.set("shadows.requests_dropped_total", load(shadow_requests));
        meter.set_by("turns_total", "below_ms", turns.by_length());
        meter.set("turns_waited_total", turns.waited());
        meter.set("sends_together_total", turns.batched_sends());
        meter.set("turn_longest_seconds", turns.longest_us() as f64 / 1e6);
        self.io_threads().observe(meter);
    }
}

impl DataThreadHandle {
    /// Drops since the node started.
    pub fn drops(&self) -> &Drops {
        &self.0.drops
    }

    pub fn turns(&self) -> &Arc<TurnStats> {
        &self.0.turns
    }

    pub fn io_threads(&self) -> &IoThreadList {
        &self.0.io_threads
    }

    /// Wakes the one reader of a feed when there may be new entries. The reader keeps it from before its first read.
    ///
    /// A name that ends with its only slash, such as `rule/`, stands for all feeds with that prefix.
    pub fn feed_signal(&self, name: &str) -> Arc<Notify> {
        let mut signals = self.0.feed_signals.lock();
        signals.retain(|_, signal| signal.strong_count() > 0);
        let signal = signals.get(name).and_then(Weak::upgrade).unwrap_or_default();
        signals.insert(name.to_owned(), Arc::downgrade(&signal));
        signal
    }

    /// Whether a rule or a sink reads the polls of wired devices.
    pub fn reads_polls(&self) -> bool {
        self.0.reads_polls.load(Ordering::Relaxed)
    }

    /// The time of the node, which its shard decides.
    pub fn clock(&self) -> &Clock {
        &self.0.clock
    }

    pub(super) fn publish_time(&self, shard: &mut Shard, now: Now) {
        self.0.clock.publish(shard.time(now), shard.date_basis());
    }

    pub(super) fn follow_feeds(&self, shard: &Shard) {
        self.0.reads_polls.store(shard.reads_polls(), Ordering::Relaxed);
    }

    pub(super) fn signal_feed(&self, name: &str) {
        let signals = self.0.feed_signals.lock();
        let group = || signals.get(name.split_inclusive('/').next()?);
        if let Some(signal) = signals.get(name).or_else(group).and_then(Weak::upgrade) {
            signal.notify_one();
        }
    }

    pub(super) fn connect(&self, sender: mpsc::Sender<Command>) {
        *self.0.sender.lock() = Some(sender);
    }

    /// The queue of the data thread that runs now. It is closed before the next thread starts.
    pub(super) fn commands(&self) -> Option<mpsc::Sender<Command>> {
        self.0.sender.lock().clone()
    }

    pub(super) fn new_request_id(&self) -> u64 {
        self.0.last_request_id.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(super) fn synced(&self) -> Lsn {
        Lsn(self.0.synced.load(Ordering::Acquire))
    }

    /// Sends a command if the queue has room.
    ///
    /// # Errors
    /// [`Unavailable`]; the command was not sent.
    pub fn try_send(&self, command: Command) -> Result<(), Unavailable> {
        let sender = self.commands().ok_or(Unavailable)?;
        sender.try_send(command).map_err(|_| Unavailable)
    }

    /// Sends a command, and waits for room in the queue.
    ///
    /// # Errors
    /// [`Unavailable`] when the data thread is down.
    pub async fn send(&self, command: Command) -> Result<(), Unavailable> {
        let sender = self.commands().ok_or(Unavailable)?;
        sender.send(command).await.map_err(|_| Unavailable)
    }

    /// Sends a command from a thread that may block.
    ///
    /// # Errors
    /// [`Unavailable`] when the data thread is down.
    pub fn send_blocking(&self, command: Command) -> Result<(), Unavailable> {
        let sender = self.commands().ok_or(Unavailable)?;
        sender.blocking_send(command).map_err(|_| Unavailable)
    }

    /// Sends a question and waits for the answer.
    ///
    /// # Errors
    /// [`Unavailable`] when the data thread is down or ends before it answers.
    pub async fn ask<T>(
        &self,
        question: impl FnOnce(oneshot::Sender<T>) -> Command,
    ) -> Result<T, Unavailable> {
        let (sender, answer) = oneshot::channel();
        self.send(question(sender)).await?;
        answer.await.map_err(|_| Unavailable)
    }

    /// Runs a function on the shard and returns its result.
    ///
    /// # Errors
    /// [`Unavailable`] when the data thread is down or ends before it answers.
    pub async fn with<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Shard, Now) -> T + Send + 'static,
    ) -> Result<T, Unavailable> {
        let (sender, answer) = oneshot::channel();
        let work = ShardWork(Box::new(move |shard, now, _| drop(sender.send(work(shard, now)))));
        self.send(Command::With(work, None)).await?;
        answer.await.map_err(|_| Unavailable)
    }

    /// [`Shard::queue_drain`], which returns when the rows are off the disk.
    pub async fn drain_queue(&self, id: String, upto: u64) -> Result<Option<Drained>, Unavailable> {
        let handle = self.clone();
        self.with_durable(move |shard, now| {
            handle.0.drains.fetch_add(1, Ordering::SeqCst);
            shard.queue_drain(&id, upto, now)
        })
        .await
    }

    pub fn drains(&self) -> u64 {
        self.0.drains.load(Ordering::SeqCst)
    }

    /// Disconnects the clients for a stop, and waits until the linked peers have their sessions, last messages and wills.
    pub async fn disconnect_clients(&self) {
        let mut end = tokio::time::Instant::now() + STOP_WAIT_MAX;
        let step = |shard: &mut Shard, now| {
            shard.stop(now);
            (shard.has_stopped(), shard.hands_over(), shard.open_shadow_requests())
        };
        let mut fewest_open = usize::MAX;
        loop {
            match tokio::time::timeout_at(end, self.with(step)).await {
                Ok(Ok((true, ..)) | Err(Unavailable)) => return,
                // The handover has limits of its own, and the shadow requests get time while they become fewer.
                Ok(Ok((_, hands_over, open))) if hands_over || open < fewest_open => {
                    fewest_open = fewest_open.min(open);
                    end = tokio::time::Instant::now() + STOP_WAIT_MAX;
                }
                Ok(Ok(_)) if tokio::time::Instant::now() < end => {}
                _ => break,
            }
            tokio::time::sleep(STOP_POLL).await;
        }
        if (1..usize::MAX).contains(&fewest_open) {
            tracing::warn!(
                "the node stops with {fewest_open} unanswered shadow requests; none of them was acknowledged"
            );
        }
        tracing::info!("a peer has not stored everything yet; the rest follows at the next start");
    }

    /// Passes a function to the shard if the queue has room.
    ///
    /// # Errors
    /// [`Unavailable`]; the function does not run.
    pub fn try_with(
        &self,
        work: impl FnOnce(&mut Shard, Now) + Send + 'static,
    ) -> Result<(), Unavailable> {
        self.try_send(Command::With(ShardWork(Box::new(|shard, now, _| work(shard, now))), None))
    }

    /// Runs a function on the shard and waits until its changes are durable.
    ///
    /// # Errors
    /// [`Unavailable`] when the data thread is down or ends before it answers, or the store has stopped. The change may
    /// have been made.
    pub async fn with_durable<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Shard, Now) -> T + Send + 'static,
    ) -> Result<T, Unavailable> {
        let (answer, durable) = self.with_receipt(work).await?;
        durable.await.map(|()| answer)
    }

    /// Like [`Self::with_durable`], but it returns after `patience`, and at once in a stall. The wait for the disk then comes
    /// with the answer.
    pub async fn with_durable_within<T: Send + 'static>(
        &self,
        patience: Duration,
        work: impl FnOnce(&mut Shard, Now) -> T + Send + 'static,
    ) -> Result<(T, Option<Durable>), Unavailable> {
        let (answer, mut durable) = self.with_receipt(work).await?;
        let patience = if self.0.stall.lock().is_some() { Duration::ZERO } else { patience };
        match tokio::time::timeout(patience, &mut durable).await {
            Ok(outcome) => outcome.map(|()| (answer, None)),
            Err(_) => Ok((answer, Some(durable))),
        }
    }

    async fn with_receipt<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut Shard, Now) -> T + Send + 'static,
    ) -> Result<(T, Durable), Unavailable> {
        let (sender, answer) = oneshot::channel();
        let (durable, is_durable) = oneshot::channel();
        let work = ShardWork(Box::new(move |shard, now, job| {
            drop(sender.send(work(shard, now)));
            shard.when_durable(job);
        }));
        self.send(Command::With(work, Some(durable))).await?;
        let durable = async {
            is_durable
                .await
                .ok()
                .filter(|it| *it == ReasonCode::Success)
                .map(drop)
                .ok_or(Unavailable)
        };
        Ok((answer.await.map_err(|_| Unavailable)?, Box::pin(durable)))
    }

    /// Waits until the shadow service has the requests that MQTT clients have sent for a thing so far.
    pub async fn after_shadow_requests(&self, thing: String) {
        let (done, is_done) = oneshot::channel();
        let work =
            ShardWork(Box::new(move |shard, _, job| shard.after_shadow_requests(&thing, job)));
        // A data thread that is down has no waiting requests.
        if self.send(Command::With(work, Some(done))).await.is_ok() {
            let _ = is_done.await;
        }
    }

    fn set_stall(&self, cause: Option<String>) {
        *self.0.stall.lock() = cause;
        self.0.stall_changes.fetch_add(1, Ordering::AcqRel);
    }

    /// The store's stall, when it has changed since `seen` changes.
    pub(super) fn stall_since(&self, seen: u64) -> Option<(u64, Option<String>)> {
        let changes = self.0.stall_changes.load(Ordering::Acquire);
        (changes != seen).then(|| (changes, self.0.stall.lock().clone()))
    }

    /// Takes an event of the store, on the store's thread. A full command queue loses nothing: the thread reads the
    /// number of the last sync after each command.
    pub fn store_event(&self, event: StoreEvent) {
        let command = match event {
            StoreEvent::Synced(lsn) => {
                self.0.synced.fetch_max(lsn.0, Ordering::AcqRel);
                Command::Synced
            }
            StoreEvent::Stalled(stall) => {
                self.set_stall(Some(stall.cause));
                Command::Synced
            }
            StoreEvent::Resumed => {
                self.set_stall(None);
                Command::Synced
            }
            StoreEvent::Failed(cause) => Command::StoreFailed(cause),
        };
        let _ = self.try_send(command);
    }
}
