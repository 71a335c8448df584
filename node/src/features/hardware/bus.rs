//! The broker as the message bus of hardware devices.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use outpost_actors::broker::Broker;
use outpost_actors::held::Pace;
use outpost_actors::rules::{WIRED_CONTENT, WIRED_TEXT_CONTENT};
use outpost_actors::shard::LocalPublish;
use outpost_hardware::{Bus, BusFull, BusMessage, Held};
use outpost_model::{Date, TopicFilter};
use outpost_store::disk::DiskStore;
use outpost_store::{Op, Space, Store};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tracing::warn;

use crate::mqtt::data_thread::DataThreadHandle;

/// Messages that may wait for one device. When the queue is full, the newest message is dropped and counted in
/// `outpost_hardware_dropped_total`. Lower: commands in quick succession are lost; higher: a slow device carries out
/// old commands.
pub const DEVICE_MESSAGES_MAX: usize = 64;

/// The prefix of the rows of totals, in `Space::Meta`.
const TOTALS: &str = "hardware_total/";

pub struct HardwareBus {
    data_thread: DataThreadHandle,
    store: Arc<DiskStore>,
    /// The number of messages that the shard has refused, by the root of their device's topics.
    refused: Arc<Mutex<BTreeMap<String, u64>>>,
}

impl HardwareBus {
    pub fn new(data_thread: DataThreadHandle, store: Arc<DiskStore>) -> Self {
        Self { data_thread, store, refused: Arc::default() }
    }

    fn send(&self, message: LocalPublish) -> Result<(), BusFull> {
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

    fn subscribe(&self, filter: &str) -> mpsc::Receiver<BusMessage> {
        let (to_device, device) = mpsc::channel(DEVICE_MESSAGES_MAX);
        let Ok(filter) = TopicFilter::new(filter.to_owned()) else {
            warn!(
                "a device asked for {filter:?}, which is not a topic filter; it will receive nothing"
            );
            return device;
        };
        let broker = self.data_thread.clone();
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
                let topic = message.topic.to_string();
                let payload = message.payload.clone();
                let is_retained = message.retain;
                // The shard's clock of ages is independent of this machine's wall clock, and of a peer's.
                let age = broker.with(move |shard, now| shard.age_ms(&message, now));
                let Ok(age_ms) = age.await else { return };
                if to_device.send(BusMessage { topic, payload, age_ms, is_retained }).await.is_err()
                {
                    return;
                }
            }
        });
        device
    }
}

fn typed(topic: &str, payload: Bytes, retain: bool, content_type: &str) -> LocalPublish {
    let mut message = LocalPublish { retain, ..LocalPublish::new(topic, payload) };
    message.properties.get_or_insert_default().content_type = Some(content_type.into());
    message
}
