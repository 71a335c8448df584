//! The parts that all devices and ports of a node share.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use tokio::sync::broadcast;

use crate::device::OutputsRow;
use crate::holders::Holders;
use crate::{Boards, Event, Policy, SharedBus};

/// Events that may wait for an exporter. Lower: a burst of readings makes exporters start again; higher: 100 bytes each.
pub const EXPORT_EVENTS_MAX: usize = 4_096;

pub(crate) struct Context {
    pub bus: SharedBus,
    pub boards: Boards,
    pub policy: Policy,
    pub sysfs_dir: PathBuf,
    pub dev_dir: PathBuf,
    pub epoch: Instant,
    /// Allocated for the first exporter.
    pub events: OnceLock<broadcast::Sender<Event>>,
    pub counters: Counters,
    /// The newest totals by `device/resource`. They outlive the devices, and the store lags behind them.
    pub totals: parking_lot::Mutex<BTreeMap<String, i64>>,
    /// The newest state of the outputs of each device, which outlives the device in the same way.
    pub outputs: parking_lot::Mutex<BTreeMap<String, OutputsRow>>,
    pub holders: parking_lot::Mutex<Holders>,
    /// The rules whose last command a pin has lost.
    pub resets: parking_lot::Mutex<BTreeSet<String>>,
}

#[derive(Default)]
pub(crate) struct Counters {
    pub commands_rejected: AtomicU64,
    pub edges_dropped: AtomicU64,
    pub readings_dropped: AtomicU64,
    pub unsafe_stops: AtomicU64,
    pub hold_troubles: AtomicU64,
    /// Commands by the word of their outcome.
    pub outcomes: parking_lot::Mutex<BTreeMap<&'static str, u64>>,
    pub modbus: parking_lot::Mutex<outpost_modbus::Counts>,
}

impl Counters {
    pub fn count_outcome(&self, word: &'static str) {
        *self.outcomes.lock().entry(word).or_default() += 1;
    }
}

impl Context {
    pub fn now_ms(&self) -> u64 {
        self.epoch.elapsed().as_millis() as u64
    }

    pub fn instant(&self, ms: u64) -> Option<Instant> {
        self.epoch.checked_add(Duration::from_millis(ms))
    }

    pub fn emit(&self, event: impl FnOnce() -> Event) {
        if let Some(events) = self.events.get() {
            let _ = events.send(event()); // all exporters may have ended
        }
    }
}
