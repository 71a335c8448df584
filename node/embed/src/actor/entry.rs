//! A spawned actor over all its lives: the facts that its lives, its stop and the list of problems share.

use std::sync::Arc;

use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use super::attempts::Attempts;
use super::failed_deltas::FailedDeltas;
use super::inbox::Inbox;
use super::timers::Timers;
use crate::{Client, Mailbox};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Running,
    /// The actor takes no further message.
    Stopping,
    /// The handler is dropped wherever it waits. The actor's `stop` still runs.
    CutOff,
    /// The actor is dropped wherever it waits.
    Aborted,
}

pub(super) struct Entry {
    pub(super) name: String,
    /// Counts up with each spawn.
    pub(super) number: u64,
    pub(super) mailbox: Arc<Mailbox>,
    /// Its name is the client id of the mailbox.
    pub(super) client: Client,
    pub(super) inbox: Arc<tokio::sync::Mutex<Inbox>>,
    /// The reason why the mailbox does not work.
    pub(super) trouble: Arc<Mutex<Option<String>>>,
    pub(super) phase: watch::Sender<Phase>,
    /// The first `start` has ended, with any result.
    pub(super) has_tried: watch::Sender<bool>,
    /// `start` has succeeded, and the life has neither failed nor come to its stop.
    pub(super) is_serving: watch::Sender<bool>,
    /// The method of the actor that runs now, and the time of the call.
    pub(super) call: Mutex<Option<(&'static str, Instant)>>,
    pub(super) timers: Mutex<Timers>,
    pub(super) failed_deltas: Mutex<FailedDeltas>,
}

impl Entry {
    pub(super) fn new(
        (name, number): (String, u64),
        mailbox: Mailbox,
        client: Client,
        attempts: Attempts,
    ) -> Self {
        let mailbox = Arc::new(mailbox);
        let trouble = Arc::default();
        let inbox =
            Inbox::new(client.clone(), Arc::clone(&mailbox), attempts, Arc::clone(&trouble));
        Self {
            name,
            number,
            mailbox,
            client,
            inbox: Arc::new(tokio::sync::Mutex::new(inbox)),
            trouble,
            phase: watch::Sender::new(Phase::Running),
            has_tried: watch::Sender::new(false),
            is_serving: watch::Sender::new(false),
            call: Mutex::default(),
            timers: Mutex::default(),
            failed_deltas: Mutex::default(),
        }
    }

    pub(super) fn parent(&self) -> Option<&str> {
        self.name.rsplit_once('/').map(|(parent, _)| parent)
    }

    pub(super) fn advance_to(&self, next: Phase) {
        self.phase.send_modify(|phase| *phase = next.max(*phase));
    }

    /// `None`: the actor has reached this phase first.
    pub(super) async fn until<T>(&self, end: Phase, work: impl Future<Output = T>) -> Option<T> {
        let mut phase = self.phase.subscribe();
        tokio::select! {
            biased;
            () = phase.wait_for(|phase| *phase >= end).map(drop) => None,
            result = work => Some(result),
        }
    }
}
