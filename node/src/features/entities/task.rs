//! The task of one kind: it opens the job, opens it again after a failure, and deletes it.

use std::sync::Arc;
use std::time::Duration;

use outpost_actors::shard::{FeedSpec, Shard};
use outpost_entities::{KindJob, Plan, Seat};
use outpost_keyed::{Standing, Start, rows_of_job};
use outpost_model::{Now, TopicFilter};
use tokio::time::sleep;

use super::Shared;
use super::rounds::{Failure, Rounds, blocking};
use super::slot::Slot;
use super::store_rows::StoreRows;
use crate::system::random::random_u64;

const REOPEN_AFTER: Duration = Duration::from_millis(500);

impl Shared {
    /// Returns the name of the kind when an operator has deleted it. After a failure, the job is ahead of the disk and starts from there.
    pub(super) async fn run_kind(&self, slot: Arc<Slot>) -> String {
        loop {
            let Err(why) = Box::pin(self.open_and_run(&slot)).await else {
                return slot.kind.clone();
            };
            self.links.say_stopped(&slot.kind);
            slot.take_events();
            slot.status.send_modify(|status| {
                status.failure = Some(why.to_string());
                status.standing = Standing::Choosing;
                status.summary = None;
            });
            sleep(REOPEN_AFTER).await;
        }
    }

    /// The first job waits for no write, which a worn card may never take. A later one must see the commits of the one before.
    pub(super) async fn open_job(
        &self,
        slot: &Slot,
        is_later: bool,
    ) -> Result<(KindJob, Arc<Plan>), Failure> {
        let plan = slot.plan();
        let (feed, spec) = (Arc::clone(&slot.feed), self.feed_spec(&plan));
        let open = move |shard: &mut Shard, now: Now| {
            spec.into_iter().for_each(|spec| shard.open_feed(&feed, &spec, now));
            let own = shard.feeds(&feed).into_iter().find(|it| it.name == feed);
            Start {
                me: shard.node(),
                next_seq: own.map_or(0, |it| it.next_seq),
                date_ms: shard.time(now).date.unix_ms(),
                now_ms: now.mono_ms,
                seed: random_u64(),
            }
        };
        let start = if is_later {
            self.data_thread.with_durable(open).await
        } else {
            self.data_thread.with(open).await
        }?;
        let (name, program) = (slot.job_name(), self.programs.get(&slot.kind).cloned());
        let rows = StoreRows(self.store.clone());
        let job = blocking(move || {
            is_later.then(|| rows.sync()).transpose()?;
            KindJob::open(&name, program, &rows, start)
        });
        Ok((job.await?, plan))
    }

    async fn open_and_run(&self, slot: &Slot) -> Result<(), Failure> {
        let opened = slot.opened.lock().take();
        let (job, plan) = match opened {
            Some(opened) => opened,
            None => self.open_job(slot, true).await?,
        };
        let done = Rounds::new(self, slot, plan).run(job).await?;
        self.erase(slot).await?;
        _ = done.send(());
        Ok(())
    }

    /// `None`: the feed of a kind without a program stays as it is.
    pub(super) fn feed_spec(&self, plan: &Plan) -> Option<FeedSpec> {
        let filters = plan.filters.iter().filter_map(|text| TopicFilter::new(text.clone()).ok());
        // The entities of a leaf also get the messages that come down from the cloud.
        let cluster = self.seat() == Seat::Leaf;
        let spec = FeedSpec { filters: filters.collect(), cluster, ..FeedSpec::default() };
        (!plan.is_orphan()).then_some(spec)
    }

    /// The feed goes last, so that the kind is still listed after a crash in between.
    async fn erase(&self, slot: &Slot) -> Result<(), Failure> {
        let prefix = rows_of_job(&slot.job_name());
        let mut from = prefix.clone();
        loop {
            let (rows, prefix) = (StoreRows(self.store.clone()), prefix.clone());
            let keys =
                blocking(move || rows.sync().and_then(|()| rows.keys(&prefix, &from))).await?;
            let Some(last) = keys.last() else { break };
            from = [last, &[0][..]].concat();
            let delete = move |shard: &mut Shard, _| {
                keys.into_iter().for_each(|key| shard.write_reader_row(key.into(), None));
            };
            self.data_thread.with_durable(delete).await?;
        }
        let feed = Arc::clone(&slot.feed);
        Ok(self.data_thread.with_durable(move |shard, now| shard.close_feed(&feed, now)).await?)
    }
}
