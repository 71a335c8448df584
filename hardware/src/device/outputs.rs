//! What a device remembers about its outputs over restarts and edits: the holds, and the last commands of rules.

use std::collections::BTreeMap;

use outpost_peripherals::hold::{Hand, HandKind, Hold, Level, Memory};
use serde::{Deserialize, Serialize};
use tracing::warn;

use super::outcomes::{Order, Sender};
use super::{Device, Inner};
use crate::Value;

/// The time in which a rule may command a pin again after a reset, before the difference is a problem.
const RESET_NOTICE_MS: u64 = 10_000;

const PIN_RESET: &str = "a client had set it, and the pin has since returned to its initial state";

#[derive(Default)]
pub(super) struct Outputs {
    pub holds: BTreeMap<String, Held>,
    /// The last command of each resource, if a rule has sent it. A pin keeps it while it differs from `initial`, and any other
    /// resource until it is confirmed.
    commands: BTreeMap<String, RuleCommand>,
    /// The row as the store has it. `None` until the row is read.
    stored: Option<Row>,
}

pub(super) struct Held {
    pub rule: String,
    pub insists: bool,
    pub hold: Hold<Value>,
    /// The kind of the trouble that the log has last had.
    pub logged: Option<&'static str>,
}

/// All values are payloads.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Row {
    holds: BTreeMap<String, StoredHold>,
    commands: BTreeMap<String, RuleCommand>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct StoredHold {
    rule: String,
    insists: bool,
    /// The cause, and its kind.
    hand: Option<(String, HandKind)>,
    /// The written value, and its reading.
    running: Option<[String; 2]>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct RuleCommand {
    rule: String,
    payload: String,
}

impl Outputs {
    pub fn is_open(&self) -> bool {
        self.stored.is_some()
    }

    pub fn handle_answered(&mut self, resource: &str, expected: Option<Value>) {
        if let Some(held) = self.holds.get_mut(resource) {
            held.hold.handle_answered(expected);
        }
    }

    pub fn handle_missed(&mut self, resource: &str) {
        if let Some(held) = self.holds.get_mut(resource) {
            held.hold.handle_missed();
        }
    }

    /// The resource has the value of its last command.
    pub fn handle_done(&mut self, resource: &str, is_pin: bool) {
        if !is_pin {
            self.forget_command(resource);
        }
    }

    pub fn forget_command(&mut self, resource: &str) {
        self.commands.remove(resource);
    }

    fn row(&self) -> Row {
        let stored = |(resource, held): (&String, &Held)| {
            let Memory { hand, running } = held.hold.memory();
            let hold = StoredHold {
                rule: held.rule.clone(),
                insists: held.insists,
                hand: hand.map(|hand| (hand.cause, hand.kind)),
                running: running.map(|level| [level.value, level.reading].map(|it| it.to_string())),
            };
            (resource.clone(), hold)
        };
        Row { holds: self.holds.iter().map(stored).collect(), commands: self.commands.clone() }
    }
}

impl Device {
    /// Reads the row, when the last device of this name has ended. Until that succeeds, no hold writes.
    pub(super) fn open_outputs(&self, inner: &mut Inner) {
        if inner.outputs.is_open() {
            return;
        }
        let row = match self.read_row() {
            Ok(row) => row,
            Err(cause) if inner.notices.admit("outputs", self.context.now_ms()) => {
                return warn!(device = self.config.name, cause, "no rule can hold its outputs");
            }
            Err(_) => return,
        };
        for (resource, stored) in &row.holds {
            let parse = |text: &String| inner.topics.parse(resource, text.as_bytes()).ok();
            let running = stored.running.as_ref().and_then(|[value, reading]| {
                Some(Level { value: parse(value)?, reading: parse(reading)? })
            });
            let hand = stored.hand.clone().map(|(cause, kind)| match kind {
                HandKind::Set if inner.topics.is_pin(resource) => {
                    Hand { cause: PIN_RESET.to_owned(), kind: HandKind::Unit }
                }
                kind => Hand { cause, kind },
            });
            let holder = (&*stored.rule, stored.insists);
            // An edit may have removed the resource or its safe value.
            _ = self.begin_hold(inner, resource, holder, Memory { hand, running });
        }
        inner.outputs.commands.clone_from(&row.commands);
        inner.outputs.stored = Some(row);
        self.recall_commands(inner, true);
    }

    /// Notes a new command for a resource, which replaces the last one.
    pub(super) fn note_command(&self, inner: &mut Inner, order: &Order, value: &Value) {
        let resource = &order.resource;
        inner.outputs.forget_command(resource);
        let (Sender::Rule(rule), Ok(level)) = (&order.sender, inner.topics.level(resource, value))
        else {
            return;
        };
        let after_restart = inner.topics.initial(resource).or(inner.topics.current(resource));
        if after_restart != Some(&level) {
            let command = RuleCommand { rule: rule.clone(), payload: level.to_string() };
            inner.outputs.commands.insert(resource.clone(), command);
            self.store_outputs(inner);
        }
    }

    /// The command of a rule has come too late. The next reading may decide anew, because only the node switches a pin.
    pub(super) fn note_expired(&self, inner: &Inner, order: &Order, value: &Value) {
        if let Sender::Rule(rule) = &order.sender
            && inner.topics.is_pin(&order.resource)
            && inner.topics.level(&order.resource, value).is_ok()
        {
            self.context.resets.lock().insert(rule.clone());
        }
    }

    /// Lists the commands that a new driver lacks, and tells the rules of pins. `is_start`: other commands have lost their outcome.
    pub(super) fn recall_commands(&self, inner: &mut Inner, is_start: bool) {
        for (resource, RuleCommand { rule, payload }) in &inner.outputs.commands {
            let Ok(value) = inner.topics.parse(resource, payload.as_bytes()) else { continue };
            let what = if inner.topics.is_pin(resource) {
                self.context.resets.lock().insert(rule.clone());
                "no longer holds, because the pin has returned to its initial state"
            } else if is_start {
                "is unconfirmed: the device has stopped before it showed the value"
            } else {
                continue;
            };
            let order = Order::new(resource, payload.as_bytes(), Sender::Rule(rule.clone()));
            let listed_from_ms = self.context.now_ms() + RESET_NOTICE_MS;
            inner.outcomes.add_failure(&order, value, what, listed_from_ms);
        }
    }

    /// Hands a changed row to the store, and does not wait for the disk.
    pub(super) fn store_outputs(&self, inner: &mut Inner) {
        let row = inner.outputs.row();
        if inner.outputs.stored.as_ref().is_none_or(|stored| *stored == row) {
            return;
        }
        let name = &self.config.name;
        let bytes = (row != Row::default()).then(|| serde_json::to_vec(&row).expect("only texts"));
        self.context.outputs.lock().insert(name.clone(), row.clone());
        if self.context.bus.store_outputs(name, bytes).is_ok() {
            inner.outputs.stored = Some(row);
        } else if inner.notices.admit("outputs", self.context.now_ms()) {
            warn!(
                device = name,
                "the store takes no state of its outputs; a restart would lose it"
            );
        }
    }

    /// For a device that is deleted.
    pub(super) fn forget_outputs(&self, inner: &mut Inner) {
        inner.outputs.holds.clear();
        inner.outputs.commands.clear();
        self.store_outputs(inner);
    }

    fn read_row(&self) -> Result<Row, String> {
        if let Some(newest) = self.context.outputs.lock().get(&self.config.name) {
            return Ok(newest.clone());
        }
        let Some(bytes) = self.context.bus.outputs(&self.config.name)? else {
            return Ok(Row::default());
        };
        serde_json::from_slice(&bytes).map_err(|why| format!("the stored state is damaged: {why}"))
    }
}
