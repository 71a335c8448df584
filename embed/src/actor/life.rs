//! One life of an actor: from its start to a failure or to the orderly stop.

use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures_util::FutureExt;
use outpost_actors::cell::panic_text;
use outpost_actors::tree::Life;
use tokio::sync::OwnedMutexGuard;
use tokio::time::{Instant, sleep_until};
use tracing::warn;

use super::inbox::Inbox;
use super::supervisor::{Actors, Entry, Phase};
use crate::{Actor, BoxError, Context, Error, FromMessage, Message, Reject, Shadow};

/// Makes the actor and runs its `start`. The supervision tree then runs the returned life, whose result is the cause of its failure.
pub(super) async fn begin<A: Actor>(
    actors: Arc<Actors>,
    entry: Arc<Entry>,
    make: Arc<impl Fn() -> A + Send + Sync + 'static>,
) -> Result<Life, String> {
    // Held for the whole life, so a stop knows when the life is over.
    let inbox = Arc::clone(&entry.inbox).lock_owned().await;
    let context = Context::new(actors, Arc::clone(&entry));
    let start = guarded(async {
        let mut actor = make();
        actor.start(&context).await.map(|()| actor)
    });
    let started = entry.until(Phase::Stopping, start).await;
    entry.has_tried.send_replace(true);
    match started {
        Some(Ok(actor)) => Ok(Box::pin(Running { actor, context, inbox }.live())),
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
}

impl<A: Actor> Running<A> {
    async fn live(mut self) -> String {
        let entry = Arc::clone(&self.context.entry);
        if let Some(Err(cause)) = entry.until(Phase::Aborted, self.serve()).await {
            self.context.stop_children().await;
            return cause;
        }
        drop((self, entry));
        // Returning would be a failure. The stop removes this child from the tree.
        pending().await
    }

    async fn serve(&mut self) -> Result<(), String> {
        let mut phase = self.context.entry.phase.subscribe();
        let mut stopping = std::pin::pin!(phase.wait_for(|it| *it >= Phase::Stopping).map(drop));
        while *self.context.entry.phase.borrow() < Phase::Stopping {
            let due = self.context.timers.get_mut().next_due();
            // The order is random, so neither timers nor messages can starve the others.
            tokio::select! {
                () = &mut stopping => break,
                () = async { sleep_until(due.expect("the branch is on")).await }, if due.is_some() => self.fire_timer().await?,
                () = self.inbox.wait() => self.deliver().await?,
            }
        }
        self.context.stop_children().await;
        if let Err(why) = guarded(self.actor.stop(&self.context)).await {
            warn!("application {} failed at its stop: {}", self.context.name(), causes(&why));
        }
        Ok(())
    }

    async fn fire_timer(&mut self) -> Result<(), String> {
        let Some(timer) = self.context.timers.get_mut().take_due(Instant::now()) else {
            return Ok(());
        };
        let handled = guarded(async { self.actor.handle_timer(&timer, &self.context).await }).await;
        handled.map_err(|why| format!("timer {timer:?}: {}", causes(&why)))
    }

    async fn deliver(&mut self) -> Result<(), String> {
        let Some(message) = self.inbox.begin_attempt().await else { return Ok(()) };
        self.context.message = Some(message.clone());
        let handled = guarded(dispatch(&mut self.actor, &message, &self.context)).await;
        self.context.message = None;
        match handled {
            Ok(()) => self.inbox.acknowledge().await,
            Err(why) if is_fault_of_message(&why) => self.inbox.reject(why.to_string()).await,
            Err(why) => {
                let cause = causes(&why);
                self.inbox.fail(&cause).await;
                return Err(cause);
            }
        }
        Ok(())
    }
}

async fn dispatch<A: Actor>(
    actor: &mut A,
    message: &Message,
    context: &Context,
) -> Result<(), BoxError> {
    let unfit = |why: Error| Reject::new(why.to_string());
    let mailbox = &context.entry.mailbox;
    if let Some(key) = mailbox.shadow_of(message.topic()) {
        let shadow = Shadow { client: context, key: key.clone() };
        match shadow.present_delta(message).await.map_err(unfit)? {
            Some(delta) => actor.handle_delta(delta, context).await,
            None => Ok(()),
        }
    } else if mailbox.is_health(message.topic()) {
        actor.handle_health(message.json().map_err(unfit)?, context).await
    } else {
        actor.handle(A::Message::from_message(message).map_err(unfit)?, context).await
    }
}

fn is_fault_of_message(why: &BoxError) -> bool {
    why.is::<Reject>() || matches!(why.downcast_ref(), Some(Error::ResponseTopic(_)))
}

/// Turns a panic into an error. The caller drops the actor after either.
async fn guarded<T>(call: impl Future<Output = Result<T, BoxError>>) -> Result<T, BoxError> {
    let caught = AssertUnwindSafe(call).catch_unwind().await;
    caught.unwrap_or_else(|panic| Err(format!("panicked: {}", panic_text(&*panic)).into()))
}

/// The error with each of its sources.
fn causes(error: &BoxError) -> String {
    let sources = std::iter::successors(error.source(), |error| error.source());
    sources.fold(error.to_string(), |all, source| format!("{all}: {source}"))
}
