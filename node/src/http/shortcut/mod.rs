//! A route without bodies that is served ahead of the router, and its kept connections in batches.
//!
//! ```text
//!  new connection ─▶ first request ── is the route's ──▶ answer ─▶ the thread for batches ─┐
//!                         └── any other ──▶ router ◀── any other request ──────────────────┘
//! ```
//! Guard and handler are those of the router, so the answers are equal.

mod batches;
mod wire;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use outpost_security::api::Policy;
use tokio::io::AsyncWriteExt;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use super::connection::Connection;
use super::error::ApiError;
use super::guard::Grant;
use super::policy::POLICIES;
use super::server::{HEAD_TIMEOUT, KEEP_ALIVE};
use super::{Guard, TopicRules};
use batches::BatchThread;
use wire::{Parsed, Request};

/// The effect of an admitted request. It must not block.
pub(crate) type Action = Box<dyn Fn() -> Result<(), ApiError> + Send>;

type Handler = dyn Fn(&str, &TopicRules) -> Result<Action, ApiError> + Send + Sync;

/// A route with one parameter, `{name}`, whose success is 204.
pub struct Shortcut {
    policy: &'static Policy,
    /// The parts of the path around the name.
    path: (&'static str, &'static str),
    handler: Box<Handler>,
}

impl Shortcut {
    /// The handler gets the name. It runs again only when the request, the configuration or the rights have changed.
    pub(crate) fn new(
        method: &str,
        path: &'static str,
        handler: impl Fn(&str, &TopicRules) -> Result<Action, ApiError> + Send + Sync + 'static,
    ) -> Self {
        let policy = POLICIES.iter().find(|one| (one.method, one.path) == (method, path));
        let policy = policy.filter(|policy| policy.devices).expect("a route for devices");
        let path = path.split_once("{name}").expect("a path with a name");
        Self { policy, path, handler: Box::new(handler) }
    }
}

/// Serves a [`Shortcut`] on the connections of one server.
pub(super) struct Front {
    shortcut: Shortcut,
    guard: Arc<Guard>,
    batches: BatchThread,
}

struct Client {
    connection: Connection,
    last: Option<Admitted>,
}

/// A device's request that needs no second check while its grant holds.
struct Admitted {
    request: Box<[u8]>,
    grant: Grant,
    action: Action,
}

/// The state of a connection after one request.
enum Next {
    Kept,
    /// The request is unread.
    ForRouter,
}

impl Front {
    pub fn new(shortcut: Shortcut, guard: Arc<Guard>) -> Arc<Self> {
        Arc::new(Self { shortcut, guard, batches: BatchThread::default() })
    }

    /// Returns the connection at its first request for the router. After an error the connection is closed.
    pub async fn serve(self: Arc<Self>, connection: Connection) -> io::Result<Connection> {
        let mut client = Client { connection, last: None };
        match Box::pin(self.exchange(&mut client, HEAD_TIMEOUT)).await {
            Ok(Next::ForRouter) => return Ok(client.connection),
            Ok(Next::Kept) => {}
            Err(error) => {
                if error.kind() == io::ErrorKind::TimedOut {
                    let _ = Box::pin(client.send(&wire::timed_out(), Instant::now())).await;
                }
                return Err(error);
            }
        }
        // Dropping the set ends the task.
        let mut task = JoinSet::new();
        task.spawn_on(Arc::clone(&self).serve_kept(client), &self.batches.runtime()?);
        let mut connection = task.join_next().await.expect("one task")??;
        connection.move_here();
        Ok(connection)
    }

    async fn serve_kept(self: Arc<Self>, mut client: Client) -> io::Result<Connection> {
        client.connection.move_here();
        while let Next::Kept = self.exchange(&mut client, KEEP_ALIVE).await? {
            self.batches.count_request();
        }
        Ok(client.connection)
    }

    async fn exchange(&self, client: &mut Client, patience: Duration) -> io::Result<Next> {
        let deadline = Instant::now() + patience;
        let (bytes, closes, outcome) = loop {
            let unread = &client.connection.unread;
            if let Some(last) = client.last.as_ref().filter(|last| self.is_repeat(last, unread)) {
                break (last.request.len(), false, (last.action)());
            }
            match wire::parse(unread, &self.shortcut) {
                Parsed::Partial => timeout_at(deadline, client.connection.read_ahead()).await??,
                Parsed::Other => return Ok(Next::ForRouter),
                // Boxed, because its state would stay with each waiting connection.
                Parsed::Whole(it) => {
                    break (it.bytes, it.closes, Box::pin(self.handle(it, client)).await);
                }
            }
        };
        self.guard.requests.count(Some(self.shortcut.policy), outcome.is_ok());
        client.connection.unread.drain(..bytes);
        let closes = closes || client.connection.places.is_crowded();
        client.send(&wire::answer(outcome, closes), deadline + KEEP_ALIVE).await?;
        if closes { Err(io::ErrorKind::ConnectionAborted.into()) } else { Ok(Next::Kept) }
    }

    /// The comparison takes constant time, because a proxy may send the requests of many callers on one connection.
    fn is_repeat(&self, last: &Admitted, unread: &[u8]) -> bool {
        let request = unread.get(..last.request.len());
        request.is_some_and(|request| verify_slices_are_equal(request, &last.request).is_ok())
            && self.guard.holds(&last.grant)
    }

    async fn handle(&self, mut request: Box<Request>, client: &mut Client) -> Result<(), ApiError> {
        request.head.peer_addr = client.connection.remote;
        let (rules, grant) = self.guard.admit_head(&request.head, self.shortcut.policy).await?;
        let action = (self.shortcut.handler)(&request.name, &rules)?;
        let (outcome, request) = (action(), client.connection.unread[..request.bytes].into());
        client.last = grant.map(|grant| Admitted { request, grant, action });
        outcome
    }
}

impl Client {
    async fn send(&mut self, answer: &[u8], deadline: Instant) -> io::Result<()> {
        let write = async {
            self.connection.write_all(answer).await?;
            self.connection.flush().await
        };
        timeout_at(deadline, write).await?
    }
}
