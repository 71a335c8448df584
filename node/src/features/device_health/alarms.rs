//! The alarms of the whole fleet, from the stored changes of each device.

use std::cmp::Reverse;
use std::sync::Arc;

use outpost_api::features::things::{AlarmEntry, Alarms, ThingEvent};
use outpost_health::Thing;

use super::Supervisor;
use crate::http::error::ApiError;
use crate::system::blocking::spawn_blocking;
use crate::system::clock;

/// Alarms in the list of the fleet's alarms. Failures that last come before ended ones, and the answer says when there are more.
pub const ALARMS_LISTED_MAX: usize = 200;

const DAY_MS: u64 = 86_400_000;

impl Supervisor {
    pub(super) async fn alarms(self: &Arc<Self>) -> Result<Alarms, ApiError> {
        let supervisor = Arc::clone(self);
        spawn_blocking(move || supervisor.read_alarms()).await.map_err(ApiError::unavailable)
    }

    fn read_alarms(&self) -> Alarms {
        let health = self.health();
        let mut things: Vec<Thing<'_>> =
            health.things().filter(|thing| thing.has_failed_lately()).collect();
        things.sort_unstable_by_key(|thing| {
            (!thing.verdict().is_failure(), Reverse(thing.since_ms()))
        });
        let has_more = things.len() > ALARMS_LISTED_MAX;
        let head = |thing: &Thing<'_>| {
            let entry = AlarmEntry {
                name: thing.name().to_owned(),
                title: thing.title().map(str::to_owned),
                node: thing.node().map(|node| node.name().to_owned()),
                open: thing.verdict().is_failure(),
                event: ThingEvent::default(),
            };
            (entry, thing.kind())
        };
        let heads: Vec<_> = things.iter().take(ALARMS_LISTED_MAX).map(head).collect();
        drop(health);
        let is_failure = |state: &str| matches!(state, "down" | "degraded");
        let (since_ms, mut alarms) = (clock::now().wall_ms.saturating_sub(DAY_MS), Vec::new());
        for (head, kind) in heads {
            let mut changes = self.events(&head.name, kind);
            changes.retain(|it| {
                it.attempt == 0
                    && (is_failure(&it.health) || (is_failure(&it.was) && it.health == "ok"))
            });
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
}
