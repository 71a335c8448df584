//! The data thread's loop.
//!
//! ```text
//!  ┌▶ wait for sockets ─▶ tasks, commands ─▶ connections that are ready ─▶ end of the turn ─▶ what is due ─┐
//!  └───────────────────────────────────────────────────────────────────────────────────────────────────────┘
//! ```

use std::cell::RefCell;
use std::io;
use std::ops::ControlFlow;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::task::waker_ref;
use tokio::sync::mpsc;
use tokio::task::LocalSet;

use super::handle::Command;
use super::thread::DataThread;
use super::timer::Timer;
use crate::mqtt::gateway::ServedGateways;
use crate::mqtt::io_worker::IoWorker;
use crate::mqtt::io_worker::reactor::{Reactor, ThreadWaker, WorkFlag};
use crate::mqtt::listen::Listening;
use crate::mqtt::listen::handshake::Established;
use crate::system::clock::now;

/// Commands carried out in a row. Higher: connections wait longer while the store or peers are busy; lower: more turns.
const COMMANDS_AT_ONCE_MAX: usize = 128;

/// Rounds in a row without a look at the sockets. Higher: other clients wait while some are busy; lower: more system
/// calls.
const ROUNDS_MAX: usize = 8;

/// The work of the thread between two waits.
pub struct EventLoop {
    data_thread: Rc<DataThread>,
    pub(super) worker: Rc<IoWorker<DataThread>>,
    /// Rare tasks: handshakes, acceptors, closing connections.
    tasks: LocalSet,
    for_tasks: Arc<WorkFlag>,
    commands: mpsc::Receiver<Command>,
    for_commands: Arc<WorkFlag>,
    thread_waker: Arc<ThreadWaker>,
    timer: Timer,
    gateways: RefCell<ServedGateways>,
    /// A listener that opens while this thread starts is reported twice.
    listeners: RefCell<Vec<Arc<Listening>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Next {
    /// Poll the sockets without waiting.
    Poll,
    Wait(Option<Duration>),
    Stop,
}

impl EventLoop {
    pub fn new(
        data_thread: Rc<DataThread>,
        commands: mpsc::Receiver<Command>,
        reactor: Rc<Reactor>,
        thread_waker: Arc<ThreadWaker>,
        sends_at_once_max: usize,
    ) -> Self {
        let shard = Rc::clone(&data_thread);
        let stats = Arc::clone(data_thread.handle.turns());
        let worker =
            IoWorker::new(shard, reactor, Arc::clone(&thread_waker), sends_at_once_max, stats);
        let tasks = LocalSet::new();
        let for_tasks = WorkFlag::new(&thread_waker);
        let for_commands = WorkFlag::new(&thread_waker);
        {
            let _tasks = tasks.enter();
            worker.spawn(Rc::clone(&data_thread).release_memory());
        }
        data_thread.schedule_turn();
        let timer = Timer::new(worker.reactor());
        let listeners = RefCell::default();
        Self {
            data_thread,
            worker,
            tasks,
            for_tasks,
            commands,
            for_commands,
            thread_waker,
            timer,
            gateways: RefCell::default(),
            listeners,
        }
    }

    /// Serves a listener.
    ///
    /// # Errors
    /// The cause, when the socket cannot be used on this thread.
    pub fn listen(&self, listening: &Arc<Listening>) -> io::Result<()> {
        if self.listeners.borrow().iter().any(|known| Arc::ptr_eq(known, listening)) {
            return Ok(());
        }
        self.listeners.borrow_mut().push(Arc::clone(listening));
        let _tasks = self.tasks.enter();
        if let Some(gateway) = &listening.gateway {
            let served =
                gateway.serve(listening, &self.data_thread, &self.worker, &self.thread_waker)?;
            self.gateways.borrow_mut().add(served);
            return Ok(());
        }
        Arc::clone(listening).serve(&self.worker).map(drop)
    }

    /// Serves until [`Command::Stop`].
    ///
    /// # Errors
    /// The cause, when the system cannot report events any more.
    pub fn run(mut self) -> io::Result<()> {
        let reactor = Rc::clone(self.worker.reactor());
        let _tasks = self.tasks.enter();
        loop {
            match self.turn() {
                Next::Poll => reactor.wait(Some(Duration::ZERO), &self.thread_waker)?,
                Next::Wait(at_most) => reactor.wait(at_most, &self.thread_waker)?,
                Next::Stop => return Ok(()),
            }
        }
    }

    /// Runs rounds until there is no work left. Any thread with new work wakes this one after that.
    pub fn turn(&mut self) -> Next {
        let mut now_ms = None;
        for _ in 0..ROUNDS_MAX {
            if self.for_tasks.take() {
                let waker = waker_ref(&self.for_tasks);
                // The result only says whether tasks are left.
                let _ = Pin::new(&mut self.tasks).poll(&mut Context::from_waker(&waker));
            }
            self.worker.propagate_panic();
            // Before the commands, so that they see what the I/O threads have written.
            self.data_thread.take_queued();
            if self.for_commands.take() && self.carry_out_commands().is_break() {
                return Next::Stop;
            }
            self.worker.serve_ready();
            let gateways = self.gateways.get_mut();
            gateways.serve_ready();
            now_ms = self.data_thread.end_round(&self.worker).or(now_ms);
            if self.worker.has_signals() {
                gateways.deliver(&self.worker);
            }
            // Before a client gets another share of a turn, the sockets are polled.
            let has_waiting = self.worker.has_waiting() || self.data_thread.has_queued_input();
            if has_waiting || gateways.has_work() || !self.has_work() {
                break;
            }
        }
        let now_ms = now_ms.unwrap_or_else(|| now().mono_ms);
        let due_ms =
            self.gateways.get_mut().run_timers(now_ms).min(self.data_thread.run_timers(now_ms));
        if self.has_work() {
            return Next::Poll;
        }
        self.thread_waker.waits();
        if self.has_work() {
            return Next::Poll;
        }
        Next::Wait(self.timer.set(now_ms, due_ms))
    }

    fn has_work(&self) -> bool {
        self.data_thread.is_turn_due()
            || self.worker.has_work()
            || self.gateways.borrow().has_work()
            || self.for_tasks.is_set()
            || self.for_commands.is_set()
            || self.data_thread.has_queued_work()
    }

    /// `Break`: the last command ended the thread.
    fn carry_out_commands(&mut self) -> ControlFlow<()> {
        let waker = Arc::clone(&self.for_commands);
        let waker = waker_ref(&waker);
        let data_thread = &self.data_thread;
        let mut cx = Context::from_waker(&waker);
        let mut done = 0;
        while done < COMMANDS_AT_ONCE_MAX {
            done += 1;
            match self.commands.poll_recv(&mut cx) {
                Poll::Pending => return ControlFlow::Continue(()),
                Poll::Ready(None) => return ControlFlow::Break(()),
                Poll::Ready(Some(Command::Stop(done))) => {
                    data_thread.end_turn(&self.worker);
                    self.gateways.borrow_mut().deliver(&self.worker);
                    self.gateways.borrow_mut().stop();
                    data_thread.stop_io_threads();
                    // The receiver is gone when the node is.
                    let _ = done.send(());
                    return ControlFlow::Break(());
                }
                Poll::Ready(Some(Command::Listen(listening))) => {
                    if let Err(why) = self.listen(&listening) {
                        tracing::error!("cannot serve listener {}: {why}", listening.limits.name);
                    }
                }
                Poll::Ready(Some(Command::Attach(origin, stream, permit))) => {
                    let stream = Box::new(stream).into();
                    self.worker.accept(Established { origin, stream, permit });
                }
                Poll::Ready(Some(command)) => {
                    done += match &command {
                        Command::PeerFrames(_, frames, _) => frames.len(),
                        Command::Several(all) => all.len() / 3, // a request has three
                        _ => 0,
                    };
                    data_thread.command(command);
                }
            }
        }
        cx.waker().wake_by_ref();
        ControlFlow::Continue(())
    }
}
