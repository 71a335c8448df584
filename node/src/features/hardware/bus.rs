//! The broker as the message bus of hardware devices.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use outpost_actors::broker::Broker;
use outpost_actors::held::Pace;
use outpost_actors::rules::{OUTCOME_CONTENT, RULE_PROPERTY, WIRED_CONTENT, WIRED_TEXT_CONTENT};
use outpost_actors::shard::LocalPublish;
use outpost_hardware::{Bus, BusFull, BusMessage, Held};
use outpost_model::{Date, Message, TopicFilter};
use outpost_store::disk::DiskStore;
use outpost_store::{Op, Space, Store};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tracing::warn;

use super::names::{Claim, Names};
use crate::mqtt::data_thread::DataThreadHandle;

/// Messages that may wait for one device. When the queue is full, the newest message is dropped and counted in
/// `outpost_hardware_dropped_total`. Lower: commands in quick succession are lost; higher: a slow device carries out
/// old commands.
pub const DEVICE_MESSAGES_MAX: usize = 64;

/// No rule has a longer name.
const RULE_NAME_BYTES: usize = 64;

/// The prefix of the rows of totals, in `Space::Meta`.
const TOTALS: &str = "hardware_total/";

/// The prefix of the rows with the state of each device's outputs, in `Space::Meta`.
const OUTPUTS: &str = "hardware_outputs/";

pub struct HardwareBus {
    names: Arc<Names>,
    data_thread: DataThreadHandle,
    store: Arc<DiskStore>,
    /// The number of messages that the shard has refused, by the root of their device's topics.
    refused: Arc<Mutex<BTreeMap<String, u64>>>,
}

impl HardwareBus {
    pub(super) fn new(
        data_thread: DataThreadHandle,
        store: Arc<DiskStore>,
        names: Arc<Names>,
    ) -> Self {
        Self { names, data_thread, store, refused: Arc::default() }
    }

    fn send(&self, mut message: LocalPublish) -> Result<(), BusFull> {
        if self.names.is_elsewhere(&message.topic) {
            message.here_only = true;
            message.retain = false;
        }
        let topic = message.topic.clone();
        let refused = Arc::clone(&self.refused);
        let sent = self.data_thread.try_with(move |shard, now| {
            if !shard.publish_wired(message, now) {
                let (root, _) = topic.rsplit_once('/').unwrap_or_default();
                *refused.lock().entry(root.to_owned()).or_default() += 1;
            }
        });
        sent.map_err(|_| BusFull)
    }
}

impl Bus for HardwareBus {
    fn date(&self) -> Date {
        self.data_thread.clock().time().date
    }

    fn publish(&self, topic: &str, payload: Bytes, retain: bool) -> Result<(), BusFull> {
        self.send(typed(topic, payload, retain, WIRED_TEXT_CONTENT))
    }

    fn publish_number(&self, topic: &str, payload: Bytes, retain: bool) -> Result<(), BusFull> {
        self.send(typed(topic, payload, retain, WIRED_CONTENT))
    }

    fn publish_held(&self, topic: &str, payload: Bytes, held: Held) -> Result<(), BusFull> {
        let content_type = if held.is_text { WIRED_TEXT_CONTENT } else { WIRED_CONTENT };
        let mut message = typed(topic, payload, true, content_type);
        Pace::new(held.interval_ms, held.heartbeat_s)
            .mark(message.properties.get_or_insert_default());
        self.send(message)
    }

    fn publish_result(
        &self,
        topic: &str,
        payload: Bytes,
        correlation: Option<Bytes>,
    ) -> Result<(), BusFull> {
        let mut message = typed(topic, payload, false, OUTCOME_CONTENT);
        message.properties.get_or_insert_default().correlation_data = correlation;
        self.send(message)
    }

    fn take_refused(&self, root: &str) -> u64 {
        self.refused.lock().remove(root).unwrap_or(0)
    }

    fn reads_polls(&self) -> bool {
        self.data_thread.reads_polls()
    }

    fn raise_poll(&self, device: &str, record: Bytes) -> Result<(), BusFull> {
        let device = device.to_owned();
        let sent =
            self.data_thread.try_with(move |shard, now| shard.raise_poll(&device, record, now));
        sent.map_err(|_| BusFull)
    }

    fn quarantined(&self, device: &str, cause: &str) {
        let name = device.to_owned();
        let cause = cause.to_owned();
        if self
            .data_thread
            .try_with(move |shard, now| shard.hardware_quarantined(&name, &cause, now))
            .is_err()
        {
            warn!(
                device,
                "rules miss this device's quarantine: the data thread is busy (COMMANDS_MAX)"
            );
        }
    }

    fn total(&self, name: &str) -> Result<Option<i64>, String> {
        let row = self.store.get(Space::Meta, format!("{TOTALS}{name}").as_bytes());
        let row = row.map_err(|why| format!("cannot read the stored total: {why}"))?;
        Ok(row.and_then(|row| row.first_chunk().copied()).map(i64::from_be_bytes))
    }

    fn store_total(&self, name: &str, total: i64) -> Result<(), BusFull> {
        let row = Op::Put(
            Space::Meta,
            format!("{TOTALS}{name}").into_bytes().into(),
            total.to_be_bytes().to_vec().into(),
        );
        self.store.submit(vec![row]).map(drop).map_err(|_| BusFull)
    }

    fn outputs(&self, device: &str) -> Result<Option<Vec<u8>>, String> {
        let row = self.store.get(Space::Meta, format!("{OUTPUTS}{device}").as_bytes());
        let row = row.map_err(|why| format!("cannot read the state of its outputs: {why}"))?;
        Ok(row.map(|row| row.to_vec()))
    }

    fn store_outputs(&self, device: &str, row: Option<Vec<u8>>) -> Result<(), BusFull> {
        let key = format!("{OUTPUTS}{device}").into_bytes().into();
        let change = match row {
            Some(row) => Op::Put(Space::Meta, key, row.into()),
            None => Op::Delete(Space::Meta, key),
        };
        self.store.submit(vec![change]).map(drop).map_err(|_| BusFull)
    }

    fn subscribe(&self, filter: &str) -> mpsc::Receiver<BusMessage> {
        let (to_device, device) = mpsc::channel(DEVICE_MESSAGES_MAX);
        let Ok(filter) = TopicFilter::new(filter.to_owned()) else {
            warn!(
                "a device asked for {filter:?}, which is not a topic filter; it will receive nothing"
            );
            return device;
        };
        let broker = self.data_thread.clone();
        let names = Arc::clone(&self.names);
        tokio::spawn(async move {
            let Ok(mut messages) = broker.subscribe(filter, DEVICE_MESSAGES_MAX).await else {
                return;
            };
            loop {
                let message = tokio::select! {
                    message = messages.recv() => message,
                    () = to_device.closed() => None,
                };
                let Some(message) = message else { return };
                let refusal = match names.claim(&message.topic, message.id.node) {
                    Claim::Own => None,
                    Claim::Foreign => continue,
                    Claim::Ambiguous(why) => Some(why),
                };
                let command = BusMessage { refusal, ..command_of(&message) };
                // The shard's clock of ages is independent of this machine's wall clock, and of a peer's.
                let age = broker.with(move |shard, now| shard.age_ms(&message, now));
                let Ok(age_ms) = age.await else { return };
                if to_device.send(BusMessage { age_ms, ..command }).await.is_err() {
                    return;
                }
            }
        });
        device
    }
}

/// The message that says that a value is unknown.
pub(super) fn withdrawal(topic: &str) -> LocalPublish {
    typed(topic, Bytes::new(), false, WIRED_CONTENT)
}

fn command_of(message: &Message) -> BusMessage {
    let properties = message.properties.as_deref();
    let mut user = properties.into_iter().flat_map(|all| &all.user);
    let rule = user.find(|(key, _)| **key == *RULE_PROPERTY).map(|(_, name)| name.to_string());
    BusMessage {
        topic: message.topic.to_string(),
        payload: message.payload.clone(),
        is_retained: message.retain,
        rule: rule.filter(|name| name.len() <= RULE_NAME_BYTES),
        correlation: properties.and_then(|all| all.correlation_data.clone()),
        ..BusMessage::default()
    }
}

fn typed(topic: &str, payload: Bytes, retain: bool, content_type: &str) -> LocalPublish {
    let mut message = LocalPublish { retain, ..LocalPublish::new(topic, payload) };
    message.properties.get_or_insert_default().content_type = Some(content_type.into());
    message
}
