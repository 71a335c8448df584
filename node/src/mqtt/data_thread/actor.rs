//! The supervised actor in charge of the data thread. It fails when the thread ends, and the supervisor starts both
//! again.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use outpost_actors::cell::panic_text;
use outpost_actors::ports::Gate;
use outpost_actors::shard::{Probe, Shard, ShardConfig};
use outpost_flow::Coalescer;
use outpost_store::disk::DiskStore;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};
use tokio::sync::{mpsc, oneshot};

use super::event_loop::EventLoop;
use super::handle::{COMMANDS_MAX, Command, DataThreadHandle, DataThreadPorts};
use super::thread::DataThread;
use crate::mqtt::io_threads::{IoSpec, IoThreads};
use crate::mqtt::io_worker::reactor::{Reactor, ThreadWaker};
use crate::mqtt::listen::listeners::Listeners;
use crate::system::clock::now;
use crate::system::thread_guard::ThreadGuard;

/// The parts of a data thread. A restart uses them again.
#[derive(Clone)]
pub struct DataThreadSpec {
    pub shard: ShardConfig,
    pub store: Arc<DiskStore>,
    pub gate: Arc<dyn Gate>,
    pub ports: Arc<dyn DataThreadPorts>,
    /// Connected to each new thread.
    pub handle: DataThreadHandle,
    pub listeners: Listeners,
    pub io: IoSpec,
    /// For tests only.
    pub probe: Option<Probe>,
}

#[derive(Debug)]
pub enum DataThreadMsg {
    /// From the thread: it ended, with this cause.
    Ended(String),
}

pub struct DataThreadActor;

impl DataThreadActor {
    /// Starts the actor and its thread below a supervisor.
    ///
    /// # Errors
    /// The cause, when the data thread did not start.
    pub async fn start(spec: DataThreadSpec, supervisor: ActorCell) -> Result<ActorCell, String> {
        let started = Actor::spawn_linked(None, Self, spec, supervisor).await;
        started.map(|(actor, _)| actor.get_cell()).map_err(|error| error.to_string())
    }
}

impl Actor for DataThreadActor {
    type Msg = DataThreadMsg;
    type State = ThreadGuard<Command>;
    type Arguments = DataThreadSpec;

    async fn pre_start(
        &self,
        myself: ActorRef<DataThreadMsg>,
        spec: DataThreadSpec,
    ) -> Result<Self::State, ActorProcessingErr> {
        let control = tokio::runtime::Handle::current();
        let (ready, is_ready) = oneshot::channel();
        let mut ready = Some(ready);
        std::thread::Builder::new().name("shard-0".to_owned()).spawn(move || {
            let result = std::panic::catch_unwind(AssertUnwindSafe(|| {
                run_thread(&spec, &control, &mut ready)
            }));
            let ended = match result {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error,
                Err(panic) => format!("the data thread panicked: {}", panic_text(&*panic)),
            };
            // The receiver is gone only when the node is.
            match ready {
                Some(ready) => drop(ready.send(Err(ended))),
                None => drop(myself.cast(DataThreadMsg::Ended(ended))),
            }
        })?;
        is_ready.await?.map_err(Into::into)
    }

    async fn handle(
        &self,
        _: ActorRef<DataThreadMsg>,
        message: DataThreadMsg,
        _: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let DataThreadMsg::Ended(cause) = message;
        Err(cause.into())
    }
}

fn run_thread(
    spec: &DataThreadSpec,
    control: &tokio::runtime::Handle,
    ready: &mut Option<oneshot::Sender<Result<ThreadGuard<Command>, String>>>,
) -> Result<(), String> {
    // Batches of an earlier thread must be readable before this one reads. With a failed store the node still serves
    // QoS 0.
    let is_restart = spec.handle.commands().is_some();
    let failed =
        is_restart.then(|| spec.store.sync_all().err()).flatten().map(|error| error.to_string());
    let config = ShardConfig { life: crate::system::random::random_u64(), ..spec.shard.clone() };
    let open = || {
        let store: Arc<DiskStore> = Arc::clone(&spec.store);
        Shard::open(config.clone(), Arc::clone(&spec.gate), store, now())
    };
    let mut shard = spec.store.read_repaired(open).map_err(|error| error.to_string())?;
    if let Some(stall) = spec.store.stall() {
        shard.store_stalled(&stall.cause, now());
    }
    if let Some(cause) = failed {
        shard.store_failed(cause, now());
    }
    if let Some(probe) = &spec.probe {
        shard.set_probe(Arc::clone(probe));
    }
    let store_id = shard.store_id();
    let reactor = Reactor::new().map_err(|error| error.to_string())?;
    let thread_waker = ThreadWaker::new(reactor.waker().map_err(|error| error.to_string())?);
    lower_timer_slack();
    let (sender, commands) = mpsc::channel::<Command>(COMMANDS_MAX);
    let guard = ThreadGuard::new(&sender, Command::Stop);
    spec.handle.connect(sender);
    // Timers and other parts of the node's runtime wake this thread from here.
    let _control = control.enter();
    let io_threads = IoThreads::start(&spec.io, &spec.handle, &thread_waker)
        .map_err(|error| format!("cannot start the threads of limits.io_threads: {error}"))?;
    // Only plain TCP connections share a system call, and the I/O threads have all of them.
    let sends_at_once_max = if io_threads.is_some() { 0 } else { spec.io.sends_at_once_max };
    let data_thread = DataThread::new(
        shard,
        io_threads,
        Coalescer::new(spec.io.gather_us),
        spec.handle.clone(),
        Arc::clone(&spec.ports),
        Arc::clone(&spec.gate),
    );
    let event_loop =
        EventLoop::new(data_thread, commands, reactor, thread_waker, sends_at_once_max);
    for listening in spec.listeners.all() {
        let failed = |why| format!("cannot serve listener {}: {why}", listening.limits.name);
        event_loop.listen(&listening).map_err(failed)?;
    }
    spec.ports.started(store_id);
    // This actor's own start waits for it.
    if let Some(ready) = ready.take() {
        let _ = ready.send(Ok(guard));
    }
    event_loop
        .run()
        .map_err(|error| format!("the data thread gets no socket events any more: {error}"))
}

/// By default Linux prolongs a sleep of 50 µs to 100 µs, to save wake-ups. This thread sleeps for that reason itself.
pub(crate) fn lower_timer_slack() {
    #[cfg(target_os = "linux")]
    if let Err(error) = rustix::thread::set_current_timer_slack(std::num::NonZeroU64::new(1_000)) {
        tracing::debug!("pauses between turns are longer than configured: {error}");
    }
}
