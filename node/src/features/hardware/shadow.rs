//! The shadow of each device: values go to `reported`, and commands come from `desired`.
//!
//! A key of `desired` is deleted before it is carried out. So no restart repeats it, and it overrides no later command.
//! The same update notes the value in `reported.unconfirmed`, where it stays until the device has it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use outpost_actors::broker::Broker;
use outpost_hardware::{DeviceState, DeviceStatus, Fate, Hardware, Report, Wish};
use outpost_model::TopicFilter;
use outpost_shadow::key::THING_BYTES_MAX;
use outpost_shadow::{RequestKind, ShadowKey};
use serde_json::{Map, Value, json};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::bus::DEVICE_MESSAGES_MAX;
use crate::shadow::{ShadowCommand, ShadowHandle};

/// Shortest time between two updates of a device's `reported`. Lower: more writes to flash and to peers; higher: the
/// shadow lags behind the topics.
pub const REPORT_INTERVAL_MIN: Duration = Duration::from_secs(10);

const POLL: Duration = Duration::from_secs(1);

/// The wait for the outcome of a write.
const OUTCOME_POLL: Duration = Duration::from_millis(50);

/// The key of `reported` with the values from `desired` that the device does not have.
const UNCONFIRMED: &str = "unconfirmed";

const INTERRUPTED: &str = "the node or the device stopped before the write was confirmed";

/// Time for the last reports of stopped devices. The shadows may be waiting for a stalled disk.
const LAST_REPORT_WAIT: Duration = Duration::from_secs(2);

/// The thing of a device.
pub(super) fn thing(node: &str, device: &str) -> String {
    let allowed = |c: char| if c.is_ascii_alphanumeric() || ":-".contains(c) { c } else { '_' };
    format!("{node}:{device}").chars().map(allowed).take(THING_BYTES_MAX).collect()
}

/// The entry of `reported` beside the values.
pub(super) fn availability(is_online: bool) -> (String, Value) {
    ("availability".to_owned(), json!(if is_online { "online" } else { "offline" }))
}

pub(super) struct Shadows {
    pub node: String,
    pub hardware: Hardware,
    pub service: ShadowHandle,
    pub broker: Arc<dyn Broker>,
    /// By thing. Dropping the set ends its tasks.
    pub running: BTreeMap<String, (Shadow, JoinSet<()>)>,
    /// Notified when a task of a shadow panics.
    pub panicked: Arc<Notify>,
}

#[derive(Clone)]
pub(super) struct Shadow {
    key: ShadowKey,
    device: String,
    hardware: Hardware,
    service: ShadowHandle,
}

/// The values that this process has taken from `desired`, by resource.
type Wishes = BTreeMap<String, Arc<Wish>>;

/// Entries of [`UNCONFIRMED`]. `null` deletes one.
type Notes = Map<String, Value>;

struct NotifyOnPanic(Arc<Notify>);

impl Drop for NotifyOnPanic {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.notify_one();
        }
    }
}

impl Shadows {
    /// Ends all tasks, so that the next update starts them again. The result reports their panics.
    pub fn reset(&mut self) -> Arc<Notify> {
        self.running.clear();
        Arc::clone(&self.panicked)
    }

    /// Starts the shadows of new devices, and ends those of deleted or stopped ones.
    pub async fn update(&mut self) {
        let has_shadow =
            |device: &DeviceStatus| device.config.shadow && device.state != DeviceState::Stopped;
        let is_over = |shadow: &Shadow| !shadow.status().is_some_and(|device| has_shadow(&device));
        let mut last_reports = JoinSet::new();
        for (_, (shadow, _)) in self.running.extract_if(.., |_, (shadow, _)| is_over(shadow)) {
            last_reports.spawn(shadow.report_last());
        }
        let _ = timeout(LAST_REPORT_WAIT, last_reports.join_all()).await;
        for device in self.hardware.devices().into_iter().filter(has_shadow) {
            self.start(&device.config.name);
        }
    }

    fn start(&mut self, device: &str) {
        let entry = self.running.entry(thing(&self.node, device));
        let (owner, _) = entry.or_insert_with_key(|thing| {
            let hardware = self.hardware.clone();
            let service = self.service.clone();
            let shadow =
                Shadow { key: ShadowKey::classic(thing), device: device.into(), hardware, service };
            let mut tasks = JoinSet::new();
            let reported = shadow.clone().keep_reported();
            let desired = shadow.clone().follow_desired(Arc::clone(&self.broker));
            let guard = NotifyOnPanic(Arc::clone(&self.panicked));
            tasks.spawn(async move {
                let _guard = guard;
                tokio::join!(reported, desired);
            });
            (shadow, tasks)
        });
        if owner.device != device {
            let Shadow { key, device: other, .. } = owner;
            warn!(
                device,
                "device has no shadow: {} is the thing of {other:?}; rename one", key.thing
            );
        }
    }
}

impl Shadow {
    fn status(&self) -> Option<DeviceStatus> {
        self.hardware.device(&self.device)
    }

    async fn keep_reported(self) {
        let mut stored = Map::new();
        let mut has_warned = false;
        loop {
            sleep(POLL).await;
            let reported = self.reported();
            if reported == stored {
                continue;
            }
            match self.report(&reported).await {
                Ok(_) => {
                    stored = reported;
                    has_warned = false;
                }
                Err((_, why)) if !std::mem::replace(&mut has_warned, true) => {
                    warn!(
                        device = self.device,
                        why, "cannot update the shadow; shadow = false turns it off"
                    );
                }
                Err(_) => {}
            }
            sleep(REPORT_INTERVAL_MIN.saturating_sub(POLL)).await;
        }
    }

    async fn report_last(self) {
        let _ = self.report(&self.reported()).await;
        // The shadows publishes the update after its answer. A further question holds the node's stop until then.
        self.service.ask(ShadowCommand::Time).await;
    }

    fn reported(&self) -> Map<String, Value> {
        let device = self.status().filter(|device| device.config.shadow);
        let is_online = device.as_ref().is_some_and(|device| device.is_online);
        let has_lost_values = device.as_ref().is_some_and(|device| {
            device.readings.iter().any(|one| one.quality == outpost_model::Quality::Failed)
        });
        device
            .into_iter()
            .flat_map(|device| device.resources)
            .filter(|(resource, _)| resource.report != Report::Event)
            .filter(|(_, value)| value.is_some() || has_lost_values)
            .map(|(resource, value)| (resource.name, value.map(|value| value.to_json()).into()))
            .chain([availability(is_online)])
            .collect()
    }

    async fn report(&self, reported: &Map<String, Value>) -> Answer {
        self.request(RequestKind::Update, json!({ "state": { "reported": reported } })).await
    }

    /// Follows `documents`, because `delta` compares with a `reported` that lags.
    async fn follow_desired(self, broker: Arc<dyn Broker>) {
        let filter =
            TopicFilter::new(self.key.topic("update/documents")).expect("a thing has no wildcard");
        let mut wishes = Wishes::new();
        let mut shown = None;
        loop {
            if let Ok(mut changes) = broker.subscribe(filter.clone(), DEVICE_MESSAGES_MAX).await {
                let mut is_done = false;
                while !changes.is_closed() {
                    while changes.try_recv().is_ok() {
                        is_done = false;
                    }
                    is_done = is_done || self.take_desired(&mut wishes, &mut shown).await;
                    let notes = notes(&wishes);
                    if shown.as_ref() != Some(&notes) {
                        shown = self.show(&notes).await.then_some(notes);
                    }
                    // A settled wish is kept until its note is gone.
                    let stored = shown.as_ref();
                    wishes.retain(|name, _| {
                        stored.and_then(|all| all.get(name)) != Some(&Value::Null)
                    });
                    let is_pending = wishes.values().any(|wish| wish.fate() == Fate::Pending);
                    let is_idle = is_done && wishes.is_empty() && shown.is_some();
                    tokio::select! {
                        _ = changes.recv() => is_done = false,
                        () = sleep(if is_pending { OUTCOME_POLL } else { POLL }), if !is_idle => {}
                    }
                }
            }
            sleep(POLL).await;
        }
    }

    /// Stores the notes. `false`: the caller must try again.
    async fn show(&self, notes: &Notes) -> bool {
        let answer = match self.request(RequestKind::Get, json!({})).await {
            Ok(document) => match changes(&document["state"]["reported"][UNCONFIRMED], notes) {
                Some(changes) => {
                    self.report(&Map::from_iter([(UNCONFIRMED.into(), changes)])).await
                }
                None => return true,
            },
            error => error,
        };
        // A missing or full shadow takes no note. The node's problems still name the value.
        matches!(answer, Ok(_) | Err((404 | 413, _)))
    }

    /// `false`: commands may be waiting, so the caller must try again.
    async fn take_desired(&self, wishes: &mut Wishes, shown: &mut Option<Notes>) -> bool {
        let Some(device) = self.status().filter(|device| device.state == DeviceState::Running)
        else {
            return false;
        };
        let writable =
            || device.resources.iter().filter(|(one, _)| one.writable).map(|(one, _)| &one.name);
        if writable().next().is_none() {
            return true;
        }
        let document = match self.request(RequestKind::Get, json!({})).await {
            Ok(document) => document,
            Err((status, _)) => return status == 404,
        };
        let desired = &document["state"]["desired"];
        let taken: Map<_, _> = writable()
            .filter(|name| !desired[name].is_null())
            .take(DEVICE_MESSAGES_MAX)
            .map(|name| (name.clone(), Value::Null))
            .collect();
        if taken.is_empty() {
            return true;
        }
        let payload = |name: &str| {
            desired[name].as_str().map_or_else(|| desired[name].to_string(), str::to_owned)
        };
        let pending: Map<_, _> =
            taken.keys().map(|name| (name.clone(), note(&payload(name), &Fate::Pending))).collect();
        // The version protects a wish that was written since the read.
        let delete = |state: Value| {
            self.request(
                RequestKind::Update,
                json!({ "state": state, "version": document["version"] }),
            )
        };
        let deleted =
            match delete(json!({ "desired": taken, "reported": { UNCONFIRMED: pending } })).await {
                Err((413, _)) => delete(json!({ "desired": taken })).await,
                answer => answer,
            };
        if deleted.is_err() {
            return false;
        }
        *shown = None;
        for name in taken.keys() {
            let wish = self.hardware.wish(&self.device, name, &payload(name));
            wishes.extend(wish.map(|wish| (name.clone(), wish)));
        }
        true
    }

    async fn request(&self, kind: RequestKind, body: Value) -> Answer {
        let key = self.key.clone();
        let payload = body.to_string().into();
        match self
            .service
            .ask(|reply| ShadowCommand::HttpRequest { key, kind, payload, reply })
            .await
        {
            Some((200, body)) => Ok(serde_json::from_slice(&body).unwrap_or_default()),
            Some((status, body)) => Err((status, String::from_utf8_lossy(&body).into_owned())),
            None => Err((503, "the shadow service is restarting".into())),
        }
    }
}

fn notes(wishes: &Wishes) -> Notes {
    wishes.iter().map(|(name, wish)| (name.clone(), note(wish.payload(), &wish.fate()))).collect()
}

fn note(payload: &str, fate: &Fate) -> Value {
    let (state, cause) = match fate {
        Fate::Settled => return Value::Null,
        Fate::Pending => ("pending", "the device has not confirmed the value yet"),
        Fate::Failed(cause) => ("failed", cause.as_str()),
    };
    json!({ "value": payload, "state": state, "cause": cause })
}

/// The update that brings the stored notes up to date. A note of an earlier process has no wish, and counts as failed.
fn changes(stored: &Value, notes: &Notes) -> Option<Value> {
    let others =
        || stored.as_object().into_iter().flatten().filter(|(name, _)| !notes.contains_key(*name));
    let interrupted = others()
        .filter(|(_, note)| note["state"] == "pending")
        .map(|(name, _)| (name.clone(), json!({ "state": "failed", "cause": INTERRUPTED })));
    let changed = notes.clone().into_iter().filter(|(name, note)| stored[name] != *note);
    let changes: Notes = changed.chain(interrupted).collect();
    let is_empty = others().next().is_none() && notes.values().all(Value::is_null);
    (!changes.is_empty()).then(|| if is_empty { Value::Null } else { changes.into() })
}

/// A document, or a status of HTTP with its message.
type Answer = Result<Value, (u16, String)>;
