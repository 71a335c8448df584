//! The supervised actor in charge of the shadow service's thread. It fails when the thread ends, and the supervisor starts both again.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use outpost_actors::cell::panic_text;
use outpost_shadow::ShadowConfig;
use outpost_store::disk::DiskStore;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};
use tokio::sync::oneshot;

use super::handle::{ShadowCommand, ShadowHandle};
use super::links::ShadowLinks;
use super::thread;
use crate::mqtt::data_thread::DataThreadHandle;
use crate::system::thread_guard::ThreadGuard;

#[derive(Clone)]
pub struct ShadowSpec {
    pub config: ShadowConfig,
    pub store: Arc<DiskStore>,
    /// Publishes messages and acknowledges requests.
    pub data_thread: DataThreadHandle,
    pub links: Arc<dyn ShadowLinks>,
    /// Connected to each new thread.
    pub handle: ShadowHandle,
}

#[derive(Debug)]
pub enum ShadowMsg {
    /// From the thread: it ended, with this cause.
    Ended(String),
}

pub struct ShadowActor;

impl ShadowActor {
    /// Starts the actor and its thread below a supervisor.
    ///
    /// # Errors
    /// The cause, when the actor or the thread did not start.
    pub async fn start(spec: ShadowSpec, supervisor: ActorCell) -> Result<ActorCell, String> {
        let started = Actor::spawn_linked(None, Self, spec, supervisor).await;
        started.map(|(actor, _)| actor.get_cell()).map_err(|error| error.to_string())
    }
}

impl Actor for ShadowActor {
    type Msg = ShadowMsg;
    type State = ThreadGuard<ShadowCommand>;
    type Arguments = ShadowSpec;

    async fn pre_start(
        &self,
        myself: ActorRef<ShadowMsg>,
        spec: ShadowSpec,
    ) -> Result<Self::State, ActorProcessingErr> {
        let (ready, is_ready) = oneshot::channel();
        let to_actor = myself.clone();
        std::thread::Builder::new().name("shadows".to_owned()).spawn(move || {
            let result = std::panic::catch_unwind(AssertUnwindSafe(|| thread::run(spec, ready)));
            let cause = match result {
                Ok(Ok(())) => return,
                Ok(Err(error)) => error,
                Err(panic) => format!("the service panicked: {}", panic_text(&*panic)),
            };
            // The actor is gone only when the node is.
            let _ = to_actor.cast(ShadowMsg::Ended(cause));
        })?;
        Ok(is_ready.await.map_err(|_| "the shadow service's thread ended before it was ready")?)
    }

    async fn handle(
        &self,
        _: ActorRef<ShadowMsg>,
        message: ShadowMsg,
        _: &mut Self::State,
    ) -> Result<(), ActorProcessingErr> {
        let ShadowMsg::Ended(cause) = message;
        Err(cause.into())
    }
}
