//! Connects and disconnects of clients, for one reader in the process.

use std::sync::Arc;

use bytestring::ByteString;
use tokio::sync::mpsc;

use crate::ports::Identity;
use crate::reserved::below_jobs;
use crate::session::SessionId;
use crate::shard::session::slot::SessionSlot;
use crate::shard::{Diagnostics, Sessions};

/// A connected client.
#[derive(Debug)]
pub struct Present {
    pub identity: Identity,
    /// The thing of each of its subscriptions to job notifications.
    pub things: Vec<Arc<str>>,
}

#[derive(Debug)]
pub enum ConnectionChange {
    Opened(Present),
    Closed(ByteString),
    /// A connected client has begun or ended a subscription to the job notifications of a thing.
    Thing {
        client_id: ByteString,
        thing: Arc<str>,
        is_subscribed: bool,
    },
}

impl Diagnostics {
    /// Returns the connected clients, and a channel of all later changes.
    ///
    /// The channel closes when more than `capacity` changes wait or the shard ends. The reader then calls again.
    pub(crate) fn watch_connections(
        &mut self,
        capacity: usize,
        sessions: &Sessions,
    ) -> (Vec<Present>, mpsc::Receiver<ConnectionChange>) {
        let (sender, changes) = mpsc::channel(capacity);
        self.connection_watch = Some(sender);
        let connected = sessions.iter().filter(|(_, slot)| slot.conn.is_some());
        (connected.map(|(_, slot)| present(slot)).collect(), changes)
    }

    pub(crate) fn send_connection_change(
        &mut self,
        session: SessionId,
        is_connected: bool,
        sessions: &Sessions,
    ) {
        self.send_change(
            session,
            |slot| {
                if is_connected {
                    ConnectionChange::Opened(present(slot))
                } else {
                    ConnectionChange::Closed(slot.client_id())
                }
            },
            sessions,
        );
    }

    pub(crate) fn send_subscription_change(
        &mut self,
        session: SessionId,
        filter: &str,
        is_subscribed: bool,
        sessions: &Sessions,
    ) {
        if let Some(thing) = notified_thing(filter)
            && sessions.get(session).is_some_and(|slot| slot.conn.is_some())
        {
            self.send_change(
                session,
                |slot| ConnectionChange::Thing {
                    client_id: slot.client_id(),
                    thing: thing.into(),
                    is_subscribed,
                },
                sessions,
            );
        }
    }

    fn send_change(
        &mut self,
        session: SessionId,
        change: impl FnOnce(&SessionSlot) -> ConnectionChange,
        sessions: &Sessions,
    ) {
        let watch = &mut self.connection_watch;
        watch.take_if(|watch| watch.try_send(change(&sessions[session])).is_err());
    }
}

fn present(slot: &SessionSlot) -> Present {
    let things = slot.subscriptions.iter().filter_map(|(filter, _)| notified_thing(filter));
    Present { identity: slot.identity(), things: things.map(Arc::from).collect() }
}

fn notified_thing(filter: &str) -> Option<&str> {
    let (thing, rest) = below_jobs(filter)?;
    (thing != "+" && matches!(rest, "notify" | "notify-next" | "+" | "#")).then_some(thing)
}
