//! Answers the questions of an operator about a kind: at the runner, or from this node's copy while there is none.

use std::sync::Arc;
use std::time::Duration;

use outpost_api::Paging;
use outpost_api::features::entities::{
    AsideEntityMessage, DroppedList, DroppedPage, Entity, EntityCount, EntityReminder, KindFigures,
    ParkedList,
};
use outpost_entities::{
    AsideView, KeyView, KindJob, Order, Summary, read_key, read_keys, read_troubles,
};
use outpost_keyed::{Rows, Scoped, Standing, Unreadable};
use outpost_model::NodeId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::oneshot;

use super::Shared;
use super::slot::{Event, Slot};
use crate::cluster::queries::{ANSWER_BYTES_MAX, Responder};
use crate::http::BoxFuture;
use crate::http::error::ApiError;

pub(super) const SUBJECT: &str = "entities";

/// The time for the runner's answer. A retry of many messages takes several syncs.
const ANSWER_WAIT: Duration = Duration::from_secs(8);

const LISTED: usize = 100;
/// A state may have a megabyte.
const DROPPED_PAGE: usize = 32;
const PAYLOAD_BYTES: usize = 1_000;

/// Its JSON form is part of the wire between nodes.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Question {
    Figures,
    Key(String),
    Parked,
    Retry(Option<String>),
    Discard(Option<String>),
    Delete(String),
    Erase,
}

/// The error is a status of HTTP with its text.
type Answer = Result<Value, (u16, String)>;

impl Shared {
    pub(super) fn known(&self, kind: &str) -> Result<Arc<Slot>, ApiError> {
        let unknown =
            || format!("this node has no kind {kind:?}; `outpost entity ls` has the names");
        self.slot(kind).ok_or_else(|| ApiError::new(404, unknown()))
    }

    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        kind: &str,
        question: Question,
    ) -> Result<T, ApiError> {
        let slot = self.known(kind)?;
        let standing = slot.status.borrow().standing;
        let answer = if let Standing::Follows(runner) = standing {
            let name = self.name_of(runner).await;
            let query = json!({ SUBJECT: (kind, question) });
            let answer =
                serde_json::from_value(self.peers.ask_one(&name, query, ANSWER_WAIT).await);
            answer.map_err(|_| {
                ApiError::new(504, format!("{name} runs {kind}, and does not answer"))
            })?
        } else {
            self.answer(&slot, question).await
        };
        let value = answer.map_err(|(status, text)| ApiError::new(status, text))?;
        serde_json::from_value(value).map_err(ApiError::unavailable)
    }

    pub(super) async fn name_of(&self, id: NodeId) -> String {
        let mut names = self.peers.names().await.into_iter().chain([self.name.clone()]);
        names.find(|name| NodeId::from_name(name) == id).unwrap_or_else(|| id.to_string())
    }

    pub(super) async fn answer(&self, slot: &Slot, question: Question) -> Answer {
        let node = self.name.clone();
        match question {
            Question::Figures => self.figures(slot).await,
            Question::Key(key) => {
                let unknown = (404, format!("{} has no state for the key {key:?}", slot.kind));
                let view = read(slot, move |job, rows| read_key(rows, &key, job.job.time_ms()));
                Ok(json!(entity(view.await?.ok_or(unknown)?, &node)))
            }
            Question::Parked => {
                let all =
                    read(slot, |job, rows| read_troubles(rows, LISTED, job.job.time_ms())).await?;
                Ok(json!(ParkedList {
                    failing_keys: all.summary.troubled,
                    keys: all.keys.into_iter().map(|it| entity(it, &node)).collect(),
                    set_aside: all.summary.aside,
                    messages: all.aside.into_iter().map(aside).collect(),
                }))
            }
            Question::Retry(key) => order(slot, Order::Retry(key)).await,
            Question::Discard(key) => order(slot, Order::Discard(key)).await,
            Question::Delete(key) => order(slot, Order::Delete(key)).await,
            Question::Erase if slot.plan().is_orphan() => {
                let (done, is_done) = oneshot::channel();
                slot.send(Event::Erase(done));
                is_done.await.map(|()| json!(true)).map_err(|_| unavailable(slot))
            }
            Question::Erase => Err((
                409,
                format!("a program still has the kind {}; remove it there first", slot.kind),
            )),
        }
    }

    pub(super) async fn dropped(
        &self,
        slot: &Slot,
        DroppedPage { after, limit }: DroppedPage,
    ) -> Result<DroppedList, ApiError> {
        let paging = Paging::new(None, limit.or(Some(DROPPED_PAGE)), DROPPED_PAGE);
        let limit = paging.map_err(ApiError::bad_request)?.limit;
        let (sender, answer) = oneshot::channel();
        slot.send(Event::Read(Box::new(move |kind, rows| {
            let keys =
                |rows: Scoped<'_>| read_keys(&rows, after.as_deref(), limit, kind.job.time_ms());
            _ = sender.send(kind.job.dropped(rows).map(keys));
        })));
        let none =
            || format!("this node has no dropped state of {}; ask the other members", slot.kind);
        let keys = answer.await.map_err(|_| ApiError::unavailable(unavailable(slot).1))?;
        let keys =
            keys.ok_or_else(|| ApiError::new(404, none()))?.map_err(ApiError::unavailable)?;
        let next = keys.get(limit - 1).map(|last| last.key.clone());
        Ok(DroppedList {
            entities: keys.into_iter().map(|it| entity(it, &self.name)).collect(),
            next,
        })
    }

    async fn figures(&self, slot: &Slot) -> Answer {
        let figures = read(slot, |job, rows| Ok((job.job.header().cloned(), Summary::read(rows)?)));
        let (header, summary) = figures.await?;
        let header = header.unwrap_or_default();
        let mut keepers = Vec::new();
        for keeper in header.keepers() {
            keepers.push(self.name_of(keeper).await);
        }
        keepers.sort();
        Ok(json!(KindFigures {
            epoch: header.epoch(),
            keepers,
            keys: summary.keys,
            failing_keys: summary.troubled,
            parked: summary.parked,
            set_aside: summary.aside,
        }))
    }
}

impl Responder for Shared {
    fn respond(&self, _: NodeId, query: Value) -> BoxFuture<'_, Value> {
        Box::pin(async move {
            let Ok((kind, question)) = serde_json::from_value::<(String, _)>(query) else {
                return Value::Null;
            };
            let answer = match self.slot(&kind) {
                Some(slot) => self.answer(&slot, question).await,
                None => Err((404, format!("{} has no kind {kind:?}", self.name))),
            };
            let fits = |value: Value| {
                let why = format!("the answer is too large for the link; ask {} itself", self.name);
                (value.to_string().len() < ANSWER_BYTES_MAX - 1_024)
                    .then_some(value)
                    .ok_or((409, why))
            };
            json!(answer.and_then(fits))
        })
    }
}

/// Reads this node's copy of the state.
pub(super) async fn read<T: Send + 'static>(
    slot: &Slot,
    read: impl FnOnce(&KindJob, &dyn Rows) -> Result<T, Unreadable> + Send + 'static,
) -> Result<T, (u16, String)> {
    let (sender, answer) = oneshot::channel();
    slot.send(Event::Read(Box::new(move |job, rows| {
        _ = sender.send(job.job.header().map(|_| read(job, &job.job.state(rows))));
    })));
    let no_copy =
        || (409, format!("no reachable node runs {}, and this one has no copy", slot.kind));
    let answer = answer.await.map_err(|_| unavailable(slot))?.ok_or_else(no_copy)?;
    answer.map_err(|why| (503, why.to_string()))
}

async fn order(slot: &Slot, order: Order) -> Answer {
    let (done, count) = oneshot::channel();
    slot.send(Event::Order(order, done));
    let why = || format!("{} does not run now, or has moved meanwhile; try again", slot.kind);
    Ok(json!(EntityCount { count: count.await.map_err(|_| (409, why()))? }))
}

fn unavailable(slot: &Slot) -> (u16, String) {
    (503, format!("the state of {} cannot be read now; see `outpost status`", slot.kind))
}

fn entity(view: KeyView, node: &str) -> Entity {
    let KeyView { key, state, reminders, parked, cause, failures } = view;
    let reminders = reminders.into_iter().map(|it| EntityReminder {
        name: it.name,
        due_in_ms: it.due_in_ms,
        period_ms: it.period_ms,
    });
    let state = state.map_or_default(|state| to_json(&state));
    Entity {
        key,
        node: node.to_owned(),
        state,
        reminders: reminders.collect(),
        parked,
        cause,
        failures,
    }
}

fn to_json(mut state: &[u8]) -> Value {
    let whole = state;
    rmpv::decode::read_value(&mut state).map_or_else(|_| hex::encode(whole).into(), shown)
}

/// A value that JSON lacks becomes a text, such as NaN, bytes, or a pair as the key of a map.
fn shown(value: rmpv::Value) -> Value {
    let name = |key: rmpv::Value| key.as_str().map_or_else(|| key.to_string(), str::to_owned);
    match value {
        rmpv::Value::Nil => Value::Null,
        rmpv::Value::String(_) => name(value).into(),
        rmpv::Value::Binary(bytes) => hex::encode(bytes).into(),
        rmpv::Value::Array(all) => all.into_iter().map(shown).collect(),
        rmpv::Value::Map(all) => all.into_iter().map(|(key, it)| (name(key), shown(it))).collect(),
        rmpv::Value::F32(float) if float.is_finite() => float.into(),
        rmpv::Value::F64(float) if float.is_finite() => float.into(),
        other => other.to_string().parse().unwrap_or_else(|_| other.to_string().into()),
    }
}

fn aside(view: AsideView) -> AsideEntityMessage {
    let AsideView { topic, payload, age_ms, cause } = view;
    let payload =
        String::from_utf8_lossy(&payload[..payload.len().min(PAYLOAD_BYTES)]).into_owned();
    AsideEntityMessage { topic, payload, age_ms, cause }
}
