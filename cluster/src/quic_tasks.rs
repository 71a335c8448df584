//! The tasks that quinn starts for an endpoint and its connections, so that a stop can end them.
//!
//! A closed connection stays for three probe timeouts (RFC 9000, §10.2), and keeps the UDP port open. After a slow
//! handshake, that can be longer than the node takes to start again.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use quinn::{AsyncTimer, AsyncUdpSocket, Runtime, TokioRuntime};
use tokio::runtime::Handle;
use tokio::task::JoinSet;

#[derive(Debug)]
pub(crate) struct QuicTasks {
    tasks: Mutex<JoinSet<()>>,
    runtime: Handle,
}

impl QuicTasks {
    pub(crate) fn new(runtime: Handle) -> Self {
        Self { tasks: Mutex::default(), runtime }
    }

    pub(crate) fn abort(&self) {
        self.lock().abort_all();
    }

    fn lock(&self) -> MutexGuard<'_, JoinSet<()>> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Runtime for QuicTasks {
    fn spawn(&self, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        let mut tasks = self.lock();
        // The set keeps a finished task until it is joined.
        while tasks.try_join_next().is_some() {}
        tasks.spawn_on(future, &self.runtime);
    }

    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        let _runtime = self.runtime.enter();
        TokioRuntime.new_timer(at)
    }

    fn wrap_udp_socket(&self, socket: std::net::UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        let _runtime = self.runtime.enter();
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}
