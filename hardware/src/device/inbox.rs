//! Commands and edges on their way to a driver. A command is carried out soon or rejected, never kept for later.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use tracing::warn;

use super::outcomes::{Command, Order, Outcome, Sender};
use super::{Device, Inner};
use crate::BusMessage;
use crate::board::{Edge, Edges};
use crate::driver::COMMAND_BYTES_MAX;

/// Single commands that may wait for one driver. A further one replaces the oldest, which counts in
/// `outpost_hardware_commands_rejected_total`. Lower: bursts lose commands; higher: a slow device lags behind.
pub const COMMANDS_WAITING_MAX: usize = 64;

/// Values that may wait for one driver, with those of Sparkplug commands and of `desired`. A Sparkplug command that does not fit
/// is rejected whole (`outpost_hardware_commands_rejected_total`). Lower: a recipe does not fit; higher: more memory.
pub(super) const VALUES_WAITING_MAX: usize = 1_024;

/// Edges that may wait for one driver. Further edges count in `outpost_hardware_edges_dropped_total`. Lower: a burst
/// loses edges; higher: an oscillating line keeps the device busy with the past.
pub const EDGES_WAITING_MAX: usize = 1_024;

/// Pause before an ended subscription is renewed. Shorter: more attempts while the broker is down; longer: commands are
/// missed after its restart.
const RESUBSCRIBE_PAUSE: Duration = Duration::from_millis(20);

const EXPIRED: &str = "the command is older than command_expiry_s";

const BEFORE_START: &str = "the retained command is from before the device's start";

const UNKNOWN_AGE: &str =
    "the command has waited for an unknown time, so it counts as older than command_expiry_s";

impl Device {
    /// Subscribes at once. The future passes commands on, also over restarts of the broker.
    pub fn listen(self: Arc<Self>) -> impl Future<Output = ()> {
        let filters = [self.config.topic("set"), self.config.set_topic("+")];
        let bus = Arc::clone(&self.context.bus);
        let subscribe = move || filters.each_ref().map(|filter| bus.subscribe(filter));
        let [mut unnamed, mut named] = subscribe();
        async move {
            loop {
                let (message, is_named) = tokio::select! {
                    message = unnamed.recv() => (message, false),
                    message = named.recv() => (message, true),
                };
                if let Some(message) = message {
                    self.handle_message(&message, is_named);
                } else {
                    tokio::time::sleep(RESUBSCRIBE_PAUSE).await;
                    [unnamed, named] = subscribe();
                    self.publish_again();
                }
            }
        }
    }

    fn handle_message(&self, message: &BusMessage, is_named: bool) {
        // An empty message deletes a retained command.
        if message.payload.is_empty() {
            return;
        }
        let inner = &mut *self.inner.lock();
        let lifetime_ms = self.context.now_ms().saturating_sub(self.created_ms);
        // Each start gets the retained commands again. They were sent to an earlier device, and have had their outcome.
        if message.is_retained && message.age_ms > lifetime_ms {
            let why = self.check_age(message.age_ms).err();
            return self.count_rejection(inner, why.unwrap_or(BEFORE_START));
        }
        let named = message.topic.rsplit('/').nth(1).filter(|_| is_named);
        let only = || inner.topics.writable(None).ok().map(|resource| &*resource.name);
        let sender = message.rule.clone().map_or(Sender::Client, Sender::Rule);
        let order = Order {
            correlation: message.correlation.clone(),
            ..Order::new(named.or_else(only).unwrap_or_default(), &message.payload, sender)
        };
        if let Some(why) = &message.refusal {
            return self.reject(inner, &order, None, why);
        }
        if let Ok(command) = self.admit_or_reject(inner, &order, &message.payload, message.age_ms) {
            self.queue(inner, command);
        }
    }

    /// The time that a command of this age has left.
    fn check_age(&self, age_ms: u64) -> Result<u64, &'static str> {
        let too_old = if age_ms == u64::MAX { UNKNOWN_AGE } else { EXPIRED };
        self.config.command_expiry_s.saturating_mul(1_000).checked_sub(age_ms).ok_or(too_old)
    }

    /// Queues the command of a client.
    pub fn command(&self, resource: &str, payload: &[u8]) -> Result<(), String> {
        let inner = &mut *self.inner.lock();
        let order = Order::new(resource, payload, Sender::Client);
        self.admit_or_reject(inner, &order, payload, 0).map(|command| self.queue(inner, command))
    }

    /// Queues all payloads, each for the resource beside it, or none of them.
    pub fn command_all(&self, values: &[(String, String)], age_ms: u64) -> Result<(), String> {
        let inner = &mut *self.inner.lock();
        let order = |(resource, payload): &(String, String)| {
            Order::new(resource, payload.as_bytes(), Sender::Client)
        };
        let admit = |inner: &mut Inner, value: &(String, String)| {
            self.admit(inner, order(value), value.1.as_bytes(), age_ms)
        };
        let count = values.len();
        let waiting = inner.commands.len();
        let commands = if count + waiting > VALUES_WAITING_MAX {
            Err(format!(
                "{waiting} wait already, and {VALUES_WAITING_MAX} may (VALUES_WAITING_MAX); send fewer at a time"
            ))
        } else {
            values.iter().map(|value| admit(inner, value)).collect::<Result<Vec<_>, _>>()
        };
        let why = match commands {
            Ok(commands) => {
                for command in commands {
                    self.queue(inner, Command { is_of_set: count > 1, ..command });
                }
                return Ok(());
            }
            Err(why) if count == 1 => why,
            Err(why) => format!("none of the {count} values was written: {why}"),
        };
        self.count_rejection(inner, &why);
        // The first value stands for the set.
        values
            .iter()
            .take(1)
            .for_each(|it| self.conclude(inner, &order(it), &[], Outcome::Refused(&why)));
        Err(why)
    }

    pub(super) fn queue(&self, inner: &mut Inner, command: Command) {
        let singles = inner.commands.iter().filter(|waiting| !waiting.is_of_set).count();
        let oldest = inner.commands.iter().position(|waiting| !waiting.is_of_set);
        if let Some(oldest) =
            oldest.filter(|_| singles >= COMMANDS_WAITING_MAX && !command.is_of_set)
        {
            self.reject_at(inner, oldest, "newer commands have replaced it (COMMANDS_WAITING_MAX)");
        }
        inner.wishes.replace(&command.order.resource);
        self.note_command(inner, &command.order, &command.value);
        self.note_hand(inner, &command.order.resource, &command.value);
        inner.commands.push_back(command);
        inner.wake();
    }

    /// Puts the command `on_start` before all others, for a new driver.
    pub fn queue_on_start(&self) {
        let inner = &mut *self.inner.lock();
        self.lose_flight(inner, "the driver has restarted");
        if inner.is_resuming {
            return;
        }
        if inner.attempts > 1 {
            self.recall_commands(inner, false);
        }
        let Some(payload) = &self.config.on_start else { return };
        let resource = inner.topics.writable(None).map_or_default(|resource| &*resource.name);
        // The holder of an output decides its value at the start too.
        if inner.outputs.holds.contains_key(resource) {
            return;
        }
        let order = Order::new(resource, payload.as_bytes(), Sender::Start);
        match self.admit(inner, order.clone(), payload.as_bytes(), 0) {
            // It describes the start, however long a crowded line makes it wait.
            Ok(command) => inner.commands.push_front(Command {
                expires_ms: command.expires_ms.saturating_add(u32::MAX.into()),
                ..command
            }),
            Err(why) => self.reject(inner, &order, None, &format!("on_start: {why}")),
        }
    }

    pub(super) fn admit_or_reject(
        &self,
        inner: &mut Inner,
        order: &Order,
        payload: &[u8],
        age_ms: u64,
    ) -> Result<Command, String> {
        self.admit(inner, order.clone(), payload, age_ms).inspect_err(|why| {
            let value = inner.topics.parse(&order.resource, payload).ok();
            let is_free = !inner.outputs.holds.contains_key(&order.resource);
            // The failure must outlast a restart.
            if let (Sender::Rule(_), Some(value), true) = (&order.sender, &value, is_free) {
                self.note_command(inner, order, value);
                if self.check_age(age_ms).is_err() {
                    self.note_expired(inner, order, value);
                }
            }
            self.reject(inner, order, value.as_ref(), why);
        })
    }

    fn admit(
        &self,
        inner: &mut Inner,
        order: Order,
        payload: &[u8],
        age_ms: u64,
    ) -> Result<Command, String> {
        if payload.len() > COMMAND_BYTES_MAX {
            return Err(format!("the command has more than {COMMAND_BYTES_MAX} bytes"));
        }
        let left_ms = self.check_age(age_ms)?;
        let value = inner.topics.parse(&order.resource, payload)?;
        Self::check_holder(inner, &order, &value)?;
        let now_ms = self.context.now_ms();
        let is_tried = inner.health.state().takes_commands()
            || (inner.topics.is_safe(&order.resource, &value) && inner.health.try_soon(now_ms));
        if inner.is_retired || !is_tried {
            return Err(inner.unavailable());
        }
        Ok(Command { order, value, expires_ms: now_ms.saturating_add(left_ms), is_of_set: false })
    }

    /// The next command, once the last one has its outcome. A further command gets a turn of its own, after the neighbours.
    pub fn take_command(&self) -> Option<Command> {
        let inner = &mut *self.inner.lock();
        if inner.outcomes.is_busy {
            return None;
        }
        self.expire_waiting(inner);
        let command = self.take_hold_write(inner).or_else(|| inner.commands.pop_front())?;
        self.handle_taken(inner, &command);
        Some(command)
    }

    pub(super) fn expire_waiting(&self, inner: &mut Inner) {
        let now_ms = self.context.now_ms();
        while let Some(command) = inner.commands.pop_front_if(|first| first.expires_ms < now_ms) {
            self.note_expired(inner, &command.order, &command.value);
            self.reject(inner, &command.order, Some(&command.value), EXPIRED);
        }
    }

    pub(super) fn reject_waiting(&self, inner: &mut Inner) {
        let why = inner.unavailable();
        self.lose_flight(inner, &why);
        while !inner.commands.is_empty() {
            self.reject_at(inner, 0, &why);
        }
    }

    fn reject_at(&self, inner: &mut Inner, place: usize, why: &str) {
        if let Some(Command { order, value, .. }) = inner.commands.remove(place) {
            self.reject(inner, &order, Some(&value), why);
        }
    }

    pub fn edges(self: &Arc<Self>) -> Edges {
        let device = Arc::clone(self);
        Arc::new(move |edge| device.queue_edge(edge))
    }

    fn queue_edge(&self, edge: Edge) {
        let inner = &mut *self.inner.lock();
        let is_full = inner.edges.len() >= EDGES_WAITING_MAX;
        let dropped = u64::from(edge.missed) + u64::from(is_full);
        if dropped > 0 {
            self.context.counters.edges_dropped.fetch_add(dropped, Relaxed);
            if inner.notices.admit("edges", self.context.now_ms()) {
                warn!(
                    device = self.config.name,
                    "dropped edges, in the kernel or at EDGES_WAITING_MAX; raise debounce_ms"
                );
            }
        }
        let replaced =
            inner.edges.pop_if(|_| is_full).map_or(0, |last| last.missed.saturating_add(1));
        inner.edges.push(Edge { missed: edge.missed.saturating_add(replaced), ..edge });
        inner.wake();
    }

    pub fn take_edges(&self) -> Vec<Edge> {
        std::mem::take(&mut self.inner.lock().edges)
    }
}

impl Inner {
    fn unavailable(&self) -> String {
        let state = if self.is_retired { "stopped" } else { self.health.state().name() };
        format!("the device is {state}")
    }
}
