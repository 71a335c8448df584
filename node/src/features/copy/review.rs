//! The periodic work of a member: its own row, the target of its stream, and the copies that it no longer needs.

use std::time::Duration;

use outpost_actors::shard::{DrainPhase, Shard};
use outpost_cluster::side::Sides;
use outpost_copy::{CURRENT_WITHIN_MS, STALE_AFTER_MS};
use outpost_copy_transfer::{Held, Progress, Target};
use outpost_model::{Meter, NodeId};
use outpost_pool::{Copies, Fate, Keeper, Place};
use outpost_problems::{Level, ListedProblem, problem};
use outpost_system::beat;
use tracing::info;

use super::questions::counted_messages;
use super::{Member, Rows};
use crate::system::clock;

pub(super) const REVIEW_EVERY: Duration = beat::BEAT;

/// While a copy is filled, its completion is noticed so soon. A replacement finds the copy only through the row.
const REVIEW_IN_FILL: Duration = Duration::from_millis(250);

/// Each write that a full disk refuses has a line in the log.
const FAILURE_PAUSE_MS: u64 = 30_000;

/// The results of the last review.
pub(super) struct Standing {
    pub problems: Vec<ListedProblem>,
    holder: Option<String>,
    /// The holder was linked.
    was_linked: bool,
    /// The copy has all changes from before this time. Without a copy: the time since which a holder is known.
    covered_ms: u64,
    next_write_ms: u64,
    /// The member's row names its copy, so a replacement finds that copy.
    is_named: bool,
    held: usize,
    /// Waiting messages in the copies of stores that do not run.
    sole_messages: usize,
    /// Such copies whose messages cannot be counted.
    unreadable: usize,
}

impl Standing {
    pub(super) fn new() -> Self {
        let covered_ms = clock::now().mono_ms;
        Self {
            problems: Vec::new(),
            holder: None,
            was_linked: false,
            covered_ms,
            next_write_ms: 0,
            is_named: false,
            held: 0,
            sole_messages: 0,
            unreadable: 0,
        }
    }
}

impl Member {
    pub(super) async fn review_always(&self, sides: &Sides) {
        loop {
            let progress = self.owner.progress();
            self.review(sides).await;
            let is_filling = progress.covered_ms.is_none() && progress.failure.is_none();
            if is_filling && self.standing.lock().was_linked {
                tokio::time::sleep(REVIEW_IN_FILL).await;
            } else {
                beat::sleep(REVIEW_EVERY).await;
            }
        }
    }

    async fn review(&self, sides: &Sides) {
        let ask =
            |shard: &mut Shard, _| (shard.store_id(), shard.drain_phase(), shard.forgotten_nodes());
        let Ok((store, phase, gone)) = self.surroundings.data_thread.with(ask).await else {
            return;
        };
        // The other members remove the row of a member that leaves.
        if phase >= DrainPhase::Parting {
            return;
        }
        let mut rows = self.surroundings.rows_without(gone.into_iter().collect());
        let progress = self.owner.progress();
        let (row, lack) = self.own_row(&rows.copies, store, &progress);
        rows.removals.extend(rows.copies.review(&self.name, &row));
        let is_written = self.write(std::mem::take(&mut rows.removals)).await;
        let place = row.holder.clone().map(|holder| Place { holder, store });
        self.standing.lock().is_named = is_written && row.copy == place && !row.is_stale;
        self.aim(sides, &row);
        let former = self.tidy_shelf(sides, &rows).await;
        self.standing.lock().problems = lack.into_iter().chain(former).collect();
    }

    /// Also returns the problem of a member without a current copy.
    fn own_row(
        &self,
        copies: &Copies,
        store: u64,
        progress: &Progress,
    ) -> (Keeper, Option<ListedProblem>) {
        let is_on = self.surroundings.is_on;
        let fetched = self.fetched.as_ref().map(|place| place.store);
        let holder = copies.holder_for(&self.name).filter(|_| is_on).map(str::to_owned);
        let mut row = Keeper { is_on, store, fetched, holder: holder.clone(), ..Keeper::default() };
        let now_ms = clock::now().mono_ms;
        let mut standing = self.standing.lock();
        let Some(holder) = holder else {
            standing.covered_ms = now_ms;
            return (row, None);
        };
        let is_aimed = self
            .target
            .borrow()
            .as_ref()
            .is_some_and(|it| (&it.holder, it.store) == (&holder, store));
        let covered_ms = progress.covered_ms.filter(|_| is_aimed);
        standing.covered_ms = covered_ms.unwrap_or(standing.covered_ms);
        let is_behind = now_ms.saturating_sub(standing.covered_ms) > STALE_AFTER_MS;
        let is_refused = progress.is_refused && is_aimed;
        // A restart keeps what the row has said about this store.
        let before = copies.of(&self.name).filter(|before| before.store == store);
        row.is_stale = is_behind || (covered_ms.is_none() && before.is_some_and(|it| it.is_stale));
        row.copy = match covered_ms {
            Some(_) => Some(Place { holder: holder.clone(), store }),
            None => before.map_or_else(|| self.fetched.clone(), |before| before.copy.clone()),
        };
        row.copy.take_if(|place| is_refused && place.holder == holder);
        let lack = (is_behind || is_refused).then(|| {
            let why = match (&progress.failure, covered_ms) {
                (Some(why), _) => why,
                (None, Some(_)) => "the holder is over a minute behind",
                (None, None) if standing.was_linked => "the copy is still being filled",
                (None, None) => "there is no direct link to the holder",
            };
            let cause = format!("is not current at {holder}: {why}");
            let remedy =
                format!("look at {holder}; until then, a lost disk loses the messages on it");
            problem(Level::Warning, "peers", format!("copy of {}", self.name), cause, remedy)
        });
        (row, lack)
    }

    /// Returns whether the registry has the changes. After a failure, a later review finds them again.
    async fn write(&self, changes: Vec<outpost_pool::Change>) -> bool {
        let now_ms = clock::now().mono_ms;
        if changes.is_empty() || now_ms < self.standing.lock().next_write_ms {
            return changes.is_empty();
        }
        let changes = changes.into_iter().map(|(key, value)| (key, value.map(Into::into)));
        let is_written = self.surroundings.registry.write(changes.collect()).await.is_ok();
        if !is_written {
            self.standing.lock().next_write_ms = now_ms + FAILURE_PAUSE_MS;
        }
        is_written
    }

    fn aim(&self, sides: &Sides, row: &Keeper) {
        let mut standing = self.standing.lock();
        let is_linked = row.holder.as_ref().is_some_and(|holder| sides.is_linked(holder));
        let was_linked = std::mem::replace(&mut standing.was_linked, is_linked);
        standing.holder.clone_from(&row.holder);
        let losses = self.surroundings.store.losses().len();
        let Keeper { store, fetched, .. } = *row;
        let wanted = row.holder.clone().map(|holder| Target { holder, store, fetched, losses });
        self.target.send_if_modified(|target| {
            // A disk that was put back gets a new id at its first link. It must not replace the copy of the newer disk before that.
            let next = wanted.filter(|it| target.as_ref() == Some(it) || (was_linked && is_linked));
            std::mem::replace(target, next) != *target
        });
    }

    /// Returns the problems of the copies that stay although their owner has another store.
    async fn tidy_shelf(&self, sides: &Sides, rows: &Rows) -> Vec<ListedProblem> {
        let shelf = &self.holder.shelf;
        let mut problems = Vec::new();
        for held in shelf.all().await.iter().filter(|held| !held.is_in_use()) {
            let owner = held.owner();
            match self.fate(rows, held) {
                Fate::Needed => continue,
                Fate::Former if held.is_complete() => match held.messages().await {
                    Some(0) => {}
                    messages => {
                        problems.push(self.former_copy(held, messages));
                        continue;
                    }
                },
                Fate::Former | Fate::Needless => {}
            }
            info!("this member deletes a copy of {owner} that is no longer needed");
            shelf.discard(held).await;
        }
        let runs = |held: &Held| {
            let owner = held.owner();
            sides.is_linked(&owner)
                && rows.copies.of(&owner).is_some_and(|it| it.store == held.store())
        };
        self.holder.make_room(runs).await;
        let mut complete = shelf.all().await;
        complete.retain(|held| held.is_complete());
        let mut counts = Vec::new();
        for held in complete.iter().filter(|held| !runs(held)) {
            counts.push(held.messages().await);
        }
        let mut standing = self.standing.lock();
        standing.held = complete.len();
        standing.sole_messages = counts.iter().flatten().sum();
        standing.unreadable = counts.iter().filter(|count| count.is_none()).count();
        problems
    }

    pub(super) fn fate(&self, rows: &Rows, held: &Held) -> Fate {
        let owner = held.owner();
        // A copy would bring back the shadows and keys that were deleted after its owner was forgotten.
        if rows.gone.contains(&NodeId::from_name(&owner)) {
            return Fate::Needless;
        }
        rows.copies.fate(&self.name, &owner, held.store())
    }

    fn former_copy(&self, held: &Held, messages: Option<usize>) -> ListedProblem {
        let (owner, holder, store) = (held.owner(), &self.name, held.store());
        let cause = format!(
            "{owner} has started without it, and {holder} still has that copy with {}",
            counted_messages(messages)
        );
        let remedy = format!(
            "to deliver them, drain and stop {owner}, and run there: outpost restore --from {holder} --copy {store:016x}; \
             to give them up: outpost cluster discard-copies {owner}"
        );
        let part = format!("copy of an earlier disk of {owner} ({store:016x})");
        problem(Level::Warning, "peers", part, cause, remedy)
    }

    pub(super) fn observe(&self, meter: &mut dyn Meter) {
        let progress = self.owner.progress();
        let standing = self.standing.lock();
        let covered_ms = progress.covered_ms.unwrap_or(standing.covered_ms);
        let behind_ms = clock::now().mono_ms.saturating_sub(covered_ms);
        let is_current =
            standing.is_named && progress.covered_ms.is_some() && behind_ms <= CURRENT_WITHIN_MS;
        let holder = standing.holder.as_deref();
        meter.set("copy.on", self.surroundings.is_on);
        meter.set_by("copy.current", "holder", holder.map(|holder| (holder, is_current)));
        meter.set("copy.behind_seconds", if holder.is_some() { behind_ms / 1_000 } else { 0 });
        meter.set("copy.waiting_bytes", progress.waiting_bytes);
        meter.set("copy.sent_bytes_total", progress.sent_bytes);
        meter.set("copy.fills_total", progress.fills);
        meter.set("copy.overflows_total", progress.overflows);
        meter.set("copy.held", standing.held);
        meter.set("copy.sole_messages", standing.sole_messages);
        meter.set("copy.unreadable", standing.unreadable);
        meter.set("copy.given_up_total", self.holder.given_up());
    }
}
