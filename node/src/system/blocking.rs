//! Runs work that may block, such as reading a file, on tokio's threads for blocking work.
//!
//! Tokio's own `spawn_blocking` compiles the whole machinery of a task again for each closure and each type of result.
//! This function boxes both, so the program contains that machinery once.

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::task::{JoinError, JoinHandle};

type Boxed = Box<dyn Any + Send>;

/// Starts the work at once. The work runs to its end even when the returned future is dropped.
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    Blocking { task: spawn_boxed(Box::new(move || Box::new(work()))), result: PhantomData }
}

/// Resolves to the result of the work, or to an error when the work panicked or the runtime stopped first.
pub struct Blocking<T> {
    task: JoinHandle<Boxed>,
    result: PhantomData<fn() -> T>,
}

impl<T: 'static> Future for Blocking<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let unbox = |boxed: Boxed| *boxed.downcast().expect("spawn_blocking boxed this type");
        Pin::new(&mut self.task).poll(cx).map_ok(unbox)
    }
}

fn spawn_boxed(work: Box<dyn FnOnce() -> Boxed + Send>) -> JoinHandle<Boxed> {
    tokio::task::spawn_blocking(work)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_result_or_the_panic_of_the_work_reaches_the_caller() {
        assert_eq!(spawn_blocking(|| "done".to_owned()).await.unwrap(), "done");
        assert!(spawn_blocking(|| panic!("a defect")).await.is_err_and(|error| error.is_panic()));
    }

    #[tokio::test]
    async fn the_work_runs_without_being_awaited() {
        let (sender, receiver) = tokio::sync::oneshot::channel();
        drop(spawn_blocking(move || sender.send(7)));
        assert_eq!(receiver.await, Ok(7));
    }
}
