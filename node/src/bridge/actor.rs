//! The supervised actor of one bridge. It fails when its task ends, and the supervisor starts both again.

use outpost_actors::cell::panic_text;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};
use tokio::task::AbortHandle;

use super::{Spec, run};

#[derive(Debug)]
pub(super) enum BridgeMsg {
    /// From the task: it ended, with this cause.
    Ended(String),
}

pub(super) struct BridgeActor;

/// Ends the task together with the actor.
pub(super) struct Running(AbortHandle);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl BridgeActor {
    /// Starts the actor below a supervisor.
    ///
    /// # Errors
    /// The cause, when the actor did not start.
    pub(super) async fn start(spec: Spec, supervisor: ActorCell) -> Result<ActorCell, String> {
        let started = Actor::spawn_linked(None, Self, spec, supervisor).await;
        started.map(|(actor, _)| actor.get_cell()).map_err(|error| error.to_string())
    }
}

impl Actor for BridgeActor {
    type Msg = BridgeMsg;
    type State = Running;
    type Arguments = Spec;

    async fn pre_start(
        &self,
        myself: ActorRef<BridgeMsg>,
        spec: Spec,
    ) -> Result<Running, ActorProcessingErr> {
        let task = tokio::spawn(run::run(spec));
        let running = Running(task.abort_handle());
        tokio::spawn(async move {
            let cause = match task.await {
                Err(error) if error.is_panic() => {
                    format!("the bridge panicked: {}", panic_text(&*error.into_panic()))
                }
                _ => "the bridge's task ended".to_owned(),
            };
            // The actor may have been stopped.
            let _ = myself.cast(BridgeMsg::Ended(cause));
        });
        Ok(running)
    }

    async fn handle(
        &self,
        _: ActorRef<BridgeMsg>,
        message: BridgeMsg,
        _: &mut Running,
    ) -> Result<(), ActorProcessingErr> {
        let BridgeMsg::Ended(cause) = message;
        Err(cause.into())
    }
}
