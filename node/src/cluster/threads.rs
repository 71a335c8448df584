//! The threads that carry links. In the node's shared runtime, each packet would wake a second worker that looks for work.

use tokio::runtime::{Builder, Handle, Runtime};

use crate::system::blocking::spawn_blocking;

/// Cores of the machine for each thread of the links.
const CORES_PER_THREAD: usize = 4;

/// Dropping this ends the threads and their tasks.
pub(super) struct LinkThreads(Option<Runtime>);

impl LinkThreads {
    pub(super) fn start() -> std::io::Result<Self> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let mut builder = Builder::new_multi_thread();
        builder.worker_threads((cores / CORES_PER_THREAD).max(1)).thread_name("links");
        Ok(Self(Some(builder.enable_all().build()?)))
    }

    pub(super) fn handle(&self) -> Option<Handle> {
        self.0.as_ref().map(|runtime| runtime.handle().clone())
    }

    /// Returns when the tasks have released the port.
    pub(super) async fn stop(mut self) {
        let runtime = self.0.take();
        // The task fails only when the node's own runtime stops.
        let _ = spawn_blocking(move || drop(runtime)).await;
    }
}

impl Drop for LinkThreads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
