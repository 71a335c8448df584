//! The open alarms of the whole fleet, and their acknowledgements.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use outpost_api::features::things::{
    AlarmEntry, Alarms, AlarmsQuery, EndedAlarmsQuery, ThingAcknowledgement, ThingEvent,
    ThingsChanged,
};
use outpost_health::{Acknowledgement, OpenAlarm, Thing};
use serde_json::{Value, json};

use super::Supervisor;
use super::acts::row;
use crate::http::error::ApiError;

/// Alarms in the list of the fleet's alarms, and on a page of ended alarms. Open and severe alarms have precedence, and the
/// answer says when there are more.
pub const ALARMS_LISTED_MAX: usize = 200;

/// The registry's rows with the acknowledgements of a device, each a list of [`Stored`]. The first kind is written at members
/// and goes down to the leaves. The second kind stays at its leaf, whose reports carry it up.
pub(super) const ACKNOWLEDGED: [&str; 2] = ["thing/acknowledged/", "thing/acknowledged-here/"];

const DAY_MS: u64 = 86_400_000;

/// The fields of an [`Acknowledgement`].
type Stored = (Option<String>, u64, String, u64);

impl Supervisor {
    /// The first open alarms, and the number of all. The most severe comes first, and then the newest.
    pub(super) async fn open_alarms(
        &self,
        AlarmsQuery { name, site }: &AlarmsQuery,
        limit: usize,
    ) -> (Vec<AlarmEntry>, usize) {
        self.catch_up_profiles().await;
        let health = self.health();
        let is_meant = |thing: &Thing<'_>| {
            name.as_deref().is_none_or(|it| it == thing.name() || Some(it) == thing.title())
                && site.as_deref().is_none_or(|site| site == thing.site())
        };
        let mut all = Vec::new();
        for thing in health.alarmed().filter(is_meant) {
            all.extend(thing.alarms().into_iter().map(|alarm| (thing, alarm)));
        }
        all.sort_by_cached_key(|(_, alarm)| (alarm.severity, Reverse(alarm.began_ms)));
        let count = all.len();
        let is_uncertain = health.date().is_uncertain();
        let first = all.into_iter().take(limit);
        (first.map(|(thing, alarm)| entry(thing, alarm, is_uncertain)).collect(), count)
    }

    /// The open alarms, and the failures and recoveries of the last day.
    pub(super) async fn alarms(self: &Arc<Self>, query: AlarmsQuery) -> Result<Alarms, ApiError> {
        let since_ms = self.shard.clock().date_ms().saturating_sub(DAY_MS);
        let AlarmsQuery { name, site } = query.clone();
        let ended = EndedAlarmsQuery { name, site, limit: Some(ALARMS_LISTED_MAX), after: None };
        let (ends, _) = self.ends_of_members(ended).await?;
        let (mut alarms, open) = self.open_alarms(&query, ALARMS_LISTED_MAX).await;
        for end in ends.iter().filter(|end| end.timestamp >= since_ms) {
            alarms.extend(end.recovery().into_iter().chain(end.alarms()));
        }
        let more = open.max(alarms.len()) > ALARMS_LISTED_MAX;
        alarms.truncate(ALARMS_LISTED_MAX);
        alarms.sort_by_key(|alarm| Reverse(alarm.event.at_ms));
        Ok(Alarms { alarms, more, open: open as u64 })
    }

    pub(super) async fn acknowledge(
        self: &Arc<Self>,
        ThingAcknowledgement { names, condition, alarm }: ThingAcknowledgement,
        by: &str,
    ) -> Result<ThingsChanged, ApiError> {
        let are_named = names.is_some();
        let now_ms = self.shard.clock().date_ms();
        let is_meant = |open: &OpenAlarm| alarm.as_ref().is_none_or(|name| name == open.name());
        let mut rows = BTreeMap::<String, Value>::new();
        for name in self.selected(names, condition, false).await? {
            let mut open = self.health().named(&name).map_or_default(Thing::alarms);
            if open.iter().any(is_meant) {
                open.retain(|open| is_meant(open) || open.acknowledged.is_some());
                let all = open.iter().map(|open| open.acknowledgement(by, now_ms));
                let stored = all.map(|it| (it.check, it.raised_ms, it.by, it.at_ms));
                rows.insert(name, json!(stored.collect::<Vec<Stored>>()));
            } else if are_named {
                let which = alarm.as_ref().map_or_default(|alarm| format!(" {alarm:.240?}"));
                let why = format!("{name:?} has no open alarm{which}; nothing was changed");
                return Err(ApiError::new(409, why));
            }
        }
        let kind = ACKNOWLEDGED[usize::from(self.leaves.is_leaf())];
        let names = rows.keys().cloned().collect();
        self.write_rows(names, &|name| vec![row(kind, name, rows.get(name))]).await
    }

    pub(super) fn acknowledgements<'a>(
        &self,
        names: impl Iterator<Item = &'a str>,
    ) -> Vec<Acknowledgement> {
        let rows =
            names.flat_map(|name| ACKNOWLEDGED.map(|kind| self.row::<Vec<Stored>>(kind, name)));
        let read = |(check, raised_ms, by, at_ms)| Acknowledgement { check, raised_ms, by, at_ms };
        rows.flatten().flatten().map(read).collect()
    }
}

fn entry(thing: Thing<'_>, alarm: OpenAlarm, time_uncertain: bool) -> AlarmEntry {
    let name = alarm.name().to_owned();
    let (acknowledged_by, acknowledged_ms) = alarm.acknowledged.unzip();
    AlarmEntry {
        name: thing.name().to_owned(),
        title: thing.title().map(str::to_owned),
        node: Some(thing.site().to_owned()),
        open: true,
        alarm: name,
        severity: alarm.severity.word().to_owned(),
        site: thing.site().to_owned(),
        labels: thing.labels().clone(),
        began_ms: alarm.began_ms,
        ended_ms: None,
        acknowledged_by,
        acknowledged_ms,
        event: ThingEvent {
            at_ms: alarm.began_ms,
            time_uncertain,
            health: alarm.state.word().to_owned(),
            was: "ok".to_owned(),
            cause: Some(alarm.cause.word().to_owned()),
            text: alarm.text,
            ..ThingEvent::default()
        },
    }
}
