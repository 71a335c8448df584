//! Keeps this member's row of kinds up to date, and a task for each kind in which the node takes part.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use outpost_actors::shard::Shard;
use outpost_entities::{KIND_ROWS, Offers, Plan, Seat};
use outpost_system::beat;

use super::slot::Slot;
use super::{FEEDS, Shared};
use crate::cluster::jobs;

/// Each write that a full disk refuses has a line in the log.
const FAILURE_PAUSE: Duration = Duration::from_secs(30);

type Changes = Vec<(String, Option<Vec<u8>>)>;

impl Shared {
    pub(super) async fn open_first_jobs(&self) {
        self.review_plans().await;
        for slot in self.all_slots() {
            // After a failure, the task tries again.
            let opened = self.open_job(&slot, false).await.ok();
            *slot.opened.lock() = opened;
        }
    }

    pub(super) async fn run(self: Arc<Self>) {
        tokio::join!(self.run_kinds(), self.write_row(), self.write_shadows());
    }

    pub(super) fn seat(&self) -> Seat {
        jobs::seat(&self.live.borrow(), &self.leaves)
    }

    async fn run_kinds(&self) {
        let mut rows = self.registry.watch(KIND_ROWS);
        let mut tasks = FuturesUnordered::new();
        let mut running = BTreeSet::new();
        loop {
            self.review_plans().await;
            for slot in self.all_slots().into_iter().filter(|it| running.insert(it.kind.clone())) {
                tasks.push(self.run_kind(slot));
            }
            tokio::select! {
                Some(erased) = tasks.next() => {
                    self.slots.lock().remove(&erased);
                    running.remove(&erased);
                    self.erased.notify_one();
                }
                Ok(()) = rows.changed() => {}
                () = self.review.notified() => {}
            }
        }
    }

    /// No event tells of a drain or of a forgotten member, so a member with shared kinds looks at each beat.
    async fn write_row(&self) {
        let mut rows = self.registry.watch(KIND_ROWS);
        loop {
            let changes = self.review_plans().await;
            if !changes.is_empty() {
                let changes = changes.into_iter().map(|(key, value)| (key, value.map(Into::into)));
                if self.registry.write(changes.collect()).await.is_err() {
                    beat::sleep(FAILURE_PAUSE).await;
                }
            }
            self.review.notify_one();
            let mut shared = self.all_slots();
            shared.retain(|slot| slot.plan().is_shared);
            shared.iter().for_each(|slot| slot.signal.notify_one());
            tokio::select! {
                Ok(()) = rows.changed() => {}
                () = self.erased.notified() => {}
                () = beat::sleep(beat::BEAT), if !shared.is_empty() => {}
            }
        }
    }

    /// Returns the changes that the registry needs.
    async fn review_plans(&self) -> Changes {
        let ask = |shard: &mut Shard, _| (shard.forgotten_nodes(), shard.feeds(FEEDS));
        let answer = self.data_thread.with(ask).await;
        let is_known = answer.is_ok();
        let (gone, feeds) = answer.unwrap_or_default();
        let stored: BTreeSet<_> =
            feeds.iter().map(|it| it.name[FEEDS.len()..].to_owned()).collect();
        let seat = self.seat();
        let programs = || self.programs.values().map(|program| &**program);
        let mut offers = self.registry.read(|table| Offers::read(table.scan(KIND_ROWS, None)));
        let changes = offers.review((&self.name, seat), programs(), &stored, &gone);
        let mut plans = offers.plans(seat, programs());
        let mut slots = self.slots.lock();
        for kind in stored.into_iter().chain(slots.keys().cloned()) {
            plans.entry(kind).or_default();
        }
        for (kind, plan) in plans {
            match slots.get(&kind) {
                Some(slot) => set_plan(slot, plan),
                None => {
                    _ = slots.insert(kind.clone(), Slot::new(&kind, plan, &self.data_thread).into())
                }
            }
        }
        if is_known { changes } else { Vec::new() }
    }
}

fn set_plan(slot: &Slot, plan: Plan) {
    let mut present = slot.plan.lock();
    if **present != plan {
        *present = Arc::new(plan);
        slot.signal.notify_one();
    }
}
