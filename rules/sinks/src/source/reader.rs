//! The task of a source. It fetches records, and hands them to the shard in chunks.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use krafka::admin::AdminClient;
use krafka::consumer::{AutoOffsetReset, Consumer, IsolationLevel};
use krafka::{ConsumerRecord, KrafkaError};
use outpost_flow::Backoff;
use outpost_sink_formats::Failure;
use outpost_sink_formats::kafka::{Gap, Position};
use outpost_store::Space;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::chunk::{Chunk, Manner, Row};
use super::survey::Seen;
use super::{Source, SourceSettings};
use crate::kafka::{Relay, connect, outage, words};

/// Bytes that one fetch asks of a broker, before decompression. A larger batch still comes. Lower: more round trips;
/// higher: more memory while the source is paused.
const FETCH_BYTES_MAX: i32 = 512 << 10;

/// A broker without new records answers after this time. The library waits for all brokers, so this is also the
/// longest delay of a record.
const IDLE_WAIT: Duration = Duration::from_millis(400);
/// The same while records come, so that an idle broker does not slow down the others.
const BUSY_WAIT: Duration = Duration::from_millis(5);

const SURVEY_EVERY: Duration = Duration::from_secs(5);
const FIRST_PAUSE_MS: u64 = 250;
/// Shortest and longest time between two looks at a full receiver.
const FULL_PAUSE_MS: (u64, u64) = (5, 250);

pub(super) struct Reader<'a> {
    pub(super) source: &'a Source,
    pub(super) settings: &'a SourceSettings,
    pub(super) admin: AdminClient,
    pub(super) consumer: Consumer,
    pub(super) relay: Relay,
    /// For each configured topic. Between two turns the store has the same positions.
    pub(super) rows: Vec<Row>,
    pub(super) seen: Vec<Seen>,
    /// Since the last survey: the partitions that have refused a fetch, the last other error of a fetch, and whether a
    /// fetch has waited in vain.
    pub(super) out_of_range: Vec<(String, i32)>,
    pub(super) fetch_error: Option<String>,
    pub(super) was_idle: bool,
}

/// The reason why a reader ends. A new reader starts from the store.
pub(super) enum End {
    Failed(Failure),
    /// The library has partitions and records of a topic that no longer exists.
    OtherTopic,
}

impl From<Failure> for End {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

impl From<KrafkaError> for End {
    fn from(error: KrafkaError) -> Self {
        Self::Failed(outage(&error))
    }
}

pub(super) async fn read(source: &Source, settings: &SourceSettings) {
    let mut backoff =
        Backoff::new(FIRST_PAUSE_MS, settings.server.longest_pause.as_millis() as u64);
    loop {
        let end = match Reader::connect(source, settings).await {
            Err(end) => end,
            Ok(mut reader) => {
                let Err(mut end) = reader.run(&mut backoff).await;
                if let End::Failed(failure) = &mut end {
                    reader.relay.explain(&mut failure.cause);
                }
                end
            }
        };
        if let End::Failed(failure) = end {
            source.report_cause(settings, Some(failure.cause));
        }
        source.state.lock().pause = None;
        sleep(Duration::from_millis(backoff.handle_failure(source.host.random()))).await;
    }
}

impl<'a> Reader<'a> {
    async fn connect(source: &'a Source, settings: &'a SourceSettings) -> Result<Self, End> {
        let rows = source.load(settings).await?;
        let (kafka, relay) = connect(&settings.server, settings.server.login().await?).await?;
        let builder = kafka
            .consumer_without_group()
            .isolation_level(IsolationLevel::ReadCommitted)
            .auto_offset_reset(AutoOffsetReset::None)
            .enable_auto_commit(false)
            .fetch_max_bytes(FETCH_BYTES_MAX)
            .max_partition_fetch_bytes(FETCH_BYTES_MAX / 2)
            .max_decompressed_size(settings.batch_bytes_max)
            // With a limit, the library would drop the rest of an answer and fetch it again.
            .max_poll_records(-1)
            .max_buffered_records(0)
            .idle_poll_backoff(IDLE_WAIT / 4)
            .metrics_push(false);
        Ok(Self {
            source,
            settings,
            consumer: builder.build().await?,
            admin: kafka.admin().default_api_timeout(settings.server.timeout),
            relay,
            seen: vec![Seen::default(); rows.len()],
            rows,
            out_of_range: Vec::new(),
            fetch_error: None,
            was_idle: false,
        })
    }

    async fn run(&mut self, backoff: &mut Backoff) -> Result<Infallible, End> {
        let mut wait = BUSY_WAIT;
        loop {
            self.survey().await?;
            let until = Instant::now() + SURVEY_EVERY;
            while Instant::now() < until && self.out_of_range.is_empty() {
                let records = self.fetch(wait).await?;
                self.was_idle |= records.is_empty() && wait == IDLE_WAIT;
                wait = if records.is_empty() { IDLE_WAIT } else { BUSY_WAIT };
                self.publish(records.into()).await?;
            }
            backoff.handle_success();
        }
    }

    async fn fetch(&mut self, wait: Duration) -> Result<Vec<ConsumerRecord>, End> {
        let records = match self.consumer.poll(wait).await {
            Ok(records) => records,
            // The reader stays, because the other partitions go on.
            Err(error) => {
                match error {
                    KrafkaError::NoOffset { partitions } => self.out_of_range = partitions,
                    _ => self.fetch_error = Some(fetch_words(&error)),
                }
                sleep(IDLE_WAIT).await;
                return Ok(Vec::new());
            }
        };
        // The library follows a topic that was created again, at the offsets of the old topic.
        for (name, row) in self.settings.topics.iter().zip(&self.rows) {
            if let Some(position) = &row.position
                && records.iter().any(|record| *record.topic == **name)
                && let Some(topic) = self.consumer.fetch_metadata(Some(name)).await?.topics.first()
                && position.is_other_topic(&topic.topic_id)
            {
                return Err(End::OtherTopic);
            }
        }
        Ok(records)
    }

    /// Returns when the messages of all records are durable.
    async fn publish(&mut self, mut records: VecDeque<ConsumerRecord>) -> Result<(), End> {
        let manner = Manner::of(self.settings);
        while !records.is_empty() {
            let mut chunk = Chunk::new(&mut records, self.rows.clone(), self.settings);
            let (mut pause_ms, mut next_look) = (FULL_PAUSE_MS.0, Instant::now());
            loop {
                let applied = self.source.host.change(move |shard, now| {
                    chunk.apply(shard, manner, now);
                    chunk
                });
                chunk = applied.await.map_err(Failure::unavailable)?;
                self.rows.clone_from(&chunk.rows);
                if self.count(&mut chunk) {
                    pause_ms = FULL_PAUSE_MS.0;
                }
                if chunk.is_done() {
                    break;
                }
                if pause_ms == FULL_PAUSE_MS.1 {
                    self.commit().await;
                    if next_look <= Instant::now() {
                        self.find_ends().await;
                        next_look = Instant::now() + SURVEY_EVERY;
                    }
                }
                sleep(Duration::from_millis(pause_ms)).await;
                pause_ms = (pause_ms * 2).min(FULL_PAUSE_MS.1);
            }
        }
        Ok(())
    }

    /// Takes the outcome of a turn. Returns whether the source has moved.
    fn count(&self, chunk: &mut Chunk) -> bool {
        for (topic, gap) in chunk.gaps.drain(..) {
            self.source.report_gap(&self.settings.topics[topic], gap);
        }
        let lag = self.lag();
        let (mut state, now_ms) = (self.source.state.lock(), self.source.host.now().mono_ms);
        let (name, rejected) = (&self.source.name, chunk.rejections.len() as u64);
        let has_moved = chunk.published + chunk.looped + rejected > 0;
        state.lag = Some(lag);
        state.published += std::mem::take(&mut chunk.published);
        state.looped += std::mem::take(&mut chunk.looped);
        state.rejected += rejected;
        if let Some(text) = std::mem::take(&mut chunk.rejections).pop() {
            if state.notices.admit("rejected", now_ms) {
                warn!("source {name}: {text} (skipped so far: {})", state.rejected);
            }
            state.last_rejection = Some((text, now_ms));
        }
        let since_ms = state.pause.take().filter(|_| !has_moved).map_or(now_ms, |(_, ms)| ms);
        if let Some(text) = chunk.pause.take() {
            if state.notices.admit("paused", now_ms) {
                info!("source {name}: {text}; see source.pause_when_full");
            }
            state.pause = Some((text, since_ms));
        }
        has_moved
    }
}

impl Source {
    /// Reads the positions from the store.
    async fn load(&self, settings: &SourceSettings) -> Result<Vec<Row>, Failure> {
        // The last turn of an earlier reader may still wait for its sync.
        self.host.change(|_, _| ()).await.map_err(Failure::unavailable)?;
        let row = |topic: &String| {
            let key = format!("source/{}/{topic}", self.name).into_bytes();
            let stored = self.store.get(Space::Meta, &key).map_err(Failure::unavailable)?;
            let damaged = || {
                Failure::unavailable(format!(
                    "the stored offsets of topic {topic} cannot be read; give the source a new name"
                ))
            };
            let position = stored.map(|row| Position::decode(&row).ok_or_else(damaged));
            Ok(Row { key, position: position.transpose()? })
        };
        settings.topics.iter().map(row).collect()
    }

    /// The log has a line for each new cause. `None`: all partitions can be read.
    pub(super) fn report_cause(&self, settings: &SourceSettings, cause: Option<String>) {
        let (mut state, name, address) = (self.state.lock(), &self.name, &settings.server.address);
        match &cause {
            _ if state.cause == cause => {}
            Some(cause) => warn!("source {name}: cannot read from {address}: {cause}"),
            None => info!("source {name}: {address} answers again"),
        }
        state.failures += u64::from(cause.is_some());
        (state.is_connected, state.cause) = (cause.is_none(), cause);
    }

    pub(super) fn report_gap(&self, topic: &str, gap: Gap) {
        let (mut state, text) = (self.state.lock(), format!("topic {topic}: {gap}"));
        warn!("source {}: {text}", self.name);
        state.gaps += 1;
        state.lost = state.lost.saturating_add(gap.lost());
        state.last_gap = Some((text, self.host.now().mono_ms));
    }
}

/// The library's text for a batch that cannot be decoded has advice for programmers in its middle.
fn fetch_words(error: &KrafkaError) -> String {
    let text = words(error);
    match text.split_once(';').zip(text.split_once("Underlying error: ")) {
        Some(((place, _), (_, why))) => {
            let hint = if why.contains("decompress") { "; see source.batch_bytes_max" } else { "" };
            format!("{place}: {why}{hint}")
        }
        None => text,
    }
}
