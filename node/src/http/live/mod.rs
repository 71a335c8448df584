//! Live data as server-sent events.
//!
//! ```text
//!  shard, peers ─▶ sampler ─┬─ history ──────────────▶ first event of each reader
//!                           └─ state, encoded once ──▶ /api/v1/events
//!  shard ─▶ a buffer for each reader ────────────────▶ /api/v1/tail
//! ```
//! Nothing queues for a reader. A slow one gets the newest state when its socket has room again.

mod history;
mod readers;
mod streams;

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use outpost_api::views::NodeList;
use outpost_flow::shedding::Step;
use outpost_model::{Meter, Observe};
use outpost_system::beat;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::Backend;
use crate::mqtt::data_thread::DataThreadHandle;
use history::{History, Point};
use readers::Readers;
pub(super) use streams::routes;

const INTERVAL: Duration = Duration::from_secs(1);
/// Interval of the history's points while no stream is open.
const IDLE_INTERVAL: Duration = Duration::from_secs(10);
/// While the node sheds the console, this many events are left out after each one. `stream.js` allows for them.
const SHED_EVENTS: u32 = 4;

pub(crate) struct Live {
    data_thread: DataThreadHandle,
    history: Mutex<History>,
    /// The newest event; empty without readers. The channel closes when the node stops.
    state: watch::Receiver<Bytes>,
    reader_came: Notify,
    readers: Arc<Readers>,
}

#[derive(Clone)]
pub(crate) struct Sampler {
    live: Arc<Live>,
    state: watch::Sender<Bytes>,
}

impl Live {
    pub fn new(data_thread: DataThreadHandle) -> (Arc<Self>, Sampler) {
        let (sender, state) = watch::channel(Bytes::new());
        let live = Arc::new(Self {
            data_thread,
            history: Mutex::default(),
            state,
            reader_came: Notify::new(),
            readers: Arc::default(),
        });
        (Arc::clone(&live), Sampler { live, state: sender })
    }

    async fn add_point(&self) -> Option<Point> {
        let counted = self.data_thread.with(|shard, now| (shard.throughput(), now));
        let (throughput, now) = timeout(INTERVAL, counted).await.ok()?.ok()?;
        self.history.lock().add(throughput, now)
    }
}

impl Observe for Live {
    fn observe(&self, meter: &mut dyn Meter) {
        self.readers.observe(meter);
    }
}

impl Sampler {
    /// Queries peers only while a stream is open.
    pub async fn run(self, backend: Arc<dyn Backend>) {
        loop {
            let began = Instant::now();
            let point = self.live.add_point().await;
            if self.live.readers.count() == 0 {
                self.state.send_replace(Bytes::new());
                let _ =
                    timeout_at(beat::next(IDLE_INTERVAL), self.live.reader_came.notified()).await;
            } else {
                let nodes = backend.nodes().await;
                let mut state = outpost_api::to_json(&nodes);
                state["point"] = json!(point);
                self.state.send_replace(event("state", &state));
                sleep_until(began + INTERVAL).await;
                if sheds_console(&nodes) {
                    self.leave_out_events().await;
                }
            }
        }
    }

    /// A new reader does not wait for its first event.
    async fn leave_out_events(&self) {
        for _ in 0..SHED_EVENTS {
            if timeout(INTERVAL, self.live.reader_came.notified()).await.is_ok() {
                return;
            }
            self.live.readers.shed.fetch_add(1, Relaxed);
        }
    }
}

/// Read from the event, so that the console expects the same pause.
fn sheds_console(list: &NodeList) -> bool {
    let own = list.nodes.iter().filter(|node| node.own).filter_map(|node| node.figures.as_ref());
    own.flat_map(|figures| &figures.modes).any(|mode| mode.part == Step::Console.word())
}

/// Compact JSON has no line breaks, so a text in it cannot end the event.
fn event(name: &str, data: &Value) -> Bytes {
    format!("event: {name}\ndata: {data}\n\n").into()
}
