//! The alarms of the whole fleet, from the stored changes of each device.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use outpost_api::features::things::{AlarmEntry, Alarms, ThingEvent};
use outpost_health::{Kind, Thing};

use super::Supervisor;
use super::links::Question;
use crate::http::error::ApiError;
use crate::system::blocking::spawn_blocking;

/// Alarms in the list of the fleet's alarms. Failures that last come before ended ones, and the answer says when there are more.
pub const ALARMS_LISTED_MAX: usize = 200;

const DAY_MS: u64 = 86_400_000;

/// A device that has failed lately, and its failures and recoveries.
type Candidate = (AlarmEntry, Vec<ThingEvent>);

impl Supervisor {
    /// The node that judges a device also has the failures that have ended while its link was down.
    pub(super) async fn alarms(self: &Arc<Self>) -> Result<Alarms, ApiError> {
        let supervisor = Arc::clone(self);
        let read = spawn_blocking(move || supervisor.candidates());
        let (mut candidates, has_more) = read.await.map_err(ApiError::unavailable)?;
        let mut remote = BTreeMap::<String, Vec<usize>>::new();
        for (at, (head, _)) in candidates.iter().enumerate() {
            if let Some(node) =
                head.node.as_ref().filter(|it| **it != self.name && **it != head.name)
            {
                remote.entry(node.clone()).or_default().push(at);
            }
        }
        let names: Vec<&str> = candidates.iter().map(|(head, _)| &*head.name).collect();
        for (at, events) in
            self.ask_judges::<Vec<ThingEvent>>(Question::Events, &names, &remote).await
        {
            // A device that is paused at its node has its failure only here.
            let (head, own) = &mut candidates[at];
            if events.first().is_some_and(|last| is_failure(&last.health) == head.open) {
                *own = events;
            }
        }
        Ok(list(candidates, has_more, self.shard.clock().date_ms()))
    }

    /// The failures and recoveries of the last day, and the last one before. The newest comes first.
    pub(super) fn failures(&self, name: &str, kind: Kind) -> Vec<ThingEvent> {
        let mut changes = self.events(name, kind);
        let since_ms = self.shard.clock().date_ms().saturating_sub(DAY_MS);
        changes.retain(|it| {
            it.attempt == 0
                && (is_failure(&it.health) || (is_failure(&it.was) && it.health == "ok"))
        });
        changes.truncate(changes.partition_point(|it| it.at_ms >= since_ms).max(1));
        changes
    }

    /// Also returns whether there are more of them.
    fn candidates(&self) -> (Vec<Candidate>, bool) {
        let health = self.health();
        let mut things: Vec<Thing<'_>> =
            health.things().filter(|thing| thing.has_failed_lately()).collect();
        things.sort_unstable_by_key(|thing| (!thing.has_open_alarm(), Reverse(thing.since_ms())));
        let has_more = things.len() > ALARMS_LISTED_MAX;
        let head = |thing: &Thing<'_>| {
            let entry = AlarmEntry {
                name: thing.name().to_owned(),
                title: thing.title().map(str::to_owned),
                node: thing.node().map(|node| node.name().to_owned()),
                open: thing.has_open_alarm(),
                event: ThingEvent::default(),
            };
            (entry, thing.kind())
        };
        let heads: Vec<_> = things.iter().take(ALARMS_LISTED_MAX).map(head).collect();
        drop(health);
        let with_events = |(head, kind): (AlarmEntry, Kind)| {
            let events = self.failures(&head.name, kind);
            (head, events)
        };
        (heads.into_iter().map(with_events).collect(), has_more)
    }
}

fn list(candidates: Vec<Candidate>, has_more: bool, now_ms: u64) -> Alarms {
    let since_ms = now_ms.saturating_sub(DAY_MS);
    let mut alarms = Vec::new();
    for (head, changes) in candidates {
        for (at, event) in changes.into_iter().enumerate() {
            let open = head.open && at == 0 && is_failure(&event.health);
            if open || event.at_ms >= since_ms {
                alarms.push(AlarmEntry { open, event, ..head.clone() });
            }
        }
    }
    alarms.sort_by_key(|alarm| (!alarm.open, Reverse(alarm.event.at_ms)));
    let more = has_more || alarms.len() > ALARMS_LISTED_MAX;
    alarms.truncate(ALARMS_LISTED_MAX);
    alarms.sort_by_key(|alarm| Reverse(alarm.event.at_ms));
    Alarms { alarms, more }
}

fn is_failure(state: &str) -> bool {
    matches!(state, "down" | "degraded")
}
