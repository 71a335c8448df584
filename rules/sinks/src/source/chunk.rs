//! One turn of a source on the shard. Its messages and its new offsets join the same batch of the store.

use std::collections::VecDeque;

use bytes::Bytes;
use krafka::ConsumerRecord;
use outpost_actors::shard::{LocalPublish, Shard};
use outpost_model::{MessageProperties, NodeId, Now};
use outpost_sink_formats::kafka::{Gap, Incoming, Mapped, Position, Skip, VIA_PROPERTY};

use super::SourceSettings;

/// Records of one turn. Lower: more syncs of the disk; higher: clients wait longer for the shard.
const CHUNK_RECORDS_MAX: usize = 500;
/// Bytes of their values. The last record may exceed them.
const CHUNK_BYTES_MAX: usize = 1 << 20;

/// The user property with the topic, partition and offset of a message's record.
const PLACE_PROPERTY: &str = "kafka-record";

/// The position in one topic. In `Space::Meta`, its row is `source/NAME/TOPIC`.
#[derive(Clone)]
pub(super) struct Row {
    pub(super) key: Vec<u8>,
    /// `None`: the server has never answered about the topic.
    pub(super) position: Option<Position>,
}

/// Goes to the shard, and comes back with the outcome.
#[derive(Default)]
pub(super) struct Chunk {
    /// In the order of the configured topics.
    pub(super) rows: Vec<Row>,
    items: VecDeque<Item>,
    pub(super) published: u64,
    pub(super) looped: u64,
    pub(super) rejections: Vec<String>,
    /// Each with the index of its topic.
    pub(super) gaps: Vec<(usize, Gap)>,
    /// Why the remaining records wait.
    pub(super) pause: Option<String>,
}

struct Item {
    topic: usize,
    partition: usize,
    offset: i64,
    place: String,
    payload: Bytes,
    mapped: Result<Mapped, Skip>,
}

/// The settings that the shard needs.
#[derive(Clone, Copy)]
pub(super) struct Manner {
    node: NodeId,
    retain: bool,
    pauses_when_full: bool,
}

impl Manner {
    pub(super) fn of(settings: &SourceSettings) -> Self {
        let SourceSettings { retain, pauses_when_full, .. } = *settings;
        Self { node: NodeId::from_name(&settings.server.node), retain, pauses_when_full }
    }
}

impl Chunk {
    /// Takes the first records.
    pub(super) fn new(
        records: &mut VecDeque<ConsumerRecord>,
        rows: Vec<Row>,
        settings: &SourceSettings,
    ) -> Self {
        let (mut items, mut bytes) = (VecDeque::new(), 0);
        while items.len() < CHUNK_RECORDS_MAX
            && bytes < CHUNK_BYTES_MAX
            && let Some(record) = records.pop_front()
        {
            // The library delivers only the assigned partitions, which all have a position.
            let topic = settings.topics.iter().position(|name| **name == *record.topic);
            let topic = topic.expect("the topic is assigned");
            let id = rows[topic].position.as_ref().expect("it is assigned").id;
            // A copy, so that a message that waits in memory does not keep the whole answer of the server.
            let payload = Bytes::copy_from_slice(record.value.as_deref().unwrap_or_default());
            let incoming = Incoming {
                topic: &record.topic,
                partition: record.partition,
                offset: record.offset,
                timestamp: record.timestamp,
                key: record.key.as_deref(),
                value: payload.clone(),
                headers: &record.headers,
            };
            bytes += payload.len();
            let (place, mapped) = (incoming.place(), settings.mapping.map(&incoming, &id));
            let (partition, offset) = (record.partition as usize, record.offset);
            items.push_back(Item { topic, partition, offset, place, payload, mapped });
        }
        Self { rows, items, ..Self::default() }
    }

    pub(super) fn is_done(&self) -> bool {
        self.items.is_empty()
    }

    /// Publishes records until a receiver is full, and writes the positions behind them.
    pub(super) fn apply(&mut self, shard: &mut Shard, manner: Manner, now: Now) {
        let mut has_moved = vec![false; self.rows.len()];
        self.pause = None;
        while let Some(item) = self.items.pop_front() {
            if let Ok(Mapped { topic, .. }) = &item.mapped
                && let Some(why) = shard.holds_back(topic, manner.pauses_when_full)
            {
                self.pause =
                    Some(format!("paused at record {} for {topic:.100}: {why}", item.place));
                self.items.push_front(item);
                break;
            }
            if let Some(position) = &mut self.rows[item.topic].position {
                // The first step finds a record that lies before the position.
                let gap = position.move_to(item.partition, item.offset);
                self.gaps.extend(gap.map(|gap| (item.topic, gap)));
                position.move_to(item.partition, item.offset.saturating_add(1));
                has_moved[item.topic] = true;
            }
            match publish(shard, &item, manner, now) {
                Ok(()) => self.published += 1,
                Err(Skip::Loop) => self.looped += 1,
                Err(Skip::Unusable(why)) => {
                    self.rejections.push(format!("record {} was skipped: {why}", item.place));
                }
            }
        }
        let moved = self.rows.iter().zip(has_moved).filter(|(_, has_moved)| *has_moved);
        moved.for_each(|(row, _)| row.write(shard));
    }
}

impl Row {
    pub(super) fn write(&self, shard: &mut Shard) {
        shard.write_reader_row(self.key.clone(), self.position.as_ref().map(Position::encode));
    }
}

fn publish(shard: &mut Shard, item: &Item, manner: Manner, now: Now) -> Result<(), Skip> {
    let Mapped { topic, via, echo_of, written_ms } = item.mapped.as_ref().map_err(Skip::clone)?;
    let writer = echo_of.as_deref().map(NodeId::from_name);
    if writer.is_some_and(|writer| writer == manner.node || shard.was_peer(writer)) {
        return Err(Skip::Loop);
    }
    let user = vec![
        (PLACE_PROPERTY.into(), item.place.as_str().into()),
        (VIA_PROPERTY.into(), via.to_string().into()),
    ];
    let message = LocalPublish {
        retain: manner.retain,
        properties: Some(Box::new(MessageProperties { user, ..MessageProperties::default() })),
        ..LocalPublish::new(topic.as_str(), item.payload.clone())
    };
    shard
        .publish_input(message, via.lineage().into(), *written_ms, now)
        .map_err(|why| Skip::Unusable(why.into()))
}
