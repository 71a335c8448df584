//! One life of an actor: from its start to a failure or to the orderly stop.

use std::collections::BTreeMap;
use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;
use outpost_actors::cell::panic_text;
use outpost_actors::tree::Life;
use outpost_shadow::ShadowKey;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use super::entry::{Entry, Phase};
use super::inbox::Inbox;
use super::supervisor::Actors;
use crate::{Actor, BoxError, Context, Error, FromMessage, Message, Reject, Shadow, ShadowState};

/// Makes the actor and runs its `start`. The supervision tree then runs the returned life, whose result is the cause of its failure.
pub(super) async fn begin<A: Actor>(
    actors: Arc<Actors>,
    entry: Arc<Entry>,
    make: Arc<impl Fn() -> A + Send + Sync + 'static>,
) -> Result<Life, String> {
    // Held for the whole life, so a stop knows when the life is over.
    let inbox = Arc::clone(&entry.inbox).lock_owned().await;
    let context = Context::new(actors, Arc::clone(&entry));
    let start = call(&entry, "start", async {
        let mut actor = make();
        actor.start(&context).await.map(|()| actor)
    });
    let started = entry.until(Phase::Stopping, start).await;
    entry.has_tried.send_replace(true);
    match started {
        Some(Ok(actor)) => {
            Ok(Box::pin(Running { actor, context, inbox, left_deltas: BTreeMap::new() }.live()))
        }
        Some(Err(why)) => {
            context.stop_children().await;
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
}

impl<A: Actor> Running<A> {
    async fn live(mut self) -> String {
        let entry = Arc::clone(&self.context.entry);
        entry.is_serving.send_replace(true);
        let served = entry.until(Phase::CutOff, self.serve()).await;
        entry.is_serving.send_replace(false);
        self.context.message = None;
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
            let timers = self.context.timers.get_mut();
            self.context.entry.failed_timer.lock().take_if(|(timer, _)| !timers.is_set(timer));
            let due = timers.next_due();
            // The order is random, so neither timers nor messages can starve the others.
            tokio::select! {
                () = &mut stopping => break,
                () = async { sleep_until(due.expect("the branch is on")).await }, if due.is_some() => self.fire_timer().await?,
                () = self.inbox.wait() => self.deliver().await?,
            }
        }
        Ok(())
    }

    async fn fire_timer(&mut self) -> Result<(), String> {
        let Some(timer) = self.context.timers.get_mut().take_due(Instant::now()) else {
            return Ok(());
        };
        let Self { actor, context, .. } = self;
        let handler = async { actor.handle_timer(&timer, context).await };
        let handled = call(&context.entry, "handle_timer", handler).await;
        let mut failed_timer = context.entry.failed_timer.lock();
        failed_timer.take_if(|(failed, _)| *failed == timer);
        handled.map_err(|why| {
            let (timer, cause) = failed_timer.insert((timer, causes(&why)));
            format!("timer {timer:?}: {cause}")
        })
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
        match handled {
            Ok(()) => self.inbox.acknowledge().await,
            Err(why) if is_fault_of_message(&why) => self.inbox.reject(why.to_string()).await,
            Err(why) => {
                let cause = causes(&why);
                match shadow {
                    Some(key) => self.inbox.postpone_delta(key).await,
                    None => self.inbox.fail(&cause).await,
                }
                return Err(cause);
            }
        }
        Ok(())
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
        let (noticed_version, present) = (noticed.version, shadow.state_or_notice(noticed).await);
        let Some(delta) = shadow.delta_of(&present) else { return Ok(()) };
        if self.left_deltas.get(key) == Some(&present)
            || self.inbox.has_later_notice(key, noticed_version, present.version)
        {
            return Ok(());
        }
        self.actor.handle_delta(delta, &self.context).await?;
        match shadow.get().await {
            Ok(Some(left)) if left.delta == present.delta => {
                self.left_deltas.insert(key.clone(), left)
            }
            _ => self.left_deltas.remove(key),
        };
        Ok(())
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
fn causes(error: &BoxError) -> String {
    let sources = std::iter::successors(error.source(), |error| error.source());
    sources.fold(error.to_string(), |all, source| format!("{all}: {source}"))
}
