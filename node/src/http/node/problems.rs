//! Gathers the facts for the list of problems. [`outpost_problems`] decides.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use outpost_actors::ledger::{DropKind, DropReason};
use outpost_actors::shard::{Effects, ShardStats};
use outpost_api::problems::ProblemList;
use outpost_model::Now;
use outpost_pool::Disks;
use outpost_problems::effects::{self, Party};
use outpost_problems::parts::stops_writes;
use outpost_problems::{Change, Drops, Facts, Figures, Level, ListedProblem, OwnList};
use outpost_shadow::ShadowKey;
use outpost_system::beat;
use parking_lot::Mutex;
use tokio::time::timeout;
use tracing::{info, warn};

use super::NodeBackend;
use crate::feature::APPLICATION;
use crate::http::backend::Backend as _;
use crate::monitor::checks::CHECK_EVERY;
use crate::shadow::ShadowCommand;
use crate::system::clock;

/// A part that is silent for longer does not delay the problems of the other parts.
const ANSWER_WAIT: Duration = Duration::from_secs(3);

/// The subjects whose problems have no log lines of their own parts.
const LOGGED: [&str; 7] =
    ["clients", "entities", "leaves", "messages", "queues", "shadows", "watches"];

#[derive(Default)]
pub(crate) struct Listing {
    list: Mutex<OwnList>,
    /// Held during an update, so that older facts never follow newer ones.
    updating: tokio::sync::Mutex<()>,
}

impl Listing {
    /// The result of the last update, which is at most a few seconds old.
    pub(super) fn last(&self) -> Vec<ListedProblem> {
        self.list.lock().problems().to_vec()
    }
}

impl NodeBackend {
    /// Gives each problem its start and its log line while nobody asks.
    pub(crate) async fn follow_problems(self: Arc<Self>) {
        loop {
            beat::sleep(CHECK_EVERY).await;
            self.own_problems().await;
        }
    }

    pub(super) async fn problem_list(&self) -> ProblemList {
        let of_fleet = join_all(self.features.iter().map(|feature| feature.fleet_problems()));
        let (mut all, of_fleet, members) =
            tokio::join!(self.own_problems(), of_fleet, self.problems_of_members());
        all.extend(of_fleet.into_iter().flatten());
        ProblemList { node: self.name.clone(), problems: outpost_problems::merged(all, members) }
    }

    pub(crate) async fn own_problems(&self) -> Vec<ListedProblem> {
        let _updating = self.listing.updating.lock().await;
        let of_shard =
            self.data_thread.with(|shard, now| (shard.stats(), shard.sample_effects(now)));
        let of_features = self.features.iter().map(|it| answer_of(it.name(), it.problems()));
        let endless = self.shadows.ask(ShadowCommand::EndlessExchanges);
        let (of_shard, cluster, endless, of_features) = tokio::join!(
            timeout(ANSWER_WAIT, of_shard),
            answer_of("cluster", self.cluster()),
            answer_of("shadows", endless),
            join_all(of_features),
        );
        let (stats, effects) = of_shard.ok().and_then(Result::ok).unzip();
        let now = clock::now();
        let time = self.data_thread.clock().time();
        let mut effects = effects.unwrap_or_default();
        let health = self.health();
        // No queue moves while the disk does not write, and that has a problem of its own.
        if health.status == "store_stalled" {
            effects.standing.clear();
        }
        // The notice of the lost disk tells of a start from the copy.
        let is_fetched = |node: &str| self.registry.read(Disks::read).is_fetched(node);
        effects.lost_stores.retain(|lost| !is_fetched(&lost.node));
        let mut further = of_effects(&effects, now);
        if self.features.iter().all(|it| it.name() != APPLICATION) {
            further.extend(effects::without_actors(effects.unread_by_actors));
        }
        let endless = endless.map(|keys| effects::endless(keys.into_iter().flatten().map(name_of)));
        for answer in of_features.into_iter().chain([endless]) {
            further.extend(answer.unwrap_or_else(|silent| vec![*silent]));
        }
        let cluster = cluster.map_err(|silent| further.push(*silent)).unwrap_or_default();
        let certificates = self.certificates.seconds_left(&self.clock);
        let certificates = certificates.iter().map(|(part, left_s)| (part.as_str(), *left_s));
        let figures = stats.map(|stats| self.judged_figures(&stats));
        further.extend(figures.is_none().then(outpost_problems::silent_data_thread));
        let facts = Facts {
            health: &health,
            cluster: cluster.as_ref(),
            figures: figures.as_ref(),
            certificates: &certificates.collect::<Vec<_>>(),
            further,
            docs: crate::docs::BASE.trim_end_matches('/'),
        };
        let changes = self.listing.list.lock().update(facts, now, time);
        changes.iter().for_each(log);
        let all = self.listing.last();
        let stop_alarms = all.iter().any(|one| {
            stops_writes(one) || self.features.iter().any(|it| it.carries_alarms(&one.part))
        });
        self.features.iter().for_each(|feature| feature.handle_problems(&all, stop_alarms));
        all
    }

    /// The figures that the list of problems reads. None of them costs a read of the disk.
    fn judged_figures(&self, shard: &ShardStats) -> Figures {
        Figures {
            disk_free_bytes: self.store.free_bytes(),
            memory_idle_bytes: shard.idle_memory,
            memory_limit_bytes: shard.memory_limit,
            deliveries_missing: shard.missing(),
            drops: self.unasked_drops(shard),
            queues_full: shard.queues_full.into(),
            queues_high: shard.queues_high.into(),
            is_node_queue_full: shard.node_queue_full,
            queue_indexes_dropped_total: shard.queue_indexes_dropped,
            outboxes_full: shard.outboxes_full.into(),
            outboxes_high: shard.outboxes_high as u64,
            held_awaited: shard.custody.held_awaited,
            logins_refused_total: shard.ledger.refused_connects,
            connections_refused_total: self.listeners.refused(),
            messages_refused_total: shard.ledger.refused,
            outside_share_total: self.links.leaves().outside_total(),
            panics_total: shard.ledger.panics,
        }
    }

    fn unasked_drops(&self, shard: &ShardStats) -> Vec<Drops> {
        let level = |why: DropReason| match why.kind() {
            DropKind::Asked => None,
            // A leaf lists the drops of its outbox with a count that lasts over restarts.
            _ if why == DropReason::OutboxFull && self.links.leaves().is_leaf() => None,
            DropKind::Permitted => Some(Level::Notice),
            DropKind::Loss => Some(Level::Warning),
        };
        let drops = |why: DropReason| {
            let total = shard.ledger.dropped[why as usize];
            Some(Drops { reason: why.name(), level: level(why)?, total })
        };
        DropReason::ALL.into_iter().filter_map(drops).collect()
    }
}

/// The silence of a part is a problem itself, because the list lacks what that part knows.
async fn answer_of<T>(part: &str, asked: impl Future<Output = T>) -> Result<T, Box<ListedProblem>> {
    let why = || format!("no answer within {} s", ANSWER_WAIT.as_secs());
    timeout(ANSWER_WAIT, asked).await.map_err(|_| Box::new(outpost_problems::unknown(part, &why())))
}

fn of_effects(
    Effects { standing, refused, lost_stores, held_links, unserved, oversized, .. }: &Effects,
    now: Now,
) -> Vec<ListedProblem> {
    fn party(name: &str, is_node: bool) -> Party<'_> {
        if is_node { Party::Node(name) } else { Party::Client(name) }
    }
    let standing =
        standing.iter().map(|it| (party(&it.receiver, it.is_node), it.messages, it.for_ms));
    let lost = lost_stores.iter().map(|it| (&*it.node, it.is_backup));
    let held = held_links.iter().map(|it| (&*it.node, &*it.client, it.for_ms));
    let of_queues = [effects::standing(standing, now), effects::held_links(held, now)].concat();
    let unserved = effects::unserved_groups(unserved.iter().map(|it| (&*it.group, it.messages)));
    let oversized = oversized.iter().map(|it| (&*it.group, it.messages, it.bytes));
    let of_groups = [unserved, effects::oversized_messages(oversized)].concat();
    [of_queues, of_groups, effects::refused(refused), effects::lost_stores(lost)].concat()
}

fn name_of(ShadowKey { thing, name }: ShadowKey) -> String {
    name.map_or(thing.clone(), |name| format!("{name} of {thing}"))
}

fn log(change: &Change) {
    let is_logged =
        |one: &ListedProblem| one.level > Level::Notice && LOGGED.contains(&&*one.subject);
    match change {
        Change::Began(one) if is_logged(one) => {
            warn!("{}: {}; {}", one.part, one.cause, one.remedy)
        }
        Change::Ended(one) if is_logged(one) => info!("{}: the problem is solved", one.part),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_part_that_does_not_answer_is_listed_as_unknown() {
        assert_eq!(answer_of("rules", async { 7 }).await, Ok(7));
        let silent = answer_of("rules", std::future::pending::<()>()).await.unwrap_err();
        let expected = (Level::Warning, "problems of rules", "are unknown: no answer within 3 s");
        assert_eq!((silent.level, &*silent.part, &*silent.cause), expected);
    }
}
