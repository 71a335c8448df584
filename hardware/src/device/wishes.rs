//! Values of a shadow's `desired`. A wish is a command whose sender follows its [outcome](super::outcomes).
//!
//! ```text
//!  Pending ─▶ Settled      the device shows the value, or a later command replaces the wish
//!     ▼          ▲
//!  Failed ───────╯         the command is refused or unconfirmed
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use super::Device;
use super::inbox::VALUES_WAITING_MAX;
use super::outcomes::{Command, Order, Sender};

const PROBLEMS_SHOWN: usize = 5;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fate {
    /// The write has no outcome yet, or an answered write has not been read back.
    Pending,
    Failed(String),
    Settled,
}

#[derive(Debug)]
pub struct Wish {
    payload: String,
    fate: Mutex<Fate>,
}

/// The newest wish of each resource, until it is settled.
#[derive(Default)]
pub(super) struct Wishes(BTreeMap<String, Arc<Wish>>);

impl Wish {
    pub fn payload(&self) -> &str {
        &self.payload
    }

    pub fn fate(&self) -> Fate {
        self.fate.lock().clone()
    }

    pub(super) fn fail(&self, cause: &str) {
        let mut fate = self.fate.lock();
        if *fate == Fate::Pending {
            *fate = Fate::Failed(cause.to_owned());
        }
    }

    pub(super) fn settle(&self) {
        *self.fate.lock() = Fate::Settled;
    }
}

impl Wishes {
    /// A later command has taken the place of the resource's wish.
    pub fn replace(&mut self, resource: &str) {
        self.0.remove(resource).inspect(|wish| wish.settle());
    }

    /// The device shows the value of its last failed command.
    pub fn handle_shown(&mut self, resource: &str) {
        if self.0.get(resource).is_some_and(|wish| matches!(wish.fate(), Fate::Failed(_))) {
            self.replace(resource);
        }
    }

    pub fn give_up(&self, cause: &str) {
        self.0.values().for_each(|wish| wish.fail(cause));
    }

    pub fn problems(&self) -> impl Iterator<Item = String> {
        let problem = |(resource, wish): (&String, &Arc<Wish>)| match wish.fate() {
            Fate::Failed(cause) => Some(format!("desired.{resource} has failed: {cause}")),
            Fate::Pending | Fate::Settled => None,
        };
        self.0.iter().filter_map(problem).take(PROBLEMS_SHOWN)
    }
}

impl Device {
    pub fn wish(&self, resource: &str, payload: &str) -> Arc<Wish> {
        let inner = &mut *self.inner.lock();
        let wish = Arc::new(Wish { payload: payload.into(), fate: Mutex::new(Fate::Pending) });
        let order = Order::new(resource, payload.as_bytes(), Sender::Desired(Arc::clone(&wish)));
        if let Ok(command) = self.admit_or_reject(inner, &order, payload.as_bytes(), 0) {
            let is_of_set = inner.commands.len() < VALUES_WAITING_MAX
                && inner.commands.iter().all(|waiting| waiting.order.resource != resource);
            self.queue(inner, Command { is_of_set, ..command });
        }
        if inner.topics.writable(Some(resource)).is_ok() {
            inner.wishes.replace(resource);
            inner.wishes.0.insert(resource.into(), Arc::clone(&wish));
        }
        wish
    }
}
