//! The history of chosen topics as a feature of the node.
//!
//! ```text
//!  shard ─ batches of copies ─▶ recorder ─▶ files ◀─ readers ◀─ routes, and the queries of peers
//! ```
//! The shard never waits for the history, and all work with files runs on blocking threads.

mod folder;
mod readers;
mod recorder;
mod routes;

use std::sync::{Arc, Weak};

use actix_web::web::{Data, ServiceConfig};
use outpost_actors::shard::{RECORDING, RECORDING_GROWN, ShardConfig};
use outpost_actors::tree::ChildSpec;
use outpost_devices::{Removal, Scope};
use outpost_flow::log_limit::LimitNotices;
use outpost_history::{Cause, Figures, History};
use outpost_model::{Meter, TopicFilter};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use crate::auth::devices::Devices;
use crate::cluster::peers::Peers;
use crate::config::{Checks, Config, LiveConfig};
use crate::feature::{Clearing, Configured, Context, Feature};
use crate::http::BoxFuture;
use crate::mqtt::data_thread::DataThreadHandle;
use crate::things::Things;

const NAME: &str = "history";

/// Filters in `history.topics`. The configuration refuses more. Higher: each message is compared with each filter.
pub const HISTORY_TOPICS_MAX: usize = 64;

pub struct HistoryFeature(Arc<Shared>);

struct Shared {
    me: Weak<Self>,
    runtime: tokio::runtime::Handle,
    node: String,
    /// Empty before the first use, and after a panic. Held from taking a batch until it is recorded, which keeps the order.
    history: Arc<tokio::sync::Mutex<Option<History>>>,
    /// As of the last use, so that a slow disk delays no metric.
    figures: Mutex<Figures>,
    readers: Arc<Semaphore>,
    counts: readers::Counts,
    notices: Mutex<LimitNotices>,
    signal: Arc<Notify>,
    has_grown: Arc<Notify>,
    live: LiveConfig,
    data_thread: DataThreadHandle,
    peers: Peers,
    things: Things,
    devices: Devices,
}

impl Configured for HistoryFeature {
    fn check(config: &Config, checks: &mut Checks<'_>) {
        let key = "history.topics";
        let topics = &config.history.topics;
        if topics.len() > HISTORY_TOPICS_MAX {
            let why = format!("has {} filters, more than {HISTORY_TOPICS_MAX}", topics.len());
            checks.wrong(key, why, "join them with wildcards, like \"plant/#\"");
        }
        for topic in topics {
            match TopicFilter::new(topic.clone()) {
                Err(why) => checks.wrong(
                    key,
                    format!("the filter {topic:?} {why}"),
                    "write it like \"plant/#\"",
                ),
                Ok(filter) if filter.share_group().is_some() => {
                    checks.wrong(
                        key,
                        format!("{topic:?} names a share group"),
                        "leave out $share and the group",
                    );
                }
                Ok(_) if outpost_actors::shard::is_event_topic(topic) => {
                    let help =
                        "let a rule publish the events on an ordinary topic, and record that";
                    checks.wrong(
                        key,
                        format!("{topic:?} has events, which only rules and sinks get"),
                        help,
                    );
                }
                Ok(_) => {}
            }
        }
    }

    fn configure_shard(config: &Config, shard: &mut ShardConfig) {
        let filters = config.history.topics.iter().map(|topic| TopicFilter::new(topic.clone()));
        shard.recorded = filters.flatten().collect();
    }
}

impl HistoryFeature {
    pub(crate) fn new(node: &Context<'_>) -> Self {
        let shared = Arc::new_cyclic(|me| Shared {
            me: Weak::clone(me),
            runtime: tokio::runtime::Handle::current(),
            node: node.config.node.name.clone(),
            history: Arc::default(),
            figures: Mutex::default(),
            readers: Arc::new(Semaphore::new(readers::HISTORY_READERS_MAX)),
            counts: readers::Counts::default(),
            notices: Mutex::default(),
            signal: node.data_thread.feed_signal(RECORDING),
            has_grown: node.data_thread.feed_signal(RECORDING_GROWN),
            live: node.live.clone(),
            data_thread: node.data_thread.clone(),
            peers: node.peers.clone(),
            things: node.things.clone(),
            devices: node.devices.clone(),
        });
        node.peers.serve(readers::SUBJECT, Arc::<Shared>::downgrade(&shared));
        Self(shared)
    }
}

impl Feature for HistoryFeature {
    fn name(&self) -> &'static str {
        NAME
    }

    fn late_children(&self) -> Vec<ChildSpec> {
        let shared = Arc::clone(&self.0);
        vec![ChildSpec::task(NAME, move || Arc::clone(&shared).run()).with_role(NAME)]
    }

    fn clear_names<'a>(&'a self, removals: &'a [Removal], _: Scope) -> Clearing<'a> {
        Box::pin(async {
            self.0.end_removed(removals).await;
            Ok(())
        })
    }

    fn before_backup(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.0.flush("backup", History::flush))
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.0.flush("stop", History::stop))
    }

    fn routes(&self, api: &mut ServiceConfig) {
        routes::all(api.app_data(Data::from(Arc::clone(&self.0))));
    }

    fn observe<'a>(&'a self, meter: &'a mut (dyn Meter + Send)) -> BoxFuture<'a, ()> {
        let meter: &mut dyn Meter = meter;
        let figures = self.0.figures.lock().clone();
        meter.set("history.messages_total", figures.recorded);
        let lost = Cause::COUNTED.into_iter().zip(figures.lost);
        meter.set_by(
            "history.messages_lost_total",
            "cause",
            lost.map(|(cause, count)| (cause.word(), count)),
        );
        meter.set("history.bytes", figures.bytes);
        meter.set("history.written_bytes_total", figures.written_bytes);
        let removed =
            [("bytes_max", figures.removed_for_size), ("disk_full", figures.removed_for_disk)];
        meter.set_by("history.files_removed_total", "cause", removed);
        meter.set("history.values_unsummarized_total", figures.unsummarized);
        meter.set("history.last_values_evicted_total", figures.last_evicted);
        self.0.counts.observe(meter);
        Box::pin(std::future::ready(()))
    }

    fn failing(&self) -> BoxFuture<'_, Vec<(String, String)>> {
        let problem = self.0.figures.lock().problem.clone();
        Box::pin(std::future::ready(
            problem.map(|why| (format!("{NAME} files"), why)).into_iter().collect(),
        ))
    }
}
