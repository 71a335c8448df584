//! The alarms that have ended. The shard stores each event that ends an alarm, at the device's node and at the hub of its leaf.
//! A list joins the rows of all members.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::join_all;
use outpost_actors::shard::{ENDED_ALARM_ROWS, ended_alarms_from};
use outpost_api::features::things::{AlarmEntry, EndedAlarms, EndedAlarmsQuery, ThingEvent};
use outpost_health::{Kind, OpenAlarm};
use outpost_model::Date;
use outpost_store::{ReadError, Space, Store};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};

use super::Supervisor;
use super::alarms::ALARMS_LISTED_MAX;
use super::links::{Question, SUBJECT};
use crate::http::error::ApiError;
use crate::leaves::Role;
use crate::system::blocking::spawn_blocking;

/// Bytes of the ended alarms at one node, about 350 for each. Above the limit the oldest alarms go before their 90 days have
/// passed (`outpost_fleet_ended_alarms_dropped_total`).
pub const ENDED_ALARMS_BYTES_MAX: usize = 32 << 20;

const KEPT_MS: u64 = 90 * 86_400_000;

const TRIM_EVERY: Duration = Duration::from_mins(10);

/// Rows in one read, and in one deletion.
const PAGE_ROWS: usize = 500;

const USUAL_LIMIT: usize = 100;

const ANSWER_WAIT: Duration = Duration::from_secs(2);

/// An event that has ended alarms. Its JSON form is that of a row, and part of the wire between nodes.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct End {
    /// The key of the row without its prefix, in hex.
    key: String,
    device: String,
    title: Option<String>,
    site: String,
    labels: BTreeMap<String, String>,
    state: String,
    text: String,
    ended: Vec<Ended>,
    pub timestamp: u64,
    time_uncertain: bool,
}

/// An item of the column `ended`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Ended {
    alarm: String,
    state: String,
    cause: String,
    severity: String,
    text: String,
    began: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    acknowledged_by: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    acknowledged_at: Option<u64>,
}

impl Supervisor {
    pub(super) async fn ended_alarms(
        self: &Arc<Self>,
        query: EndedAlarmsQuery,
    ) -> Result<EndedAlarms, ApiError> {
        let limit = query.limit.unwrap_or(USUAL_LIMIT);
        if !(1..=ALARMS_LISTED_MAX).contains(&limit) {
            let why = format!("limit is 1 to {ALARMS_LISTED_MAX} (ALARMS_LISTED_MAX)");
            return Err(ApiError::bad_request(why));
        }
        if query.after.as_ref().is_some_and(|after| hex::decode(after).is_err()) {
            return Err(ApiError::bad_request("after is the `next` of the page before"));
        }
        let (ends, missing) = self.ends_of_members(query).await?;
        let next = ends.last().filter(|_| ends.len() == limit).map(|end| end.key.clone());
        Ok(EndedAlarms { alarms: ends.iter().flat_map(End::alarms).collect(), next, missing })
    }

    /// The newest comes first. Also returns the members without an answer.
    pub(super) async fn ends_of_members(
        &self,
        mut query: EndedAlarmsQuery,
    ) -> Result<(Vec<End>, Vec<String>), ApiError> {
        // A row has the title of its time. A title that several devices have stays, and finds the rows of all.
        _ = self.replace_titles(query.name.as_mut_slice());
        let limit = query.limit.unwrap_or(USUAL_LIMIT);
        let question = json!(Question::Ended(query.clone()));
        let (linked, mut missing) = self.other_members();
        let ask = async |member: &String| {
            let asked = self.peers.ask(BTreeSet::from([member.clone()]), SUBJECT, &question);
            let (_, answer) = timeout(ANSWER_WAIT, asked).await.ok()?.pop()?;
            serde_json::from_value::<Vec<End>>(answer).ok()
        };
        let answers = join_all(linked.iter().map(ask).collect::<Vec<_>>()).await;
        let mut ends = self.own_ends(query).await?;
        for (member, answer) in linked.into_iter().zip(answers) {
            missing.extend(answer.is_none().then_some(member));
            ends.extend(answer.unwrap_or_default());
        }
        ends.sort_by(|one, other| one.key.cmp(&other.key));
        ends.truncate(limit);
        Ok((ends, missing))
    }

    pub(super) async fn own_ends(&self, query: EndedAlarmsQuery) -> Result<Vec<End>, ApiError> {
        let store = self.store.upgrade().ok_or_else(|| ApiError::unavailable("the node stops"))?;
        let date = self.health().date();
        let read = spawn_blocking(move || read(&*store, &query, date));
        read.await.map_err(ApiError::unavailable)?.map_err(ApiError::unavailable)
    }

    pub(super) async fn trim_ended_alarms(&self) {
        loop {
            sleep(TRIM_EVERY).await;
            let Some(store) = self.store.upgrade() else { return };
            let date = self.health().date();
            let found = spawn_blocking(move || surplus(&*store, date, ENDED_ALARMS_BYTES_MAX));
            let Ok(Ok((keys, early))) = found.await else {
                debug!("the ended alarms are unreadable");
                continue;
            };
            if early > 0 && self.ended_alarms_dropped.fetch_add(early, Relaxed) == 0 {
                warn!(
                    "ENDED_ALARMS_BYTES_MAX is reached: ended alarms are kept for less than 90 days"
                );
            }
            for page in keys.chunks(PAGE_ROWS) {
                let rows = page.iter().map(|key| (key.clone(), None)).collect();
                // After a failure, the next pass finds the rows again.
                _ = self
                    .shard
                    .with_durable(|shard, now| shard.write_health(rows, vec![], now))
                    .await;
            }
        }
    }

    /// Those with a link, and those without one.
    fn other_members(&self) -> (Vec<String>, Vec<String>) {
        let health = self.health();
        let links = self.links.lock();
        let members = links.values().filter(|link| matches!(link.peer().role, Role::Member));
        let linked: Vec<String> = members.map(|link| link.peer().name.clone()).collect();
        let nodes = health.things().filter(|thing| thing.kind() == Kind::Node);
        let absent = nodes.map(|node| node.name().to_owned()).filter(|name| {
            *name != self.name && !linked.contains(name) && self.leaves.get(name).is_none()
        });
        let absent = absent.collect();
        (linked, absent)
    }
}

impl End {
    pub fn alarms(&self) -> impl Iterator<Item = AlarmEntry> {
        self.ended.iter().map(|ended| AlarmEntry {
            name: self.device.clone(),
            title: self.title.clone(),
            node: Some(self.site.clone()),
            open: false,
            alarm: ended.alarm.clone(),
            severity: ended.severity.clone(),
            site: self.site.clone(),
            labels: self.labels.clone(),
            began_ms: ended.began,
            ended_ms: Some(self.timestamp),
            acknowledged_by: ended.acknowledged_by.clone(),
            acknowledged_ms: ended.acknowledged_at,
            event: ThingEvent {
                at_ms: ended.began,
                time_uncertain: self.time_uncertain,
                health: ended.state.clone(),
                was: "ok".to_owned(),
                cause: Some(ended.cause.clone()),
                text: ended.text.clone(),
                ..ThingEvent::default()
            },
        })
    }

    /// `None`: the device still has another alarm.
    pub fn recovery(&self) -> Option<AlarmEntry> {
        let last = self.alarms().next().filter(|_| self.state == "ok")?;
        let event = ThingEvent {
            at_ms: self.timestamp,
            health: self.state.clone(),
            was: last.event.health.clone(),
            cause: None,
            text: self.text.clone(),
            ..last.event.clone()
        };
        Some(AlarmEntry { event, ..last })
    }

    /// An uncertain date may be decades early, so only the limit in bytes drops such a row.
    fn has_expired(&self, now: Date) -> bool {
        let is_old = self.timestamp.saturating_add(KEPT_MS) < now.unix_ms();
        is_old && !self.time_uncertain && !now.is_uncertain()
    }

    fn matches(&self, EndedAlarmsQuery { name, site, .. }: &EndedAlarmsQuery) -> bool {
        name.as_ref().is_none_or(|it| *it == self.device || Some(it) == self.title.as_ref())
            && site.as_ref().is_none_or(|site| *site == self.site)
    }
}

impl Ended {
    pub fn of(alarm: &OpenAlarm) -> Self {
        let (acknowledged_by, acknowledged_at) = alarm.acknowledged.clone().unzip();
        Self {
            alarm: alarm.name().to_owned(),
            state: alarm.state.word().to_owned(),
            cause: alarm.cause.word().to_owned(),
            severity: alarm.severity.word().to_owned(),
            text: alarm.text.clone(),
            began: alarm.began_ms,
            acknowledged_by,
            acknowledged_at,
        }
    }
}

fn read(store: &dyn Store, query: &EndedAlarmsQuery, now: Date) -> Result<Vec<End>, ReadError> {
    let limit = query.limit.unwrap_or(USUAL_LIMIT).min(ALARMS_LISTED_MAX);
    let after = query.after.as_ref().and_then(|after| hex::decode(after).ok());
    let mut from = after.map_or_default(|after| [ENDED_ALARM_ROWS, &after, &[0]].concat());
    // A search for a word of the name spares the parsing of nearly all other rows. JSON escapes no letter or digit.
    let name = query.name.as_ref().or(query.site.as_ref()).map_or("", String::as_str);
    let word = name.split(|it: char| !it.is_ascii_alphanumeric()).max_by_key(|word| word.len());
    let may_match =
        |row: &[u8]| str::from_utf8(row).is_ok_and(|it| it.contains(word.unwrap_or("")));
    let mut ends = Vec::new();
    while ends.len() < limit {
        let rows = store.scan(Space::Meta, ENDED_ALARM_ROWS, &from, PAGE_ROWS)?;
        let Some((last, _)) = rows.last() else { break };
        from = [last, &[0][..]].concat();
        let candidates = rows.iter().filter(|(_, row)| may_match(row));
        let all = candidates.filter_map(|(key, row)| {
            let key = hex::encode(&key[ENDED_ALARM_ROWS.len()..]);
            Some(End { key, ..serde_json::from_slice(row).ok()? })
        });
        let room = limit - ends.len();
        ends.extend(all.filter(|end| end.matches(query) && !end.has_expired(now)).take(room));
    }
    Ok(ends)
}

/// The keys to delete, and how many of their rows have not expired.
fn surplus(
    store: &dyn Store,
    now: Date,
    bytes_max: usize,
) -> Result<(Vec<Vec<u8>>, u64), ReadError> {
    let old_from = ended_alarms_from(now.unix_ms().saturating_sub(KEPT_MS));
    let mut keys = Vec::new();
    let mut early = 0;
    let mut bytes = 0;
    store.visit(Space::Meta, ENDED_ALARM_ROWS, &mut |key, row| {
        let is_over =
            || serde_json::from_slice::<End>(row).ok().is_none_or(|it| it.has_expired(now));
        let has_expired = *key >= *old_from && is_over();
        bytes += if has_expired { 0 } else { key.len() + row.len() };
        early += u64::from(bytes > bytes_max && !has_expired);
        keys.extend((has_expired || bytes > bytes_max).then(|| key.to_vec()));
    })?;
    Ok((keys, early))
}

#[cfg(test)]
mod tests {
    use outpost_store::{MemoryStore, Op};

    use super::*;

    const DAY_MS: u64 = 86_400_000;

    #[test]
    fn an_alarm_is_kept_for_90_days_within_the_limit() {
        let store = MemoryStore::new(1);
        let mut batch = Vec::new();
        for day in [109, 111, 199] {
            let row = json!({ "device": format!("day {day}"), "timestamp": day * DAY_MS });
            batch.push(Op::Put(
                Space::Meta,
                ended_alarms_from(day * DAY_MS).into(),
                row.to_string().into(),
            ));
        }
        store.sync_to(store.submit(batch).unwrap());
        let now = Date::new(200 * DAY_MS, false);
        let page = |after| {
            let query = EndedAlarmsQuery { after, limit: Some(1), ..Default::default() };
            read(&store, &query, now).unwrap().pop()
        };
        let pages = std::iter::successors(page(None), |end| page(Some(end.key.clone())));
        assert_eq!(pages.map(|end| end.device).collect::<Vec<_>>(), ["day 199", "day 111"]);

        let keys = |days: &[u64]| days.iter().map(|day| ended_alarms_from(day * DAY_MS)).collect();
        assert_eq!(surplus(&store, now, 1_000).unwrap(), (keys(&[109]), 0));
        assert_eq!(surplus(&store, now, 100).unwrap(), (keys(&[111, 109]), 1));
        let doubtful = Date::new(900 * DAY_MS, true);
        assert_eq!(surplus(&store, doubtful, 1_000).unwrap(), (keys(&[]), 0));
    }
}
