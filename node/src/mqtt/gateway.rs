//! The seam for listeners with a device protocol other than MQTT. They run on the data thread and call the shard directly.

use std::fmt::Debug;
use std::io;
use std::rc::Rc;
use std::sync::Arc;

use outpost_actors::shard::ConnId;
use serde_json::Value;

use super::data_thread::DataThread;
use super::io_worker::reactor::ThreadWaker;
use super::io_worker::{IoWorker, Signal};
use super::listen::Listening;
use crate::config::Listener;

/// Makes the gateways of a node.
pub(crate) trait Gateways: Debug + Send + Sync {
    /// `Err`: the reason why the listener's `psk_file` cannot be used.
    fn open(&self, listener: &Listener) -> Result<Box<dyn Gateway>, String>;

    /// The metrics of those open listeners that are gateways.
    fn stats(&self, open: &[Arc<Listening>]) -> Value;
}

/// The part of a gateway listener that outlives the data thread.
pub(crate) trait Gateway: Debug + Send + Sync {
    /// Called on each new data thread.
    fn serve(
        &self,
        listening: &Arc<Listening>,
        thread: &Rc<DataThread>,
        worker: &Rc<IoWorker<DataThread>>,
        thread_waker: &Arc<ThreadWaker>,
    ) -> io::Result<Box<dyn Served>>;

    /// Loads the `psk_file` again. `None`: the listener has no such file.
    fn reload_keys(&self) -> Option<Result<(), String>>;

    /// One poll of the `psk_file`. `None` also when the file has not changed.
    fn reload_changed_keys(&self) -> Option<Result<(), String>>;
}

/// A gateway on the data thread. No call may block.
pub(crate) trait Served {
    fn has_work(&self) -> bool;
    fn serve_ready(&mut self);
    /// Gets the results of a turn, for its own connections and for those of other gateways.
    fn deliver(&mut self, signals: &[(ConnId, Signal)]);
    /// Runs the timers that are due. Returns the time of the next one.
    fn run_timers(&mut self, now_ms: u64) -> u64;
    /// The last call of an orderly stop.
    fn stop(&mut self);
}

/// All gateways of a data thread.
#[derive(Default)]
pub(super) struct ServedGateways {
    all: Vec<Box<dyn Served>>,
    /// Kept for its allocation.
    signals: Vec<(ConnId, Signal)>,
}

impl ServedGateways {
    pub fn add(&mut self, gateway: Box<dyn Served>) {
        self.all.push(gateway);
    }

    #[inline]
    pub fn has_work(&self) -> bool {
        self.all.iter().any(|one| one.has_work())
    }

    #[inline]
    pub fn serve_ready(&mut self) {
        self.all.iter_mut().for_each(|one| one.serve_ready());
    }

    pub fn deliver(&mut self, worker: &IoWorker<DataThread>) {
        worker.take_signals(&mut self.signals);
        self.all.iter_mut().for_each(|one| one.deliver(&self.signals));
        self.signals.clear();
    }

    pub fn stop(&mut self) {
        self.all.iter_mut().for_each(|one| one.stop());
    }

    #[inline]
    pub fn run_timers(&mut self, now_ms: u64) -> u64 {
        self.all.iter_mut().map(|one| one.run_timers(now_ms)).min().unwrap_or(u64::MAX)
    }
}
