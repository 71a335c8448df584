//! The part of a run that advances the series of a message or a window.

use std::time::Duration;

use outpost_model::node_time::whole_ms;

use super::debounce::{Moment, Wait};
use super::hold::{Held, Hold, Repeat};
use super::planning::SeriesCall;
use super::row::{Key, Memories};
use super::run::Run;
use super::series::Series;
use crate::event::EVENTS;
use crate::expr::Expr;
use crate::limits::STATE_VALUE_BYTES_MAX;
use crate::{Event, Value};

/// The prefix of the events of AWS IoT.
const AWS_EVENTS: &str = "$aws/events/";

impl<'a> Run<'a, '_> {
    /// Each topic has its own series. The events of all clients share their topics, so there each client has one.
    pub(super) fn follow_message(&mut self) {
        let program = self.program;
        let Event { topic, client_id, .. } = *self.scope.event;
        if program.series.is_empty() {
            return;
        }
        let (plain, names) = if is_event(topic) && !client_id.is_empty() {
            (Key::of_client(client_id), client_id)
        } else {
            (Key::of(Key::SERIES, &["".into(), topic.into()]), topic)
        };
        let key = self.of_holder(plain, [names]);
        for call in &program.series {
            if call.partition.is_empty() && key == plain {
                self.migrate(call.slot, key);
            }
            self.follow(call, key, self.scope.event.held);
        }
    }

    /// The next holder of a removed name gets a series of its own, because the last one's could hide its first alarm.
    fn of_holder<'n>(&self, key: Key, names: impl IntoIterator<Item = &'n str>) -> Key {
        let removals = names.into_iter().filter_map(|it| self.scope.host.passed_on_ms(it));
        match removals.filter(|at_ms| *at_ms <= self.scope.event.wall_ms).max() {
            Some(at_ms) => {
                Key::of(Key::SERIES, &[Value::Bytes(key.0[..].into()), Value::Int(at_ms.into())])
            }
            None => key,
        }
    }

    pub(super) fn follow(&mut self, call: &'a SeriesCall, default_key: Key, held: Option<Held>) {
        let key = match &*call.partition {
            [] => default_key,
            partition => {
                let values = self.key_values(partition);
                let names = values.iter().filter_map(|value| match value {
                    Value::Text(text) => Some(&**text),
                    _ => None,
                });
                self.of_holder(Key::of(Key::SERIES, &values), names)
            }
        };
        let counts = call.when.as_ref().is_none_or(|when| self.scope.holds(when));
        let failures = self.scope.failures;
        let value = match call.function {
            _ if !counts => Value::Undefined,
            Series::Lag { .. } | Series::Changed => self.input(&call.args[0]),
            Series::Ewma { .. } | Series::Zscore { .. } => self.number(&call.args[0]),
            Series::Debounce { .. } => self.condition(&call.args[0]),
        };
        self.scope.note_decision(failures);
        if matches!(call.function, Series::Lag { .. }) {
            self.check_size(&value);
        }
        if self.scope.spend_on_equality(&value, &value).is_none() {
            return;
        }
        let now_ms = self.scope.event.wall_ms;
        let known_ms = self.earlier.as_ref().map_or(0, |earlier| earlier.until_ms.min(now_ms));
        let at = self.scope.event.moment.unwrap_or_else(|| self.state.moment_at(now_ms));
        let event = self.scope.event;
        let memory = self.memories(key).entry(call.slot).or_default();
        let mut result = match held {
            _ if matches!(call.function, Series::Debounce { .. })
                && value != Value::Bool(true)
                && event.is_stop() =>
            {
                Wait::end_with_value(memory, at, (0, now_ms));
                false.into()
            }
            Some(held) => call.function.advance_held(memory, value, held, at, (known_ms, now_ms)),
            None => call.function.advance(memory, value, at, now_ms),
        };
        if let Series::Debounce { hold } = call.function {
            if let Some(online) = event.online_for().filter(|_| held.is_none()) {
                Wait::shorten_to(memory, online);
            }
            let is_over = result == Value::Bool(true) && Wait::is_over(memory, hold);
            result = Wait::conclude(memory, is_over).into();
        }
        let rest = call.function.rest(memory);
        if matches!((call.function, &result), (Series::Debounce { .. }, Value::Undefined)) {
            self.scope.host.handle_blind_decision();
        }
        self.scope.slots[call.slot] = match (result, &*call.args) {
            (Value::Undefined, [_, _, default]) => self.scope.eval(default),
            (result, _) => result,
        };
        if let Some(rest) = rest {
            self.repeat_after(at, rest);
        }
    }

    /// Releases up to 0.3 have stored a series for each client. It goes on as the series of the topic if the client cannot have mixed
    /// several devices into it. Otherwise it is dropped, because it could hide the first alarm of a sensor.
    fn migrate(&mut self, slot: usize, key: Key) {
        let plan = self.scope.plan;
        let Event { topic, client_id, .. } = *self.scope.event;
        if client_id.is_empty()
            || plan.filters.iter().any(|filter| is_event(filter.as_str()))
            || self.memories(key).contains_key(&slot)
        {
            return;
        }
        let former = Key::of_client(client_id);
        if self.state.get(former).is_none() {
            return;
        }
        let memory = self.memories(former).remove(&slot);
        let is_own =
            matches!(&*plan.filters, [filter] if is_own_topic(filter.as_str(), topic, client_id));
        self.memories(key).extend(memory.filter(|_| is_own).map(|memory| (slot, memory)));
    }

    fn memories(&mut self, key: Key) -> &mut Memories {
        self.memories.entry(key).or_insert_with(|| {
            let row = self.state.get(key).filter(|row| self.scope.spend(row.len()).is_some());
            row.and_then(|row| minicbor::decode(&row).ok()).unwrap_or_default()
        })
    }

    /// The condition of `debounce`. A failed value of a wired device ends the wait.
    fn condition(&mut self, expr: &'a Expr) -> Value<'a> {
        let value = self.input(expr);
        if self.scope.has_wired() { (value.to_bool() == Some(true)).into() } else { value }
    }

    /// A rule with a window has no repeats, because it would count them as messages.
    fn repeat_after(&mut self, at: Moment, rest: Duration) {
        let Event { topic, client_id, payload, wired, wall_ms, .. } = *self.scope.event;
        let due_ms = wall_ms.saturating_add(whole_ms(rest));
        let is_needed = |hold: &&mut Hold| {
            hold.held != Held::Shadow
                && due_ms < hold.repeat.as_ref().map_or(hold.until_ms, |repeat| repeat.due_ms)
        };
        if self.program.grouping.is_none()
            && payload.len() <= STATE_VALUE_BYTES_MAX
            && let Some(hold) = self.hold.as_mut().filter(is_needed)
        {
            hold.repeat = Some(Repeat {
                due_ms,
                topic: topic.into(),
                client_id: client_id.into(),
                payload: payload.into(),
                wired,
                moment: Some(at.after(rest)),
            });
        }
    }
}

fn is_event(topic: &str) -> bool {
    topic.starts_with(EVENTS) || topic.starts_with(AWS_EVENTS)
}

/// Whether the filter has no wildcard, or its last one stands for the client id.
fn is_own_topic(filter: &str, topic: &str, client_id: &str) -> bool {
    let mut levels = topic.split('/');
    let mut open = None;
    for pattern in filter.split('/') {
        match pattern {
            "#" => open = Some(levels.next_back()),
            "+" => open = Some(levels.next()),
            _ => _ = levels.next(),
        }
    }
    open.is_none_or(|level| level == Some(client_id))
}
