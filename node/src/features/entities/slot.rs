//! One kind at this node, as the other tasks see it: the events for its task, and its status.

use std::sync::Arc;

use bytes::Bytes;
use outpost_entities::{KindJob, Order, Plan, Summary, Tally};
use outpost_keyed::{Counts, Frame, Rows, Standing};
use outpost_model::NodeId;
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot, watch};

use super::FEEDS;
use crate::mqtt::data_thread::DataThreadHandle;

pub(super) struct Slot {
    pub kind: String,
    pub feed: Arc<str>,
    /// Starts a round.
    pub signal: Arc<Notify>,
    pub plan: Mutex<Arc<Plan>>,
    pub status: watch::Sender<Status>,
    /// A job that was opened before its task has started, and the plan then.
    pub opened: Mutex<Option<(KindJob, Arc<Plan>)>>,
    /// Each thread that takes a turn has a clone.
    pub threads: Arc<()>,
    /// Each peer waits for an answer before it sends more, so the frames are few.
    events: Mutex<Vec<Event>>,
}

pub(super) type Reading = Box<dyn FnOnce(&KindJob, &dyn Rows) + Send>;

pub(super) enum Event {
    /// From a link: it is up or down. A peer whose job has stopped counts as a new link.
    Link(NodeId, bool),
    Frame(NodeId, Bytes),
    /// From an operator. The sender is dropped if this node does not run the kind until the end.
    Order(Order, oneshot::Sender<u64>),
    /// From an operator: reads the rows between two turns.
    Read(Reading),
    /// From an operator: deletes the feed and all rows.
    Erase(oneshot::Sender<()>),
}

#[derive(Debug, Clone, Default)]
pub(super) struct Status {
    pub standing: Standing,
    /// The monotonic time since which this node reaches no runner.
    pub idle_since_ms: Option<u64>,
    /// The monotonic time at which the present turn has begun.
    pub busy_since_ms: Option<u64>,
    /// Only the runner has it.
    pub summary: Option<Summary>,
    /// The keys of a shared or removed kind whose last keeper is this node.
    pub sole_keys: u64,
    /// The keys of a kind that this node runs for itself.
    pub local_keys: u64,
    /// The messages that the state lacks, and the milliseconds since it went on without them.
    pub loss: Option<(u64, u64)>,
    /// The linked members that do not take part, each with the monotonic time since then.
    pub silent: Vec<(NodeId, u64)>,
    /// The reason why no handler runs now.
    pub congestion: Option<String>,
    /// The reason why the job cannot be opened or has failed.
    pub failure: Option<String>,
    pub tally: Tally,
    pub counts: Counts,
    /// Outputs that the node has refused, and the last cause with its monotonic time.
    pub refused: u64,
    pub last_refusal: Option<(String, u64)>,
    /// The node stops, and the kind does not need it any longer.
    pub is_at_rest: bool,
}

impl Slot {
    pub(super) fn new(kind: &str, plan: Plan, data_thread: &DataThreadHandle) -> Self {
        let feed = format!("{FEEDS}{kind}");
        Self {
            kind: kind.to_owned(),
            signal: data_thread.feed_signal(&feed),
            feed: feed.into(),
            plan: Mutex::new(Arc::new(plan)),
            status: watch::Sender::default(),
            opened: Mutex::default(),
            threads: Arc::default(),
            events: Mutex::default(),
        }
    }

    /// The name of its job, which has no slash.
    pub(super) fn job_name(&self) -> String {
        format!("entity:{}", self.kind)
    }

    pub(super) fn plan(&self) -> Arc<Plan> {
        Arc::clone(&self.plan.lock())
    }

    pub(super) fn send(&self, event: Event) {
        let mut events = self.events.lock();
        // A task that waits for its disk needs only the last link of each peer.
        if let Event::Link(peer, _) = &event {
            events
                .retain(|it| !matches!(it, Event::Link(id, _) | Event::Frame(id, _) if id == peer));
        }
        events.push(event);
        self.signal.notify_one();
    }

    pub(super) fn take_events(&self) -> Vec<Event> {
        std::mem::take(&mut self.events.lock())
    }

    pub(super) fn note_refusal(&self, cause: String, now_ms: u64) {
        self.status.send_modify(|status| {
            status.refused += 1;
            status.last_refusal = Some((cause, now_ms));
        });
    }

    pub(super) async fn until_at_rest(&self) {
        _ = self.status.subscribe().wait_for(|it| it.is_at_rest || it.failure.is_some()).await;
    }
}

/// A frame that cannot be read is left out, as one of a later release would be.
pub(super) fn read_frame(bytes: &[u8]) -> Option<Frame> {
    outpost_keyed::decode("a frame", bytes).ok()
}
