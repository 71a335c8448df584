//! Puts a query to this node's history and to those of its peers, and answers the queries of peers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use outpost_history::answers::Parts;
use outpost_history::{Part, Query};
use outpost_model::{Meter, NodeId};
use serde_json::{Value, json};

use super::Shared;
use crate::auth::devices::Devices;
use crate::cluster::queries::Responder;
use crate::http::BoxFuture;
use crate::http::error::ApiError;
use crate::system::blocking::spawn_blocking;

/// The subject of the queries between nodes. `history` is that of shadows.
pub(super) const SUBJECT: &str = "recorded";

/// Queries that read the files of the history at once. Further ones wait. Higher: plots take more cores from devices.
pub const HISTORY_READERS_MAX: usize = 2;

/// Time of one query to the history, with its wait. A slower one is refused; choose fewer topics or a shorter time. Metric:
/// `outpost_history_queries_refused_total`.
pub const HISTORY_QUERY_TIME_MAX: Duration = Duration::from_secs(8);

/// The asking node waits four seconds.
const PEER_QUERY_TIME: Duration = Duration::from_millis(3_500);

#[derive(Default)]
pub(super) struct Counts {
    refused: AtomicU64,
    damaged: AtomicU64,
    cut: AtomicU64,
}

impl Counts {
    pub fn observe(&self, meter: &mut dyn Meter) {
        meter.set("history.queries_refused_total", self.refused.load(Relaxed));
        meter.set("history.searches_cut_total", self.cut.load(Relaxed));
        meter.set("history.damaged_reads_total", self.damaged.load(Relaxed));
    }
}

impl Shared {
    /// Asks one node, or all.
    pub(super) async fn ask(
        &self,
        mut query: Query,
        node: Option<&str>,
    ) -> Result<Parts, ApiError> {
        self.things.replace_titles(&mut query.selection.devices).map_err(ApiError::bad_request)?;
        query.check().map_err(ApiError::bad_request)?;
        let mut peers = self.peers.names().await;
        peers.remove(&self.node);
        if let Some(node) = node {
            if node != self.node && !peers.contains(node) {
                let known: BTreeSet<_> =
                    peers.iter().chain([&self.node]).map(String::as_str).collect();
                let known = Vec::from_iter(known).join(", ");
                return Err(ApiError::new(
                    404,
                    format!("there is no node {node:?}; there are {known}"),
                ));
            }
            peers.retain(|peer| peer == node);
        }
        let own = async {
            if node.is_some_and(|node| node != self.node) {
                return Ok(None);
            }
            self.answer(query.clone(), HISTORY_QUERY_TIME_MAX).await.map(Some)
        };
        let sent = json!(query);
        let (own, theirs) = tokio::join!(own, self.peers.ask(peers, SUBJECT, &sent));
        let parts = own?.map(|part| (self.node.clone(), part)).into_iter().collect();
        let mut all = Parts { query, parts, unanswered: Vec::new() };
        for (node, answer) in theirs {
            match answer.as_str().and_then(Part::from_wire) {
                Some(part) => all.parts.push((node, part)),
                None => all.unanswered.push(node),
            }
        }
        Ok(all)
    }

    async fn answer(&self, mut query: Query, time: Duration) -> Result<Part, ApiError> {
        let now_ms = self.data_thread.clock().date_ms();
        let deadline = Instant::now() + time;
        let topics = self.things.topics_of(&query.selection.devices).await;
        for (place, topics) in topics.into_iter().enumerate() {
            query.selection.described.extend(topics.into_iter().map(|topic| (place, topic)));
        }
        for (place, device) in query.selection.devices.iter().enumerate() {
            // The cloud knows the devices of a site under the site's name.
            let own = device.strip_prefix(&self.node).and_then(|rest| rest.strip_prefix(':'));
            let names = own.into_iter().chain([device.as_str()]);
            // A clock that was far ahead at a removal must not hide the readings of the next holder.
            let removed_ms = names.filter_map(|name| self.devices.passed_on_ms(name));
            let removed_ms = removed_ms.filter(|at_ms| *at_ms <= now_ms).max();
            query.selection.passed_on_ms.extend(removed_ms.map(|at_ms| (place, at_ms)));
        }
        let node = self.node.clone();
        let read = async {
            let permit = Arc::clone(&self.readers).acquire_owned().await.ok()?;
            let snapshot =
                self.with_history(move |history, now| history.snapshot(query, &node, now)).await?;
            let devices = Some(self.devices.clone()).filter(Devices::has_removals);
            let snapshot = snapshot.with_removals(move |it| devices.as_ref()?.passed_on_in(it));
            let read = spawn_blocking(move || {
                let _permit = permit;
                snapshot.answer(&|| Instant::now() >= deadline)
            });
            read.await.ok()?
        };
        let Ok(Some(mut part)) = tokio::time::timeout(time, read).await else {
            let text = "HISTORY_QUERY_TIME_MAX is reached: a query of the history took too long; choose fewer topics or a shorter time";
            self.counts.refused.fetch_add(1, Relaxed);
            self.warn("slow", text);
            return Err(ApiError::unavailable(text));
        };
        self.counts.damaged.fetch_add(part.damaged.len() as u64, Relaxed);
        if let Some((name, why)) = part.damaged.first() {
            let text = format!(
                "history/{name} is damaged, and its unreadable part is skipped: {why}; the other files are not affected, and this one may be deleted"
            );
            self.warn("damaged", &text);
        }
        if part.searched_since_ms.is_some() {
            self.counts.cut.fetch_add(1, Relaxed);
            let text = "LAST_SEARCH_TOPICS_MAX is reached: a list of last values leaves out the topics that were silent for longest, and says so";
            self.warn("search", text);
        }
        part.chosen.clone_from(&self.live.borrow().history.topics);
        Ok(part)
    }
}

impl Responder for Shared {
    fn respond(&self, _: NodeId, query: Value) -> BoxFuture<'_, Value> {
        Box::pin(async move {
            let query =
                serde_json::from_value::<Query>(query).ok().filter(|query| query.check().is_ok());
            let Some(query) = query else { return Value::Null };
            let Ok(part) = self.answer(query, PEER_QUERY_TIME).await else { return Value::Null };
            spawn_blocking(|| part.into_wire()).await.map_or(Value::Null, Value::from)
        })
    }
}
