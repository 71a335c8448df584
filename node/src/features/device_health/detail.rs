//! One device with all that the node knows: its verdict, its connections, its shadow and its past.

use std::collections::BTreeSet;
use std::time::Duration;

use outpost_actors::shard::Source as Origin;
use outpost_api::clients::{ClientDetail, Refusal};
use outpost_api::features::devices::DeviceInfo;
use outpost_api::features::things::{ThingDetail, ThingEvent, ThingFact, WaitingValue};
use outpost_api::why::SourceExplanation;
use outpost_health::{
    CHANGES_KEPT_MAX, Cause, Change, Kind, Source, change_rows, differences, duration,
};
use outpost_model::Date;
use outpost_shadow::ShadowKey;
use outpost_store::{Space, Store};
use serde_json::json;

use super::Supervisor;
use super::links::{Question, SUBJECT};
use super::values::first_value;
use crate::auth::devices::describe as describe_credential;
use crate::http::IntoApi;
use crate::shadow::Look;
use crate::system::clock;

/// Children that a parent lists as given up, and client ids of one device.
const NAMES_SHOWN: usize = 100;

/// The wait for the node that judges a device. Without its answer the page has what this node knows.
const ANSWER_WAIT: Duration = Duration::from_secs(2);

impl Supervisor {
    /// Asks the node that judges the device. If no node is known to, all linked nodes are asked.
    pub(super) async fn detail(&self, name: &str) -> Option<ThingDetail> {
        self.catch_up_profiles().await;
        let own = self.own_detail(name).await;
        let mut nodes: BTreeSet<String> =
            self.links.lock().values().map(|link| link.peer().name.clone()).collect();
        if let Some(judge) = own.as_ref().and_then(|own| own.thing.node.as_ref()) {
            nodes.extend(self.leaves.get(judge).map(|leaf| leaf.name.clone()));
            nodes.retain(|node| node == judge && name != judge);
        }
        let question = json!(Question::Detail(name.to_owned()));
        let answers =
            tokio::time::timeout(ANSWER_WAIT, self.peers.ask(nodes, SUBJECT, &question)).await;
        let answers = answers.unwrap_or_default().into_iter();
        let theirs = answers.filter_map(|(_, answer)| {
            serde_json::from_value::<Option<ThingDetail>>(answer).ok()?
        });
        match (theirs.max_by_key(|theirs| theirs.last_seen_ms), own) {
            (Some(mut theirs), Some(own)) => {
                // A leaf may know the device under a shorter name.
                theirs.thing.name = own.thing.name;
                theirs.credential = own.credential;
                Some(theirs)
            }
            (theirs, own) => theirs.or(own),
        }
    }

    pub(super) async fn own_detail(&self, name: &str) -> Option<ThingDetail> {
        let (mut detail, kind) = self.judged(name)?;
        let name = &detail.thing.name.clone();
        detail.events = self.events(name, kind);
        if kind == Kind::Device {
            detail.credential = self.credential(name);
        }
        let keys = detail.has_shadow.then(|| ShadowKey::classic(name)).into_iter().collect();
        if let Some(glance) = self.look(Look::At(keys)).await.and_then(|mut all| all.pop()) {
            detail.thing.value = detail
                .thing
                .value
                .take()
                .or_else(|| first_value(&glance.state, &detail.thing.health));
            let waiting = differences(&glance.delta, &glance.state["reported"]).into_iter();
            detail.waiting = waiting
                .map(|one| WaitingValue {
                    key: one.key,
                    desired: one.desired.clone(),
                    reported: one.reported.clone(),
                })
                .collect();
        }
        let client_id = detail.client_ids.first().cloned();
        let name = name.to_owned();
        let found = self.shard.with(move |shard, now| {
            let client = client_id.and_then(|id| shard.client(&id, now));
            (client, shard.why_source(Origin::User(&name), now), shard.refusals_about(&name))
        });
        if let Ok((client, of_user, of_client)) = found.await {
            let of_user: SourceExplanation = of_user.into_api();
            let of_client: Vec<Refusal> = of_client.into_api();
            let client: Option<ClientDetail> = client.into_api();
            add_facts(&mut detail, client.as_ref(), of_user.recent.iter().chain(&of_client));
        }
        Some(detail)
    }

    fn judged(&self, name: &str) -> Option<(ThingDetail, Kind)> {
        let watches = self.watches();
        let health = self.health();
        let thing = health.named(name)?;
        let (limit, limit_ms) = thing.limit();
        let children = health.things().take(if thing.children() > 0 { usize::MAX } else { 0 });
        let children =
            children.filter(|child| child.parent().is_some_and(|parent| parent.id == thing.id));
        let given_up = children.filter(|child| child.has_given_up()).take(NAMES_SHOWN);
        let readings = self.readings(thing);
        let facts = self.listener.lock().facts_of(name).into_iter();
        let prefix = self.listener.lock().prefix().to_owned();
        let watched = self.listener.lock().watched_name_of(name).to_owned();
        let topic = watches.of_thing(thing).find_map(|watch| watch.topic_of(&watched, &prefix));
        let detail = ThingDetail {
            thing: self.describe(thing),
            now_ms: Some(health.date().unix_ms()),
            time_uncertain: health.date().is_uncertain(),
            readings,
            facts: facts.map(|(name, text)| ThingFact { name: name.to_owned(), text }).collect(),
            verdict: thing.sentence(),
            remedy: thing.remedy().to_owned(),
            next_attempt_ms: thing.next_attempt_ms(),
            last_seen_ms: thing
                .last_seen_ms()
                .filter(|_| !thing.is_remote() || thing.silent_s().is_some()),
            pace_s: thing.period_ms().map(|ms| ms as f64 / 1e3),
            silent_after_s: limit_ms.map(|ms| ms.div_ceil(1_000)),
            limit: limit.word().to_owned(),
            steady: thing.is_steady(),
            breaks: thing.breaks(),
            parent_health: thing.parent().map(|parent| parent.verdict().state.word().to_owned()),
            parent_title: thing.parent().and_then(|parent| parent.title().map(str::to_owned)),
            children: thing.children(),
            given_up: given_up.map(|child| child.name().to_owned()).collect(),
            client_ids: thing.client_ids().into_iter().take(NAMES_SHOWN).collect(),
            topic: topic.filter(|_| !thing.has_source(Source::Hardware)),
            has_shadow: thing.has_source(Source::Shadow),
            waiting_since_ms: thing.waiting_since_ms(),
            ..ThingDetail::default()
        };
        Some((detail, thing.kind()))
    }

    fn credential(&self, name: &str) -> Option<DeviceInfo> {
        self.devices.with_file(&*self.devices.content()?, |fleet| {
            fleet.find(name).map(|(device, source)| describe_credential(name, &device, source))
        })
    }

    /// The newest first.
    pub(super) fn events(&self, name: &str, kind: Kind) -> Vec<ThingEvent> {
        let prefix = change_rows(name, kind);
        let rows = self
            .store
            .upgrade()
            .and_then(|store| store.scan(Space::Meta, &prefix, &[], CHANGES_KEPT_MAX.into()).ok());
        let changes = rows.iter().flatten().filter_map(|(_, row)| Change::decode(row));
        let mut changes: Vec<_> = changes.map(|it| (self.health().date_of(&it), it)).collect();
        changes.sort_by_key(|(date, _)| date.unix_ms());
        let event = |(date, change): (Date, Change)| ThingEvent {
            at_ms: date.unix_ms(),
            time_uncertain: date.is_uncertain(),
            health: change.verdict.state.word().to_owned(),
            was: change.was.word().to_owned(),
            cause: change.verdict.cause.map(Cause::word).map(str::to_owned),
            text: change.text,
            attempt: change.attempt,
            gave_up: change.gave_up,
        };
        changes.into_iter().rev().map(event).collect()
    }
}

fn add_facts<'a>(
    detail: &mut ThingDetail,
    client: Option<&ClientDetail>,
    refusals: impl Iterator<Item = &'a Refusal>,
) {
    let mut facts = Vec::new();
    if let Some((client, link)) =
        client.and_then(|all| Some((&all.client, all.client.connection.as_ref()?)))
    {
        let protocol = link.gateway.clone().unwrap_or_else(|| format!("MQTT {}", link.version));
        let time = duration(link.connected_s * 1_000);
        facts.push(("Connection", format!("{protocol} on listener {}, for {time}", link.listener)));
        facts.push(("Address", link.address.clone()));
        let dropped: u64 = client.dropped.values().sum();
        facts.push(("Queue", format!("{} waiting, {dropped} dropped", client.queued)));
        let seen_ms = detail.now_ms.map(|now_ms| now_ms.saturating_sub(link.idle_s * 1_000));
        detail.last_seen_ms = detail.last_seen_ms.max(seen_ms);
    }
    facts.extend(detail.thing.firmware.clone().map(|version| ("Firmware", version)));
    if let Some(credential) = &detail.credential {
        let end = credential.until.as_ref().map_or_default(|end| format!(", until {end}"));
        facts.push(("Login", format!("key, {}{end}", credential.state)));
        facts.push(("Roles", credential.roles.join(", ")));
    }
    facts.extend(detail.topic.clone().map(|topic| ("Topic", topic)));
    // Anybody can try a name, so a refused login explains a failure and never causes one.
    let refused = refusals
        .filter(|refusal| refusal.kind == "connect_refused")
        .max_by_key(|refusal| refusal.wall_ms);
    if let Some(Refusal { wall_ms, reason, detail, address, .. }) = refused {
        let time = duration(clock::now().wall_ms.saturating_sub(*wall_ms));
        let from = address.as_deref().unwrap_or("an unknown address");
        let why = if detail.is_empty() { reason } else { detail };
        facts.push(("Refused login", format!("{time} ago from {from}: {why}")));
    }
    detail
        .facts
        .extend(facts.into_iter().map(|(name, text)| ThingFact { name: name.to_owned(), text }));
}
