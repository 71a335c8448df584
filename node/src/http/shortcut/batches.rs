//! The thread for kept connections. Under load it pauses, because a wake-up costs more than a heartbeat.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use outpost_flow::{Batches, Coalescer};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use crate::system::clock;

/// Time that a heartbeat on a kept connection waits for others, from 40 a second on. Lower: more CPU time for a large
/// fleet; higher: devices stay awake longer for their answer.
const HEARTBEAT_PAUSE_MS_MAX: u64 = 100;

const BATCHES: Batches = Batches { clients: 64, measure_ms: 1_000 };

/// Starts with its first connection, and ends when it is dropped.
#[derive(Default)]
pub(super) struct BatchThread {
    running: Mutex<Option<(Handle, oneshot::Sender<()>)>>,
    /// Requests since the last pause.
    requests: Arc<AtomicUsize>,
}

impl BatchThread {
    /// Replaces a thread that has ended.
    pub fn runtime(&self) -> io::Result<Handle> {
        let mut running = self.running.lock();
        if let Some((runtime, _)) = running.as_ref().filter(|(_, stop)| !stop.is_closed()) {
            return Ok(runtime.clone());
        }
        let started = self.start().inspect_err(|why| {
            tracing::warn!("cannot start the thread for heartbeats: {why}; a device reconnects")
        })?;
        Ok(running.insert(started).0.clone())
    }

    pub fn count_request(&self) {
        self.requests.fetch_add(1, Relaxed);
    }

    fn start(&self) -> io::Result<(Handle, oneshot::Sender<()>)> {
        let requests = Arc::clone(&self.requests);
        let gather = Mutex::new(Coalescer::with_batches(HEARTBEAT_PAUSE_MS_MAX * 1_000, BATCHES));
        let runtime = Builder::new_current_thread()
            .enable_all()
            .on_thread_park(move || pause(&mut gather.lock(), requests.swap(0, Relaxed)))
            .build()?;
        let (handle, (stop, stopped)) = (runtime.handle().clone(), oneshot::channel());
        let thread = std::thread::Builder::new().name("http-batches".into());
        thread.spawn(move || drop(runtime.block_on(stopped)))?;
        Ok((handle, stop))
    }
}

#[allow(clippy::disallowed_methods, reason = "a timer would let each request wake the thread")]
fn pause(gather: &mut Coalescer, requests: usize) {
    if requests > 0 {
        let pause_us = gather.handle_turn(clock::now().mono_ms, requests);
        std::thread::sleep(Duration::from_micros(pause_us));
    }
}
