//! One life of an actor: from its start to a failure or to the orderly stop.

use std::collections::BTreeMap;
use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;
use outpost_actors::cell::panic_text;
use outpost_actors::tree::Life;
use outpost_shadow::ShadowKey;
use serde_json::Value;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use super::entry::{Entry, Phase};
use super::inbox::{Inbox, queue_present_delta};
use super::supervisor::Actors;
use crate::{Actor, BoxError, Context, Error, FromMessage, Message, Reject, Shadow, ShadowState};

/// Makes the actor and runs its `start`. The supervision tree then runs the returned life, whose result is the cause of its failure.
pub(super) async fn begin<A: Actor>(
    actors: Arc<Actors>,
    entry: Arc<Entry>,
    make: Arc<impl Fn() -> A + Send + Sync + 'static>,
) -> Result<Life, String> {
    // Held for the whole life, so a stop knows when the life is over.
    let mut inbox = Arc::clone(&entry.inbox).lock_owned().await;
    let context = Context::new(actors, Arc::clone(&entry));
    let start = call(&entry, "start", async {
        let mut actor = make();
        actor.start(&context).await.map(|()| actor)
    });
    let started = entry.until(Phase::Stopping, start).await;
    entry.has_tried.send_replace(true);
    match started {
        Some(Ok(actor)) => {
            let left_deltas = BTreeMap::new();
            let offered_delta = Value::Null;
            Ok(Box::pin(Running { actor, context, inbox, left_deltas, offered_delta }.live()))
        }
        Some(Err(why)) => {
            context.stop_children().await;
            inbox.stand_back().await;
            Err(format!("start: {}", causes(&why)))
        }
        None => Ok(Box::pin(pending())),
    }
}

struct Running<A> {
    actor: A,
    context: Context,
    inbox: OwnedMutexGuard<Inbox>,
    /// The shadows as `handle_delta` has left them, where it has not changed the delta. A report of the handler publishes such a delta
    /// again, and must not call the handler again.
    left_deltas: BTreeMap<ShadowKey, ShadowState>,
    /// The delta of the last call of `handle_delta`.
    offered_delta: Value,
}

impl<A: Actor> Running<A> {
    async fn live(mut self) -> String {
        let entry = Arc::clone(&self.context.entry);
        entry.is_serving.send_replace(true);
        let served = entry.until(Phase::CutOff, self.serve()).await;
        entry.is_serving.send_replace(false);
        if self.context.message.take().is_some() {
            self.inbox.take_back_attempt().await;
        }
        self.context.stop_children().await;
        if let Some(Err(cause)) = served {
            return cause;
        }
        let stop = call(&entry, "stop", async { self.actor.stop(&self.context).await });
        if let Some(Err(why)) = entry.until(Phase::Aborted, stop).await {
            warn!("application {} failed at its stop: {}", entry.name, causes(&why));
        }
        drop((self, entry));
        // Returning would be a failure. The stop removes this child from the tree.
        pending().await
    }

    async fn serve(&mut self) -> Result<(), String> {
        let mut phase = self.context.entry.phase.subscribe();
        let mut stopping = std::pin::pin!(phase.wait_for(|it| *it >= Phase::Stopping).map(drop));
        while *self.context.entry.phase.borrow() < Phase::Stopping {
            let due = self.context.entry.timers.lock().next_due();
            let delta_due = self.context.entry.failed_deltas.lock().next_due();
            // The order is random, so neither timers nor messages can starve the others.
            tokio::select! {
                () = &mut stopping => break,
                () = wait_until(due) => self.fire_timer().await?,
                () = wait_until(delta_due) => self.repeat_delta().await,
                () = self.inbox.wait() => self.deliver().await?,
            }
        }
        Ok(())
    }

    async fn fire_timer(&mut self) -> Result<(), String> {
        let Some(timer) = self.context.entry.timers.lock().take_due(Instant::now()) else {
            return Ok(());
        };
        let Self { actor, context, .. } = self;
        let handler = async { actor.handle_timer(&timer, context).await };
        let handled = call(&context.entry, "handle_timer", handler).await;
        let again = handled.as_ref().err().filter(|why| !why.is::<Reject>()).map(causes);
        if again.is_some() {
            // The timer has a pause of its own, so other timers and messages need not wait.
            context.actors.forgive(&context.entry.name);
        }
        context.entry.timers.lock().end(&timer, again, Instant::now());
        handled.map_err(|why| format!("timer {timer:?}: {}", causes(&why)))
    }

    async fn repeat_delta(&mut self) {
        let entry = &self.context.entry;
        let Some(key) = entry.failed_deltas.lock().take_due(Instant::now()) else { return };
        if matches!(queue_present_delta(&entry.client, &key).await, Ok(false)) {
            entry.failed_deltas.lock().remove(&key);
        }
    }

    async fn deliver(&mut self) -> Result<(), String> {
        let Some(message) = self.inbox.begin_attempt().await else { return Ok(()) };
        self.context.message = Some(message.clone());
        let entry = Arc::clone(&self.context.entry);
        let shadow = entry.mailbox.shadow_of(message.topic());
        let handled = match shadow {
            Some(key) => call(&entry, "handle_delta", self.offer_delta(key, &message)).await,
            None if entry.mailbox.is_health(message.topic()) => {
                call(&entry, "handle_health", self.offer_health(&message)).await
            }
            None => call(&entry, "handle", self.offer(&message)).await,
        };
        self.context.message = None;
        let has_failed_before = self.inbox.attempts() > 1;
        match handled {
            Ok(()) => self.inbox.acknowledge().await,
            Err(why) if is_fault_of_message(&why) => {
                shadow.inspect(|key| entry.failed_deltas.lock().remove(key));
                self.inbox.reject(why.to_string()).await;
            }
            Err(why) => return Err(self.fail(shadow, causes(&why)).await),
        }
        if has_failed_before {
            self.context.actors.forgive(&entry.name);
        }
        Ok(())
    }

    /// The pause before a restart grows only while the message that has failed is still first. So later messages do not pay for it.
    async fn fail(&mut self, shadow: Option<&ShadowKey>, cause: String) -> String {
        let entry = &self.context.entry;
        let is_out_of_the_way = if let Some(key) = shadow {
            let failure = (self.offered_delta.take(), cause.clone());
            let was_due = entry.failed_deltas.lock().note_failure(key, failure, Instant::now());
            self.inbox.acknowledge().await;
            // An actor that changes its own delta would otherwise restart in a tight loop.
            was_due
        } else {
            self.inbox.fail(&cause).await;
            self.inbox.attempts() == 0
        };
        if is_out_of_the_way {
            self.context.actors.forgive(&entry.name);
        }
        cause
    }

    async fn offer(&mut self, message: &Message) -> Result<(), BoxError> {
        if self.context.entry.mailbox.is_leftover(message.topic()) {
            return Err(Reject::new("the mailbox no longer asks for this topic").into());
        }
        let message = A::Message::from_message(message).map_err(unfit)?;
        self.actor.handle(message, &self.context).await
    }

    async fn offer_health(&mut self, event: &Message) -> Result<(), BoxError> {
        self.actor.handle_health(event.json().map_err(unfit)?, &self.context).await
    }

    async fn offer_delta(&mut self, key: &ShadowKey, notice: &Message) -> Result<(), BoxError> {
        let shadow = Shadow { client: &self.context, key: key.clone() };
        let noticed = ShadowState::of_notice(notice).map_err(unfit)?;
        let present = shadow.state_or_notice(noticed).await;
        let Some(delta) = shadow.delta_of(&present) else { return Ok(()) };
        let failed_deltas = &self.context.entry.failed_deltas;
        if self.left_deltas.get(key) == Some(&present)
            || failed_deltas.lock().is_paused(key, &present.delta)
        {
            return Ok(());
        }
        self.offered_delta = present.delta.clone();
        self.actor.handle_delta(delta, &self.context).await?;
        failed_deltas.lock().remove(key);
        match shadow.get().await {
            Ok(Some(left)) if left.delta == present.delta => {
                self.left_deltas.insert(key.clone(), left)
            }
            _ => self.left_deltas.remove(key),
        };
        Ok(())
    }
}

async fn wait_until(due: Option<Instant>) {
    match due {
        Some(due) => sleep_until(due).await,
        None => pending().await,
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn unfit(why: Error) -> Reject {
    Reject::new(why.to_string())
}

fn is_fault_of_message(why: &BoxError) -> bool {
    why.is::<Reject>() || matches!(why.downcast_ref(), Some(Error::ResponseTopic(_)))
}

/// Runs a method of the actor, and turns a panic into an error. The caller drops the actor after either.
async fn call<T>(
    entry: &Entry,
    method: &'static str,
    work: impl Future<Output = Result<T, BoxError>>,
) -> Result<T, BoxError> {
    *entry.call.lock() = Some((method, Instant::now()));
    let caught = AssertUnwindSafe(work).catch_unwind().await;
    *entry.call.lock() = None;
    caught.unwrap_or_else(|panic| Err(format!("panicked: {}", panic_text(&*panic)).into()))
}

/// The error with each of its sources.
pub(crate) fn causes(error: &BoxError) -> String {
    let sources = std::iter::successors(error.source(), |error| error.source());
    sources.fold(error.to_string(), |all, source| format!("{all}: {source}"))
}
