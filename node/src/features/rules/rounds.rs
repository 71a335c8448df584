//! Drives the engine: reads on the data thread, evaluates on a blocking thread, and commits on the data thread.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use outpost_actors::shard::{FeedSpec, Shard};
use outpost_pool::OFFER_ROWS;
use outpost_rule_engine::{
    Commit, Engine, Frame, Input, Owner, RULE_FEEDS, Receipt, SINK_FEEDS, Settings,
};
use outpost_wasm::Catalog;
use tokio::sync::watch;
use tokio::time::sleep;
use tracing::info;

use super::surroundings::NodeSurroundings;
use super::{ROWS, RuleFeature, Shared, settings};
use crate::config::{Config, Durability};
use crate::leaves::LeafTable;
use crate::mqtt::data_thread::Durable;
use crate::reload::LiveConfig;
use crate::system::clock;

const REOPEN_AFTER: Duration = Duration::from_millis(500);

/// The time for which a round waits for the disk. It is well below the shortest lease of a hold on a timer.
const DISK_PATIENCE: Duration = Duration::from_secs(1);

/// The interval at which an unwritten commit is looked at.
const UNWRITTEN_LOOK_MS: u64 = 100;

type Failure = Box<dyn std::error::Error + Send + Sync>;

/// The things that the engine follows.
struct Sources {
    rows: watch::Receiver<u64>,
    rows_of_hub: watch::Receiver<u64>,
    pool: watch::Receiver<u64>,
    leaves: watch::Receiver<Arc<LeafTable>>,
    modules: watch::Receiver<Catalog>,
    live: LiveConfig,
    /// The wait for a commit that a slow or stalled disk has not taken yet.
    unwritten: Option<Durable>,
    outbox: Outbox,
}

/// The frames that wait for the disk.
#[derive(Default)]
struct Outbox {
    frames: Vec<Frame>,
    /// The monotonic time since which the disk is behind.
    since_ms: Option<u64>,
    /// The other members were told to count this one as absent.
    is_absent: bool,
}

impl RuleFeature {
    /// After a failed round the engine is ahead of the disk, so it starts again from there.
    pub(super) async fn run_rounds(&self) {
        let mut last_cause = String::new();
        loop {
            let Err(why) = self.open_and_run().await;
            let had_rules = self.briefly(|running| {
                running.waiting.clear();
                running.is_open = false;
                (running.engine.has_rules(), running.engine.farewells())
            });
            let (had_rules, farewells) = had_rules.await;
            self.0.send(farewells);
            sleep(REOPEN_AFTER).await;
            if had_rules && last_cause != why.to_string() {
                last_cause = why.to_string();
                info!("rules start again from their last commit: {why}");
            }
        }
    }

    async fn open_and_run(&self) -> Result<Infallible, Failure> {
        let mut sources = Sources {
            rows: self.0.registry.watch(ROWS),
            rows_of_hub: self.0.registry.watch(outpost_sites::RULE_ROWS),
            pool: self.0.registry.watch(OFFER_ROWS),
            leaves: self.0.leaves.watch(),
            modules: self.0.modules.clone(),
            live: self.0.live.clone(),
            unwritten: None,
            outbox: Outbox::default(),
        };
        self.open(&mut sources).await?;
        loop {
            let next_ms = self.round(&mut sources).await?;
            let wait_ms = next_ms.map(|next_ms| next_ms.saturating_sub(clock::now().mono_ms));
            if wait_ms != Some(0) {
                self.wait(&mut sources, wait_ms).await;
            }
        }
    }

    async fn open(&self, sources: &mut Sources) -> Result<(), Failure> {
        let read = |shard: &mut Shard, _| shard.feeds(RULE_FEEDS);
        // The commits of an earlier engine must be readable. The first one waits for no write, which a worn card may never take.
        let is_first = !self.0.has_opened.load(Relaxed);
        let data_thread = &self.0.data_thread;
        let feeds = if is_first {
            data_thread.with(read).await
        } else {
            data_thread.with_durable(read).await
        }?;
        let settings = self.0.settings(&sources.live.borrow_and_update());
        self.open_sink_feeds(&settings).await?;
        let catalog = sources.modules.borrow_and_update().clone();
        self.blocking(move |shared| {
            // With `durability = "memory"` the last commit may not be readable yet.
            if !is_first {
                shared.store.sync_unless_stalled()?;
            }
            let store = Arc::clone(&shared.store) as _;
            let engine = Engine::open(settings, &shared.stored_rules(), &catalog, &store, &feeds)?;
            let mut running = shared.running.lock();
            shared.plant.plant().set_holders(engine.holders());
            running.engine = engine;
            running.is_open = true;
            shared.begin_links();
            shared.has_opened.store(true, Relaxed);
            Ok(())
        })
        .await
    }

    /// Returns the time of the next round.
    async fn round(&self, sources: &mut Sources) -> Result<Option<u64>, Failure> {
        let waiting = self.briefly(|running| std::mem::take(&mut running.waiting)).await;
        self.follow(sources).await?;
        if let Some(outcome) = sources.unwritten.as_mut().and_then(FutureExt::now_or_never) {
            sources.unwritten = None;
            outcome?;
        }
        self.send_frames(sources).await;
        let is_behind = sources.unwritten.is_some();
        let shared = Arc::clone(&self.0);
        let request = self.briefly(move |running| {
            shared.pass_events(&mut running.engine);
            running.engine.find_owners(|topic| shared.owner_of(topic));
            running.engine.set_disk_behind(is_behind);
            running.engine.request(clock::now().mono_ms)
        });
        let request = request.await;
        let read = |shard: &mut Shard, now| {
            (request.read(shard, now), shard.dead_letter_room_bytes(), shard.is_stalled())
        };
        let (input, room_bytes, is_stalled) = self.0.data_thread.with(read).await?;
        // After the request, so that the deletions do not cost the rules their turns.
        if !is_behind && !is_stalled {
            self.trim_aside(room_bytes).await?;
            self.trim_states().await;
        }
        let mut commit = if input.has_turns() {
            self.blocking(|shared| shared.run(input)).await
        } else {
            self.briefly(|running| running.engine.run_without_turns(input)).await
        };
        sources.outbox.frames.append(&mut commit.take_frames());
        let receipt = self.apply(commit, &mut sources.unwritten).await?;
        self.send_frames(sources).await;
        let is_behind = sources.unwritten.is_some();
        let next_ms = self.briefly(move |running| {
            running.engine.handle_receipt(receipt, clock::now().mono_ms);
            if !is_behind && !is_stalled && running.engine.poll_aside_excess() {
                Some(0)
            } else {
                running.engine.next_round_ms()
            }
        });
        let next_ms = next_ms.await;
        if is_behind {
            self.briefly(|running| running.waiting.extend(waiting)).await;
            let look_ms = clock::now().mono_ms + UNWRITTEN_LOOK_MS;
            return Ok(Some(next_ms.map_or(look_ms, |next_ms| next_ms.min(look_ms))));
        }
        waiting.into_iter().for_each(|request| _ = request.send(()));
        Ok(next_ms)
    }

    /// Waits for the disk, unless it is slow or stalled. The wait for the last commit covers all earlier ones.
    async fn apply(
        &self,
        commit: Commit,
        unwritten: &mut Option<Durable>,
    ) -> Result<Receipt, Failure> {
        if commit.is_empty() {
            return Ok(Receipt::default());
        }
        let is_live = commit.is_live();
        let apply = |shard: &mut Shard, now| commit.apply(shard, now);
        if is_live && unwritten.is_some() {
            return Ok(self.0.data_thread.with(apply).await??);
        }
        let patience = if unwritten.is_some() { Duration::ZERO } else { DISK_PATIENCE };
        let receipt;
        (receipt, *unwritten) = self.0.data_thread.with_durable_within(patience, apply).await?;
        Ok(receipt?)
    }

    /// While the disk takes no write, the other members count this one as absent.
    async fn send_frames(&self, sources: &mut Sources) {
        let outbox = &mut sources.outbox;
        if sources.unwritten.is_none() {
            let Outbox { frames, is_absent, .. } = std::mem::take(outbox);
            self.0.send(frames);
            if is_absent {
                self.0.begin_links();
                self.0.signal.notify_one();
            }
            return;
        }
        let now_ms = clock::now().mono_ms;
        let takeover_ms = sources.live.borrow().rules.takeover_s as u64 * 1_000;
        if !outbox.is_absent && now_ms >= *outbox.since_ms.get_or_insert(now_ms) + takeover_ms {
            outbox.is_absent = true;
            self.0.send(self.briefly(|running| running.engine.farewells()).await);
        }
    }

    async fn trim_aside(&self, room_bytes: u64) -> Result<(), Failure> {
        let has_excess = self.briefly(move |running| {
            running.engine.set_aside_room(room_bytes);
            running.engine.poll_aside_excess()
        });
        if !has_excess.await {
            return Ok(());
        }
        self.blocking(|shared| {
            shared.store.sync_unless_stalled()?;
            Ok(shared.running.lock().engine.trim_aside(&*shared.store)?)
        })
        .await
    }

    /// With `durability = "memory"` the store shows a commit only after a sync.
    async fn trim_states(&self) {
        if self.briefly(|running| running.engine.needs_sync()).await {
            self.blocking(|shared| {
                if shared.store.sync_unless_stalled().is_ok() {
                    shared.running.lock().engine.handle_sync();
                }
            })
            .await;
        }
    }

    /// The engine may get a reload before the sinks do, and a result for a sink without a feed would be lost.
    async fn open_sink_feeds(&self, settings: &Settings) -> Result<(), Failure> {
        let wanted: Vec<_> =
            settings.sinks.iter().map(|name| format!("{SINK_FEEDS}{name}")).collect();
        let open = move |shard: &mut Shard, now| {
            let present = shard.feeds(SINK_FEEDS);
            for feed in wanted.iter().filter(|feed| present.iter().all(|one| *one.name != ***feed))
            {
                shard.open_feed(feed, &FeedSpec::default(), now);
            }
        };
        Ok(self.0.data_thread.with(open).await?)
    }

    async fn follow(&self, sources: &mut Sources) -> Result<(), Failure> {
        if news(&mut sources.pool).is_some() | news(&mut sources.live).is_some() {
            let settings = self.0.settings(&sources.live.borrow());
            self.open_sink_feeds(&settings).await?;
            self.briefly(|running| running.engine.set_settings(settings)).await;
        }
        if news(&mut sources.leaves).is_some() {
            let sites = super::gathering_sites(&self.0.leaves);
            self.briefly(|running| running.engine.set_gathering(sites)).await;
        }
        if let Some(catalog) = news(&mut sources.modules) {
            self.briefly(move |running| running.engine.set_modules(&catalog)).await;
        }
        if news(&mut sources.rows).or(news(&mut sources.rows_of_hub)).is_some() {
            self.blocking(|shared| {
                let engine = &mut shared.running.lock().engine;
                engine.set_rules(&shared.stored_rules());
                shared.plant.plant().set_holders(engine.holders());
            })
            .await;
        }
        Ok(())
    }

    async fn wait(&self, sources: &mut Sources, wait_ms: Option<u64>) {
        // `changed` marks the change as seen, and the next round must see it.
        tokio::select! {
            () = self.0.signal.notified() => {}
            () = sleep(Duration::from_millis(wait_ms.unwrap_or(0))), if wait_ms.is_some() => {}
            Ok(()) = sources.rows.changed() => sources.rows.mark_changed(),
            Ok(()) = sources.rows_of_hub.changed() => sources.rows_of_hub.mark_changed(),
            Ok(()) = sources.pool.changed() => sources.pool.mark_changed(),
            Ok(()) = sources.modules.changed() => sources.modules.mark_changed(),
            Ok(()) = sources.live.changed() => sources.live.mark_changed(),
        }
    }
}

impl Shared {
    fn settings(&self, config: &Config) -> Settings {
        settings(config, &self.leaves, &self.registry)
    }

    fn owner_of(&self, topic: &str) -> Option<Owner> {
        let other = || self.plant.is_elsewhere(topic).then_some(Owner::Other);
        self.plant.is_here(topic).then_some(Owner::ThisNode).or_else(other)
    }

    fn run(&self, mut input: Input) -> Commit {
        // Without acknowledgements from the disk, the last commit may not be readable yet.
        let needs_sync = self.live.borrow().listen.mqtt.durability != Durability::Disk;
        if needs_sync && input.has_shared_turns() && self.store.sync_unless_stalled().is_err() {
            input.stall_shared_turns();
        }
        self.running.lock().engine.run(input, &mut NodeSurroundings::new(self))
    }

    fn stored_rules(&self) -> BTreeMap<String, Bytes> {
        let rows = self.registry.scan(ROWS, None, usize::MAX).into_iter();
        let own = rows.map(|(key, row)| (key[ROWS.len()..].to_owned(), row));
        // At a leaf, a rule of the hub replaces an own one with the same name.
        own.chain(self.rules_of_hub()).collect()
    }
}

fn news<T: Clone>(source: &mut watch::Receiver<T>) -> Option<T> {
    let value = source.borrow_and_update();
    value.has_changed().then(|| value.clone())
}
