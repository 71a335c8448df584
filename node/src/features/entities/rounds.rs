//! Drives the job of one kind: reads on the data thread, takes a turn on a blocking thread, and commits on the data thread.

use std::collections::{BTreeMap, BTreeSet};
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use outpost_actors::shard::{DrainPhase, FeedEntry, FeedError, FeedSpec, NodesView, Shard};
use outpost_bridge::age;
use outpost_entities::{KindJob, Letter, Plan, Round};
use outpost_keyed::{Accepted, Change, Counts, PAGE_BYTES, Page, Standing, View, encode};
use outpost_model::NodeId;
use tokio::sync::oneshot;
use tokio::time::sleep;
use tracing::{info, warn};

use super::slot::{Event, Reading, Slot, read_frame};
use super::store_rows::StoreRows;
use super::{Shared, hangs, outputs};
use crate::config::Durability;
use crate::system::blocking::spawn_blocking;
use crate::system::clock;

/// Entries of one page.
const PAGE_ENTRIES: usize = 1_024;

/// The interval at which a full receiver is looked at.
const CONGESTION_LOOK_MS: u64 = 100;

pub(super) type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The task of a kind, between the opening of its job and a failure.
pub(super) struct Rounds<'a> {
    shared: &'a Shared,
    slot: &'a Slot,
    /// The plan with which the feed is open.
    plan: Arc<Plan>,
    orders: BTreeMap<u64, oneshot::Sender<u64>>,
    last_order: u64,
    /// The topic of an output whose receiver is full.
    congested: Option<String>,
    silent_since_ms: BTreeMap<NodeId, u64>,
    /// The counts of the earlier jobs of this process.
    counts_before: Counts,
    erase: Option<oneshot::Sender<()>>,
}

/// What a round reads from the shard.
struct Facts {
    stamp_ms: u64,
    nodes: NodesView,
    entries: Option<(Vec<FeedEntry>, bool)>,
    is_feed_short: bool,
    congestion: Option<String>,
}

impl<'a> Rounds<'a> {
    pub(super) fn new(shared: &'a Shared, slot: &'a Slot, plan: Arc<Plan>) -> Self {
        Self {
            shared,
            slot,
            plan,
            orders: BTreeMap::new(),
            last_order: 0,
            congested: None,
            silent_since_ms: BTreeMap::new(),
            counts_before: slot.status.borrow().counts,
            erase: None,
        }
    }

    /// Ends when an operator deletes the kind, and returns the way to tell that operator.
    pub(super) async fn run(mut self, mut job: KindJob) -> Result<oneshot::Sender<()>, Failure> {
        self.begin_links(&mut job, self.plan.is_shared);
        loop {
            let wait_ms;
            (job, wait_ms) = self.round(job).await?;
            if let Some(done) = self.erase.take() {
                return Ok(done);
            }
            if wait_ms != Some(0) {
                let wait = sleep(Duration::from_millis(wait_ms.unwrap_or(0).min(86_400_000)));
                tokio::select! {
                    () = self.slot.signal.notified() => {}
                    () = wait, if wait_ms.is_some() => {}
                }
            }
        }
    }

    /// Returns the milliseconds until the next round.
    async fn round(&mut self, mut job: KindJob) -> Result<(KindJob, Option<u64>), Failure> {
        let spec = self.follow_plan(&mut job);
        let readings = self.take_events(&mut job);
        let is_stopping = self.shared.is_stopping.load(Relaxed);
        let after = job.job.poll_read();
        let facts = self.read(spec, after).await?;
        let view = self.view(&facts, is_stopping);
        let may_work = facts.congestion.is_none() && self.shared.is_ready.load(Relaxed);
        self.congested.take_if(|_| facts.congestion.is_none());
        let Facts { stamp_ms, nodes, entries, congestion, .. } = facts;
        let rows = StoreRows(self.shared.store.clone());
        // Without acknowledgements from the disk, the last commit may not be readable yet.
        let needs_sync = self.shared.live.borrow().listen.mqtt.durability != Durability::Disk;
        let standing_before = job.job.standing();
        self.slot.status.send_modify(|status| status.busy_since_ms = Some(view.now_ms));
        let step = job.open_step();
        let thread = Arc::clone(&self.slot.threads);
        let turn = Box::pin(blocking(move || {
            needs_sync.then(|| rows.sync()).transpose()?;
            let page = after.zip(entries).map(|(after, read)| page(after, read, stamp_ms));
            let round = job.turn(&view, page, &rows, may_work)?;
            readings.into_iter().for_each(|read| read(&job, &rows));
            let sole_keys = job.sole_keys(&rows)?;
            drop(thread);
            Ok::<_, Failure>((job, round, sole_keys))
        }));
        let turned = hangs::until_hang(turn, &step, self.slot).await;
        self.slot.status.send_modify(|status| status.busy_since_ms = None);
        let (mut job, round, sole_keys) = match turned {
            Ok(turned) => turned?,
            Err(row) => return Err(self.give_up_step(row).await),
        };
        let is_idle = round.turn.is_empty() && round.work.outputs.is_empty();
        let is_idle = is_idle && job.job.poll_read() == after;
        self.commit(&mut job, round).await?;
        let is_at_rest = is_stopping && (!self.plan.is_shared || is_idle && job.job.is_at_rest());
        self.log_runner(standing_before, &job, &nodes);
        self.publish_status(&job, congestion, sole_keys, is_at_rest);
        let now_ms = clock::now().mono_ms;
        let due_ms = match (is_idle, may_work) {
            (false, _) => Some(now_ms),
            (true, true) => job.poll_timeout(now_ms),
            (true, false) => Some(now_ms + CONGESTION_LOOK_MS),
        };
        Ok((job, due_ms.map(|due_ms| due_ms.saturating_sub(now_ms))))
    }

    async fn give_up_step(&self, row: Change) -> Failure {
        let kind = &self.slot.kind;
        warn!(
            "a handler of {kind} hangs; its step is set aside, and its thread is lost (HUNG_THREADS_MAX)"
        );
        let write = |shard: &mut Shard, _| shard.write_reader_row(row.key, row.value);
        let written = self.shared.data_thread.with_durable(write).await;
        written.map_or_else(Into::into, |()| "a handler hangs".into())
    }

    /// Returns the new settings of the feed.
    fn follow_plan(&mut self, job: &mut KindJob) -> Option<FeedSpec> {
        let before = std::mem::replace(&mut self.plan, self.slot.plan());
        if before.is_shared != self.plan.is_shared {
            self.shared.links.say_stopped(&self.slot.kind);
            self.begin_links(job, self.plan.is_shared);
        }
        self.shared.feed_spec(&self.plan).filter(|_| before.filters != self.plan.filters)
    }

    fn begin_links(&self, job: &mut KindJob, are_up: bool) {
        self.shared.links.peers().into_iter().for_each(|peer| job.job.handle_link(peer, are_up));
    }

    fn take_events(&mut self, job: &mut KindJob) -> Vec<Reading> {
        let mut readings = Vec::new();
        let stamp_ms = self.shared.data_thread.clock().time().stamp.ms();
        for event in self.slot.take_events() {
            match event {
                Event::Link(peer, is_up) => job.job.handle_link(peer, is_up && self.plan.is_shared),
                Event::Frame(peer, bytes) => {
                    read_frame(&bytes)
                        .into_iter()
                        .for_each(|it| job.job.handle_frame(peer, it, stamp_ms));
                }
                Event::Order(order, done) => {
                    self.last_order += 1;
                    if job.add_order(self.last_order, order) {
                        self.orders.insert(self.last_order, done);
                    }
                }
                Event::Read(read) => readings.push(read),
                Event::Erase(done) => self.erase = Some(done),
            }
        }
        readings
    }

    async fn read(&self, spec: Option<FeedSpec>, after: Option<u64>) -> Result<Facts, Failure> {
        let (feed, congested) = (Arc::clone(&self.slot.feed), self.congested.clone());
        let is_shared = self.plan.is_shared;
        let read = move |shard: &mut Shard, now| {
            spec.into_iter().for_each(|spec| shard.open_feed(&feed, &spec, now));
            let read = |after| shard.read_page(&feed, after, PAGE_ENTRIES, PAGE_BYTES);
            let entries = after.map(read).transpose()?;
            let is_feed_short = is_shared && shard.is_feed_short(&feed);
            let congestion = congested.and_then(|topic| outputs::congestion(shard, &topic, &feed));
            let stamp_ms = shard.time(now).stamp.ms();
            Ok::<_, FeedError>(Facts {
                stamp_ms,
                nodes: shard.nodes(),
                entries,
                is_feed_short,
                congestion,
            })
        };
        Ok(self.shared.data_thread.with(read).await??)
    }

    fn view(&self, facts: &Facts, is_stopping: bool) -> View {
        let config = self.shared.live.borrow();
        let (plan, nodes) = (&self.plan, &facts.nodes);
        let members: BTreeSet<NodeId> = nodes.peers.keys().copied().collect();
        let alone = View {
            // A member that has left reaches no other, and would take every kind.
            keeps: plan.keeps && nodes.phase < DrainPhase::Parting,
            needs: self.shared.programs.get(&self.slot.kind).map_or_default(|it| it.needs),
            is_alone: true,
            is_draining: is_stopping || nodes.phase != DrainPhase::Serving,
            is_feed_short: facts.is_feed_short,
            takeover_ms: config.rules.takeover_s as u64 * 1_000,
            now_ms: clock::now().mono_ms,
            stamp_ms: facts.stamp_ms,
            ..View::default()
        };
        if !plan.is_shared {
            return alone;
        }
        let has_seeds = config.cluster.as_ref().is_some_and(|cluster| !cluster.seeds.is_empty());
        View {
            is_alone: false,
            is_joining: has_seeds && members.is_empty(),
            members,
            holders: plan.holders.clone(),
            retired: plan.retired.clone(),
            gone: plan.former.iter().chain(&nodes.forgotten).copied().collect(),
            ..alone
        }
    }

    /// While the disk takes no write, the other members count this one as absent.
    async fn commit(&mut self, job: &mut KindJob, round: Round) -> Result<(), Failure> {
        let Round { mut turn, work } = round;
        let frames = std::mem::take(&mut turn.frames);
        let (shared, slot) = (self.shared, self.slot);
        if !turn.is_empty() || !work.outputs.is_empty() {
            let (feed, outputs) = (Arc::clone(&slot.feed), work.outputs);
            let apply =
                move |shard: &mut Shard, now| outputs::apply(shard, &feed, turn, outputs, now);
            let patience = Duration::from_secs(shared.live.borrow().rules.takeover_s as u64);
            let (receipt, unwritten) =
                shared.data_thread.with_durable_within(patience, apply).await?;
            let receipt = receipt?;
            if let Some(unwritten) = unwritten {
                shared.links.say_stopped(&slot.kind);
                unwritten.await?;
                shared.links.peers().into_iter().for_each(|it| slot.send(Event::Link(it, true)));
            }
            receipt.refusals.into_iter().for_each(|it| slot.note_refusal(it, clock::now().mono_ms));
            if receipt.has_more_to_release {
                job.job.repeat_release();
            }
            self.congested = receipt.congested.or(self.congested.take());
        }
        frames
            .iter()
            .for_each(|(peer, frame)| shared.links.send(*peer, &slot.kind, &encode(frame)));
        for (id, count) in work.orders {
            _ = self.orders.remove(&id).map(|done| done.send(count));
        }
        self.orders.retain(|_, _| job.summary().is_some());
        slot.status.send_modify(|status| status.tally += work.tally);
        Ok(())
    }

    fn log_runner(&self, before: Standing, job: &KindJob, nodes: &NodesView) {
        let runner = match job.job.standing() {
            standing if standing == before || !self.plan.is_shared => None,
            Standing::Runs => Some(&self.shared.name),
            Standing::Follows(id) => nodes.peers.get(&id).map(|peer| &peer.name),
            _ => None,
        };
        runner.into_iter().for_each(|name| info!("the entities {} run on {name}", self.slot.kind));
    }

    fn publish_status(
        &mut self,
        kind: &KindJob,
        congestion: Option<String>,
        sole_keys: u64,
        is_at_rest: bool,
    ) {
        let (job, now_ms) = (&kind.job, clock::now().mono_ms);
        let mut silent = self.shared.links.peers();
        silent.retain(|peer| self.plan.is_shared && !job.has_peer(*peer));
        let since = |peer| (peer, self.silent_since_ms.get(&peer).copied().unwrap_or(now_ms));
        self.silent_since_ms = silent.into_iter().map(since).collect();
        let is_local = self.plan.keeps && !self.plan.is_shared;
        let loss = job.header().and_then(|header| header.loss);
        self.slot.status.send_modify(|status| {
            status.standing = job.standing();
            let has_runner = matches!(status.standing, Standing::Runs | Standing::Follows(_));
            status.idle_since_ms = status.idle_since_ms.or(Some(now_ms)).filter(|_| !has_runner);
            status.summary = kind.summary();
            status.sole_keys = if is_local { 0 } else { sole_keys };
            status.local_keys = if is_local { sole_keys } else { 0 };
            status.loss = loss.map(|(count, at_ms)| (count, job.time_ms().saturating_sub(at_ms)));
            status.silent = self.silent_since_ms.clone().into_iter().collect();
            status.congestion = congestion;
            status.failure = None;
            status.counts = self.counts_before + job.counts();
            status.is_at_rest = is_at_rest;
        });
    }
}

fn page(after: u64, (entries, is_all): (Vec<FeedEntry>, bool), stamp_ms: u64) -> Page {
    let accepted = |FeedEntry { seq, message, .. }| Accepted {
        seq,
        age_ms: stamp_ms.saturating_sub(message.accepted_wall_ms),
        body: encode(&Letter::new(&message, age::earlier_ms(message.properties.as_deref()))),
    };
    Page { after, entries: entries.into_iter().map(accepted).collect(), is_all }
}

pub(super) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match spawn_blocking(work).await {
        Ok(done) => done,
        Err(why) if why.is_panic() => resume_unwind(why.into_panic()),
        // The runtime is shutting down.
        Err(_) => std::future::pending().await,
    }
}
