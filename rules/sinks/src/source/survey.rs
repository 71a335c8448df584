//! A source's regular look at its topics: new partitions, gaps, the lag, and faults that a fetch does not report.

use std::collections::HashMap;
use std::time::Duration;

use krafka::KrafkaError;
use krafka::admin::{
    AlterConsumerGroupOffsetsOptions, ListConsumerGroupOffsetsOptions, ListOffsetsOptions,
    ListedOffset, OffsetSpec, TopicDescription, TopicPartition,
};
use outpost_sink_formats::Failure;
use outpost_sink_formats::kafka::{Gap, Partition, Position, Start};
use tokio::time::Instant;
use tracing::warn;

use super::reader::{End, Reader};
use crate::kafka::{MISSING, describe, words};

/// Partitions of one topic that a source reads. A topic with more is a problem of the source. Higher: each turn of
/// the source writes eight bytes more for each.
const PARTITIONS_MAX: usize = 4_096;

/// Time for a question that the other partitions can do without, such as the bounds at a broker that is down.
const PATIENCE: Duration = Duration::from_secs(5);

/// Time between two commits while the source is paused or the server refuses them.
const COMMIT_PAUSE: Duration = Duration::from_secs(4);

/// What the reader knows about a topic beside its position.
#[derive(Clone, Default)]
pub(super) struct Seen {
    /// From the last survey.
    partitions: Vec<Option<Partition>>,
    /// The position at the last survey. `None`: the library does not read the topic.
    surveyed: Option<Position>,
    committed: Option<Position>,
    next_commit: Option<Instant>,
}

type Offsets = HashMap<TopicPartition, Result<ListedOffset, KrafkaError>>;

impl Reader<'_> {
    /// Runs only while no fetched record waits.
    pub(super) async fn survey(&mut self) -> Result<(), End> {
        let settings = self.settings;
        let names: Vec<&str> = settings.topics.iter().map(String::as_str).collect();
        let described = describe(&self.admin, &names).await?;
        let mut cause = self.fetch_error.take();
        for (index, (name, topic)) in names.into_iter().zip(described).enumerate() {
            let fault = match topic {
                Ok(topic) if topic.partitions.len() <= PARTITIONS_MAX => {
                    self.follow(index, &topic).await?
                }
                other => {
                    let why = other.err().unwrap_or("has too many partitions (PARTITIONS_MAX)");
                    self.leave(index, why == MISSING).await?;
                    Some(format!("the topic {name} {why}"))
                }
            };
            cause = cause.or(fault);
        }
        cause.iter_mut().for_each(|cause| self.relay.explain(cause));
        self.out_of_range.clear();
        self.was_idle = false;
        self.source.state.lock().lag = Some(self.lag());
        self.source.report_cause(settings, cause.map(|cause| Failure::unavailable(cause).cause));
        self.commit().await;
        Ok(())
    }

    /// The offsets between the positions and the ends that the last survey has found.
    pub(super) fn lag(&self) -> u64 {
        let topics = self.rows.iter().zip(&self.seen);
        let behind = topics.flat_map(|(row, seen)| {
            let offsets = row.position.iter().flat_map(Position::offsets);
            offsets.filter_map(|(partition, next)| {
                u64::try_from(seen.partitions.get(partition)?.as_ref()?.end.saturating_sub(next))
                    .ok()
            })
        });
        behind.fold(0, u64::saturating_add)
    }

    /// Keeps the lag true while a pause holds up the surveys. A failure leaves the ends as they were.
    pub(super) async fn find_ends(&mut self) {
        for (index, name) in self.settings.topics.iter().enumerate() {
            let places = (0..self.seen[index].partitions.len()).map(|number| place(name, number));
            let Ok(ends) = self.offsets(places.collect(), OffsetSpec::Latest).await else {
                continue;
            };
            for (number, partition) in self.seen[index].partitions.iter_mut().enumerate() {
                if let (Some(partition), Some(Ok(end))) =
                    (partition, ends.get(&place(name, number)))
                {
                    partition.end = end.offset;
                }
            }
        }
    }

    /// Tells Kafka the durable positions, for lag monitors. A failure changes nothing else.
    pub(super) async fn commit(&mut self) {
        let Some(group) = &self.settings.group else { return };
        let (mut offsets, now) = (Vec::new(), Instant::now());
        let mut due = Vec::new();
        for ((name, row), seen) in self.settings.topics.iter().zip(&self.rows).zip(&mut self.seen) {
            if seen.surveyed.is_some()
                && seen.committed != row.position
                && seen.next_commit.is_none_or(|at| at <= now)
            {
                let own = row.position.iter().flat_map(Position::offsets);
                offsets.extend(own.map(|(partition, next)| (place(name, partition), next)));
                due.push((seen, &row.position));
            }
        }
        if offsets.is_empty() {
            return;
        }
        let options = AlterConsumerGroupOffsetsOptions::default().timeout(PATIENCE);
        let answers = self.admin.alter_consumer_group_offsets(group, offsets, options).await;
        let error = answers.map_or_else(Some, |all| all.into_values().find_map(Result::err));
        for (seen, position) in due {
            seen.next_commit = Some(Instant::now() + COMMIT_PAUSE);
            seen.committed = position.clone().filter(|_| error.is_none());
        }
        let Some(error) = error else { return };
        let mut state = self.source.state.lock();
        state.commit_failures += 1;
        if state.notices.admit("commit", self.source.host.now().mono_ms) {
            warn!(
                "source {}: cannot commit to the group {group}, so lag monitors show old offsets; \
                 source.group = \"\" turns commits off: {}",
                self.source.name,
                words(&error)
            );
        }
    }

    /// Fits the position to the topic, stores it, and makes the library read there. Returns a fault of a partition.
    async fn follow(
        &mut self,
        index: usize,
        topic: &TopicDescription,
    ) -> Result<Option<String>, End> {
        let (name, stored) = (&topic.name, self.rows[index].position.clone());
        let mut position = stored.unwrap_or_else(|| Position::new(topic.partitions.len()));
        self.pass_markers(name, &mut position).await;
        let stuck = self.stuck_partition(index, &position);
        let (partitions, fault) = self.partitions(topic, &position).await?;
        let gaps = position.fit(topic.topic_id, &partitions, self.settings.start);
        self.store(index, &position).await?;
        gaps.iter().for_each(|gap| self.source.report_gap(name, *gap));
        if gaps.contains(&Gap::Recreated) {
            return Err(End::OtherTopic);
        }
        let count = |position: &Position| position.offsets().count();
        if !gaps.is_empty()
            || self.seen[index].surveyed.as_ref().map(count) != Some(count(&position))
        {
            let numbers = position.offsets().map(|(partition, _)| partition as i32).collect();
            self.consumer.assign(name, numbers).await?;
            let offsets: Vec<_> = position.offsets().collect();
            for (partition, next) in offsets {
                self.consumer.seek(name, partition as i32, next).await?;
            }
        }
        (self.seen[index].partitions, self.seen[index].surveyed) = (partitions, Some(position));
        Ok(fault.or(stuck.filter(|_| gaps.is_empty()).map(|partition| {
            format!(
                "partition {partition} of {name} has records, and the server delivers none; \
                 check that the user may read the topic"
            )
        })))
    }

    /// Stops reading a topic. If a missing topic is created later, all its records are read.
    async fn leave(&mut self, index: usize, is_missing: bool) -> Result<(), End> {
        if std::mem::take(&mut self.seen[index]).surveyed.is_some() {
            self.consumer.assign(&self.settings.topics[index], Vec::new()).await?;
        }
        if is_missing && self.rows[index].position.is_none() {
            self.store(index, &Position::default()).await?;
        }
        Ok(())
    }

    async fn store(&mut self, index: usize, position: &Position) -> Result<(), Failure> {
        if self.rows[index].position.as_ref() == Some(position) {
            return Ok(());
        }
        self.rows[index].position = Some(position.clone());
        let row = self.rows[index].clone();
        self.source
            .host
            .change(move |shard, _| row.write(shard))
            .await
            .map_err(Failure::unavailable)
    }

    /// The markers of transactions and aborted records have offsets too, which the library has passed.
    async fn pass_markers(&self, name: &str, position: &mut Position) {
        for (place, lag) in self.consumer.lag().await {
            let partition = place.partition as usize;
            if let Some(read) = lag.position
                && place.topic == name
                && position.offset(partition).is_some_and(|next| next < read)
            {
                position.move_to(partition, read);
            }
        }
    }

    /// A partition that had unread records at the last survey, and has not moved although the reader was idle. The
    /// library reports no error when a broker refuses its fetches.
    fn stuck_partition(&self, index: usize, position: &Position) -> Option<usize> {
        let Seen { partitions, surveyed, .. } = &self.seen[index];
        let mut before = surveyed.as_ref().filter(|_| self.was_idle)?.offsets();
        let stuck = before.find(|&(partition, next)| {
            let found = partitions.get(partition).copied().flatten();
            position.offset(partition) == Some(next) && found.is_some_and(|found| next < found.end)
        });
        stuck.map(|(partition, _)| partition)
    }

    /// The server's answers for each partition, and the fault of one that has none.
    async fn partitions(
        &self,
        topic: &TopicDescription,
        position: &Position,
    ) -> Result<(Vec<Option<Partition>>, Option<String>), End> {
        let name = &topic.name;
        let led = topic.partitions.iter().filter(|partition| partition.leader.is_some());
        let led: Vec<_> = led.map(|one| TopicPartition::new(name, one.partition)).collect();
        let firsts = self.offsets(led, OffsetSpec::Earliest).await?;
        let answered = firsts.iter().filter(|(_, first)| first.is_ok());
        let answered: Vec<_> = answered.map(|(place, _)| place.clone()).collect();
        let mut committed = HashMap::new();
        if let Some(group) = &self.settings.group
            && self.settings.start == Start::Committed
            && position.is_starting()
            && !answered.is_empty()
        {
            let options = ListConsumerGroupOffsetsOptions::default().partitions(answered.clone());
            committed = self.admin.list_consumer_group_offsets(group, options).await?;
        }
        let ends = self.offsets(answered, OffsetSpec::Latest).await?;
        let partition = |number: usize| -> Result<Partition, String> {
            let place = place(name, number);
            let offset = |all: &Offsets| match all.get(&place) {
                Some(answer) => answer.as_ref().map(|found| found.offset).map_err(words),
                None => Err("it has no leader".to_owned()),
            };
            let of_group = committed.get(&place).map(Result::as_ref).transpose().map_err(words)?;
            let is_this =
                |(topic, refused): &(String, i32)| topic == name && *refused == place.partition;
            Ok(Partition {
                first: offset(&firsts)?,
                end: offset(&ends)?,
                committed: of_group.and_then(|found| found.offset),
                is_out_of_range: self.out_of_range.iter().any(is_this),
            })
        };
        let all: Vec<_> = (0..topic.partitions.len()).map(partition).collect();
        let fault = all.iter().enumerate().find_map(|(number, answer)| {
            answer.as_ref().err().map(|why| format!("partition {number} of {name}: {why}"))
        });
        Ok((all.into_iter().map(Result::ok).collect(), fault))
    }

    async fn offsets(
        &self,
        places: Vec<TopicPartition>,
        which: OffsetSpec,
    ) -> Result<Offsets, End> {
        let options = ListOffsetsOptions::default().read_committed(true);
        let options = options.timeout(PATIENCE.min(self.settings.server.timeout));
        let questions: Vec<_> = places.into_iter().map(|place| (place, which)).collect();
        Ok(self.admin.list_offsets(questions, options).await?)
    }
}

fn place(topic: &str, partition: usize) -> TopicPartition {
    TopicPartition::new(topic, partition as i32)
}
