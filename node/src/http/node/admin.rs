//! The node's answers to administrators, see [`crate::http::AdminRequest`].

use std::sync::Arc;

use base64ct::{Base64, Encoding};
use bytes::Bytes;
use outpost_actors::broker::Broker;
use outpost_actors::ports::ASIDE;
use outpost_actors::shard::{Kicked, LocalPublish, Shard, TRACES_MAX, TraceTarget};
use outpost_api::Route;
use outpost_api::aws_iot::{GetRetainedMessage, RetainedMessage};
use outpost_api::clients::{
    DrainQueue, GetClient, GetQueue, KickClient, ListClients, ListQueuedMessages, RetryQueue,
};
use outpost_api::cluster::{EvictMember, ForgetMember};
use outpost_api::drain::{GetDrain, StartDrain};
use outpost_api::messages::{ClearRetained, ListRetained, RetainedCleared};
use outpost_api::tracing::{
    ListTraces, ReadTrace, StartTrace, StopTrace, Trace, TraceLines, TraceList, TraceStarted,
    TraceStopped,
};
use outpost_api::why::Explain;
use outpost_mqtt::packet::ReasonCode;
use serde::Serialize;
use serde_json::{Value, json};

use crate::auth::gate::NodeGate;
use crate::http::convert::IntoApi;
use crate::http::node::NodeBackend;
use crate::http::typed::value;
use crate::http::{AdminError, AdminRequest};
use crate::mqtt::data_thread::Unavailable;
use crate::system::blocking::spawn_blocking;
use crate::telemetry::traces::Traces;

/// Parts of the node for administrators' requests, beside the data thread.
#[derive(Clone)]
pub(crate) struct AdminAccess {
    pub(crate) gate: Arc<NodeGate>,
    pub(crate) traces: Traces,
}

type Answer = Result<Value, AdminError>;

impl NodeBackend {
    pub(crate) async fn administer(&self, request: AdminRequest) -> Answer {
        let data_thread = &self.data_thread;
        match request {
            AdminRequest::Clients(filter) => body::<ListClients>(
                data_thread.with(move |shard, now| shard.clients(&filter, now)).await,
            ),
            AdminRequest::Client(id) => {
                let of = id.clone();
                of_client::<GetClient>(
                    &of,
                    data_thread.with(move |shard, now| shard.client(&id, now)).await,
                )
            }
            AdminRequest::KickIfAway(id, end_session, away_s) => {
                let of = id.clone();
                let kick = move |shard: &mut Shard, now| {
                    if shard.is_away_for(&id, away_s, now) {
                        return shard.kick(&id, end_session, now);
                    }
                    shard.queue(&id).map(|_| Kicked { disconnected: false, session_ended: false })
                };
                of_client::<KickClient>(&of, data_thread.with_durable(kick).await)
            }
            AdminRequest::Kick(id, end_session) => {
                let of = id.clone();
                let kick = move |shard: &mut Shard, now| shard.kick(&id, end_session, now);
                of_client::<KickClient>(&of, data_thread.with_durable(kick).await)
            }
            AdminRequest::Redirection => Ok(value::<GetDrain>(&self.drain_progress().await?)),
            AdminRequest::Redirect(to) => Ok(value::<GetDrain>(&self.redirect(to).await?)),
            AdminRequest::Drain(request) => Ok(value::<StartDrain>(&self.drain(request).await?)),
            AdminRequest::Move(id, to) => {
                let of = id.clone();
                let send = move |shard: &mut Shard, now| shard.move_client(&id, &to, now);
                of_client::<KickClient>(&of, data_thread.with_durable(send).await)
            }
            AdminRequest::Queue(id) => {
                let of = id.clone();
                of_client::<GetQueue>(&of, data_thread.with(move |shard, _| shard.queue(&id)).await)
            }
            AdminRequest::QueueMessages(id, after) => {
                let of = id.clone();
                let page =
                    data_thread.with(move |shard, now| shard.queue_page(&id, after, now)).await;
                of_client::<ListQueuedMessages>(&of, page)
            }
            AdminRequest::QueueDrain(id, upto) => {
                of_client::<DrainQueue>(&id, data_thread.drain_queue(id.clone(), upto).await)
            }
            AdminRequest::QueueRetry(id, upto) => {
                let mailbox = id.strip_suffix(ASIDE).unwrap_or(&id).to_owned();
                let retried = data_thread
                    .with_durable(move |shard, now| shard.retry_aside(&mailbox, upto, now));
                of_client::<RetryQueue>(&id, retried.await)
            }
            AdminRequest::Retained(filter, after, limit) => body::<ListRetained>(
                data_thread
                    .with(move |shard, now| shard.retained_page(&filter, &after, limit, now))
                    .await,
            ),
            AdminRequest::RetainedMessage(topic) => self.retained_message(topic).await,
            AdminRequest::RetainedRemove(topic) => self.remove_retained(topic).await,
            AdminRequest::ForgetPeer { node, discard } => {
                Ok(value::<ForgetMember>(&self.forget_peer(&node, discard).await?))
            }
            AdminRequest::Evict { node, list, force } => {
                Ok(value::<EvictMember>(&self.evict(node, list, force).await?))
            }
            AdminRequest::Why(name, topic) => Ok(value::<Explain>(&self.why(name, topic).await?)),
            AdminRequest::Traces => self.traces().await,
            AdminRequest::TraceStart { target, for_s, payload } => {
                self.trace_start(target, for_s, payload).await
            }
            AdminRequest::TraceStop(id) => {
                let stopped = data_thread.with(move |shard, _| shard.trace_stop(id)).await;
                if stopped.map_err(unavailable)? {
                    Ok(value::<StopTrace>(&TraceStopped { stopped: true }))
                } else {
                    Err(AdminError::NotFound(format!("no trace {id} runs")))
                }
            }
            AdminRequest::TraceRead(id, offset) => self.trace_read(id, offset).await,
        }
    }

    /// The fields are those of AWS IoT's `GetRetainedMessage`.
    async fn retained_message(&self, topic: String) -> Answer {
        let name = topic.clone();
        let found =
            self.data_thread.with(move |shard, now| shard.retained_message(&name, now)).await;
        let Some(message) = found.map_err(unavailable)? else {
            return Err(AdminError::NotFound(format!("no message is retained on {topic:?}")));
        };
        let user = message.properties.as_ref().map_or(&[][..], |found| &found.user);
        let pairs: Vec<Value> =
            user.iter().map(|(name, value)| json!({ &**name: &**value })).collect();
        let user = (!pairs.is_empty())
            .then(|| Base64::encode_string(Value::from(pairs).to_string().as_bytes()));
        Ok(value::<GetRetainedMessage>(&RetainedMessage {
            topic,
            payload: Base64::encode_string(&message.payload),
            qos: message.qos as u8,
            last_modified_time: message.accepted_wall_ms,
            user_properties: user,
        }))
    }

    /// Publishes an empty retained message, as a client would. Subscribers and other nodes get it.
    async fn remove_retained(&self, topic: String) -> Answer {
        let name = topic.clone();
        let is_there = self
            .data_thread
            .with(move |shard, now| shard.retained_info(&name, now).is_some())
            .await;
        if !is_there.map_err(unavailable)? {
            return Err(AdminError::NotFound(format!("no message is retained on {topic:?}")));
        }
        let publish = LocalPublish { retain: true, ..LocalPublish::new(topic, Bytes::new()) };
        let answer = self.data_thread.publish(publish).await;
        match answer.map_err(unavailable)? {
            reason if reason.is_error() => Err(AdminError::Unavailable(format!(
                "not cleared: {reason:?}{}",
                if reason == ReasonCode::QuotaExceeded {
                    ", the queue of a subscriber is full"
                } else {
                    ""
                }
            ))),
            _ => Ok(value::<ClearRetained>(&RetainedCleared { removed: true })),
        }
    }
}

impl NodeBackend {
    async fn traces(&self) -> Answer {
        let running = self.data_thread.with(|shard, now| shard.trace_list(now)).await;
        let running = running.map_err(unavailable)?;
        let kept = self.on_disk(Traces::list).await?;
        let traces = kept
            .into_iter()
            .map(|(id, bytes)| {
                let file = self.admin.traces.path(id).display().to_string();
                let run = running.iter().find(|trace| trace.id == id);
                Trace { id, bytes, file, running: run.cloned().into_api() }
            })
            .collect();
        Ok(value::<ListTraces>(&TraceList { traces }))
    }

    async fn trace_start(&self, target: TraceTarget, for_s: u64, payload: bool) -> Answer {
        // The start time is the trace's number, so that no later trace gets the same file.
        let wall_ms = crate::system::clock::now().wall_ms;
        let id = self.on_disk(move |traces| traces.create(wall_ms)).await?;
        let start = move |shard: &mut Shard, now| {
            shard.trace_start(id, target, for_s.saturating_mul(1000), payload, now)
        };
        let started = self.data_thread.with(start).await.map_err(unavailable)?;
        if !started {
            self.on_disk(move |traces| traces.remove(id)).await?;
            return Err(AdminError::Refused(format!(
                "{TRACES_MAX} traces run already; stop one of them"
            )));
        }
        let file = self.admin.traces.path(id).display().to_string();
        Ok(value::<StartTrace>(&TraceStarted { id, file }))
    }

    async fn trace_read(&self, id: u64, offset: u64) -> Answer {
        // The state is read before the file. The last lines of a trace that ends are then not missed.
        let running = self.data_thread.with(|shard, now| shard.trace_list(now)).await;
        let running = running.map_err(unavailable)?.iter().any(|trace| trace.id == id);
        match self.on_disk(move |traces| traces.read(id, offset)).await? {
            Some((lines, next)) => Ok(value::<ReadTrace>(&TraceLines { lines, next, running })),
            None => Err(AdminError::NotFound(format!("there is no trace {id}"))),
        }
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Traces) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, AdminError> {
        let traces = self.admin.traces.clone();
        match spawn_blocking(move || work(&traces)).await {
            Ok(Ok(done)) => Ok(done),
            Ok(Err(error)) => {
                Err(AdminError::Unavailable(format!("the folder of the traces: {error}")))
            }
            Err(error) => Err(AdminError::Unavailable(error.to_string())),
        }
    }
}

fn body<R: Route<Answer: Serialize>>(
    answer: Result<impl IntoApi<Api = R::Answer>, Unavailable>,
) -> Answer {
    Ok(value::<R>(&answer.map_err(unavailable)?.into_api()))
}

fn of_client<R: Route<Answer: Serialize>>(
    client_id: &str,
    answer: Result<Option<impl IntoApi<Api = R::Answer>>, Unavailable>,
) -> Answer {
    match answer.map_err(unavailable)? {
        Some(found) => Ok(value::<R>(&found.into_api())),
        None => Err(AdminError::NotFound(format!("no client {client_id:?} has a session here"))),
    }
}

#[allow(clippy::needless_pass_by_value)] // the signature suits map_err
fn unavailable(error: Unavailable) -> AdminError {
    AdminError::Unavailable(error.to_string())
}
