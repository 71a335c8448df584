//! The supervised actor of a bridge or exporter. It fails when its task ends, and the supervisor starts both again.

use outpost_actors::cell::panic_text;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};
use tokio::task::AbortHandle;

use crate::http::BoxFuture;

type Task = BoxFuture<'static, ()>;

#[derive(Debug)]
pub(crate) enum TaskMsg {
    /// From the task: it ended, with this cause.
    Ended(String),
}

pub(crate) struct TaskActor;

/// Ends the task together with the actor.
pub(crate) struct Running(AbortHandle);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl TaskActor {
    /// Starts the actor below a supervisor.
    ///
    /// # Errors
    /// The cause, when the actor did not start.
    pub(crate) async fn start(
        role: &'static str,
        task: Task,
        supervisor: ActorCell,
    ) -> Result<ActorCell, String> {
        let started = Actor::spawn_linked(None, Self, (role, task), supervisor).await;
        started.map(|(actor, _)| actor.get_cell()).map_err(|error| error.to_string())
    }
}

impl Actor for TaskActor {
    type Msg = TaskMsg;
    type State = Running;
    type Arguments = (&'static str, Task);

    async fn pre_start(
        &self,
        myself: ActorRef<TaskMsg>,
        (role, task): Self::Arguments,
    ) -> Result<Running, ActorProcessingErr> {
        let task = tokio::spawn(task);
        let running = Running(task.abort_handle());
        tokio::spawn(async move {
            let cause = match task.await {
                Err(error) if error.is_panic() => {
                    format!("the {role} panicked: {}", panic_text(&*error.into_panic()))
                }
                _ => format!("the {role}'s task ended"),
            };
            // The actor may have been stopped.
            let _ = myself.cast(TaskMsg::Ended(cause));
        });
        Ok(running)
    }

    async fn handle(
        &self,
        _: ActorRef<TaskMsg>,
        message: TaskMsg,
        _: &mut Running,
    ) -> Result<(), ActorProcessingErr> {
        let TaskMsg::Ended(cause) = message;
        Err(cause.into())
    }
}
