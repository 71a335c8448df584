//! Checks and changes of credentials. They are slow by design, so a few at a time run on other threads.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use outpost_actors::ports::{Admission, Credentials, Method, Origin, Step};
use outpost_actors::shard::{ConnId, ControlRequest, ControlTicket};

use super::handle::ShardWork;
use super::{Command, DataThread};
use crate::auth::dynsec::Dynsec;

/// Longest wait of a password for its check. Higher: clients that have given up are checked before clients that still
/// wait; lower: the last clients of a fleet have to connect again.
const PASSWORD_WAIT_MAX: Duration = Duration::from_secs(5);

impl DataThread {
    /// Checks credentials on another thread. The answer goes to this data thread only: the next one reuses the
    /// connection ids.
    pub(super) fn authenticate(
        &self,
        conn: ConnId,
        origin: Origin,
        client_id: bytestring::ByteString,
        credentials: Credentials,
    ) {
        let Some(commands) = self.handle.commands() else { return };
        let (gate, checks) = (Arc::clone(&self.gate), Arc::clone(&self.checks));
        let handle = self.handle.clone();
        self.control.spawn(async move {
            let turn = tokio::time::timeout(PASSWORD_WAIT_MAX, checks.acquire_owned()).await;
            // The connection ends with its time to connect.
            let Ok(Ok(turn)) = turn else {
                handle.drops().late_checks.fetch_add(1, Ordering::Relaxed);
                return;
            };
            let check = tokio::task::spawn_blocking(move || {
                let admission = gate.check_slowly(&origin, &client_id, &credentials);
                drop(turn);
                admission
            });
            let admission = check.await.unwrap_or(Admission::NotAuthorized);
            // Connections do not outlive the data thread.
            let _ = commands.send(Command::Admitted(conn, admission)).await;
        });
    }

    /// Passes a request to dynsec, and its answer back to this data thread.
    pub(super) fn administer(
        &self,
        dynsec: Option<Arc<Dynsec>>,
        request: ControlRequest,
        ticket: ControlTicket,
    ) {
        let Some((dynsec, commands)) = dynsec.zip(self.handle.commands()) else { return };
        let answer = dynsec.serve(request, self.handle.clone());
        self.control.spawn(async move {
            let answer = answer.await;
            let result = (answer.reason, answer.response.clone());
            let work = ShardWork(Box::new(move |shard, now, _| {
                shard.control_answered(ticket, result, now)
            }));
            let _ = commands.send(Command::With(work, None)).await;
        });
    }

    /// Runs a step of an authentication method on another thread, within the same limit.
    pub(super) fn step(&self, conn: ConnId, mut method: Box<dyn Method>, data: Option<Bytes>) {
        let Some(commands) = self.handle.commands() else { return };
        let (checks, handle) = (Arc::clone(&self.checks), self.handle.clone());
        self.control.spawn(async move {
            let turn = tokio::time::timeout(PASSWORD_WAIT_MAX, checks.acquire_owned()).await;
            let Ok(Ok(turn)) = turn else {
                handle.drops().late_checks.fetch_add(1, Ordering::Relaxed);
                let late = Step::Refused("the node had no time to check it");
                let _ = commands.send(Command::Stepped(conn, method, late)).await;
                return;
            };
            let done = tokio::task::spawn_blocking(move || {
                let step = method.step(data.as_deref());
                drop(turn);
                (method, step)
            });
            // After a panic there is no method left to answer with. Before CONNACK the connection ends with its time to
            // connect.
            if let Ok((method, step)) = done.await {
                let _ = commands.send(Command::Stepped(conn, method, step)).await;
            }
        });
    }
}
