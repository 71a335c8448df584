//! Puts the problems of a node together, gives each its start, and merges the lists of members.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use outpost_api::cluster::ClusterStatus;
use outpost_api::node::Health;
use outpost_model::node_time::DateOffset;
use outpost_model::{Now, Time};

use crate::figures::{Counters, Figures};
use crate::{Level, ListedProblem, parts, problem};

/// What a node knows about itself at one moment.
#[derive(Debug)]
pub struct Facts<'a> {
    pub health: &'a Health,
    /// `None` on a single node.
    pub cluster: Option<&'a ClusterStatus>,
    /// `None` when they are unknown. `further` then has the reason.
    pub figures: Option<&'a Figures>,
    /// The seconds until the end of each certificate.
    pub certificates: &'a [(&'a str, i64)],
    /// The problems of features, and those from [effects](crate::effects).
    pub further: Vec<ListedProblem>,
    /// The address of the documentation.
    pub docs: &'a str,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    Began(ListedProblem),
    Ended(ListedProblem),
}

/// The problems that a node has found in itself.
#[derive(Debug, Default)]
pub struct OwnList {
    problems: Vec<ListedProblem>,
    counters: Counters,
    /// As of the last update.
    offset: Option<DateOffset>,
}

impl OwnList {
    /// The most serious first.
    pub fn problems(&self) -> &[ListedProblem] {
        &self.problems
    }

    /// The facts have their starts by the wall clock of `now`, and the list has them by the date of `time`.
    pub fn update(&mut self, facts: Facts<'_>, now: Now, time: Time) -> Vec<Change> {
        let step_ms = self.offset.and_then(|before| time.offset().step_since_ms(before));
        self.offset = Some(time.offset());
        let date_ms = time.date.unix_ms();
        let mut all = parts::of_health(facts.health, facts.docs);
        // To a node that has left, all members only seem to be away.
        let cluster = facts.cluster.filter(|_| facts.health.status != "left");
        all.extend(cluster.into_iter().flat_map(parts::of_peers));
        let certificates = facts.certificates.iter();
        all.extend(certificates.filter_map(|(name, s)| parts::certificate(name, *s, facts.docs)));
        all.extend(facts.further);
        if let Some(figures) = facts.figures {
            all.extend(self.counters.problems(figures, now.mono_ms));
        }
        let mut all = distinct(all);
        let mut changes = Vec::new();
        for one in &mut all {
            let before = self.problems.iter().find(|before| key(before) == key(one));
            let listed_ms = before.and_then(|before| before.since_wall_ms);
            let listed_ms = listed_ms.map(|ms| ms.saturating_add_signed(step_ms.unwrap_or(0)));
            let new_ms = || {
                let since_ms = one.since_wall_ms.unwrap_or(now.wall_ms).min(now.wall_ms);
                let error_ms = date_ms.cast_signed() - now.wall_ms.cast_signed();
                since_ms.saturating_add_signed(error_ms)
            };
            one.since_wall_ms = Some(listed_ms.unwrap_or_else(new_ms));
            changes.extend(before.is_none().then(|| Change::Began(one.clone())));
        }
        let before = std::mem::replace(&mut self.problems, all);
        let has_ended = |one: &ListedProblem| self.problems.iter().all(|it| key(it) != key(one));
        changes.extend(before.into_iter().filter(has_ended).map(Change::Ended));
        changes
    }
}

/// The list that a node shows. `members` has the list of each other member, or `None` if that member has not answered.
pub fn merged(
    mut all: Vec<ListedProblem>,
    members: Vec<(String, Option<Vec<ListedProblem>>)>,
) -> Vec<ListedProblem> {
    for (name, list) in members {
        let Some(list) = list else {
            let cause = "has not listed its problems; it is busy";
            all.push(problem(Level::Notice, "peers", &name, cause, "run `outpost status` there"));
            continue;
        };
        // All members miss the same absent member, and one entry about it is enough.
        let is_news = |one: &ListedProblem| {
            one.subject != "peers"
                || one.level == Level::Error
                || all.iter().all(|it| key(it) != key(one))
        };
        let of_member = |one| ListedProblem { member: Some(name.clone()), ..one };
        let news: Vec<_> = list.into_iter().filter(is_news).map(of_member).collect();
        all.extend(news);
    }
    distinct(all)
}

/// Sorts the most serious first, and keeps the first problem of each part.
fn distinct(mut all: Vec<ListedProblem>) -> Vec<ListedProblem> {
    all.sort_by_key(|one| Reverse(one.level));
    let mut seen = BTreeSet::new();
    all.retain(|one| seen.insert((one.member.clone(), one.subject.clone(), one.part.clone())));
    all
}

fn key(problem: &ListedProblem) -> (&str, &str) {
    (&problem.subject, &problem.part)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Drops;

    const HOUR_MS: u64 = 3_600_000;

    /// Each problem as level, part, the first word of its cause, and its start in hours.
    fn at(list: &mut OwnList, hour: u64, figures: &Figures) -> Vec<String> {
        at_time(list, Time::undisturbed(hour * HOUR_MS), figures)
    }

    /// The wall clock knows no correction.
    fn at_time(list: &mut OwnList, time: Time, figures: &Figures) -> Vec<String> {
        let facts = Facts {
            health: &Health::default(),
            cluster: None,
            figures: Some(figures),
            certificates: &[],
            further: Vec::new(),
            docs: "",
        };
        list.update(facts, Now { mono_ms: time.mono_ms, wall_ms: time.mono_ms }, time);
        let line = |one: &ListedProblem| {
            let word = one.cause.split([' ', ';']).next().unwrap();
            format!("{:?} {} {word} {}", one.level, one.part, one.since_wall_ms.unwrap() / HOUR_MS)
        };
        list.problems().iter().map(line).collect()
    }

    fn dropped(queue_full: u64, slow_client: u64) -> Figures {
        Figures {
            disk_free_bytes: None,
            memory_idle_bytes: 0,
            memory_limit_bytes: 0,
            deliveries_missing: 0,
            drops: vec![
                Drops { reason: "queue_full", level: Level::Warning, total: queue_full },
                Drops { reason: "slow_client", level: Level::Notice, total: slow_client },
            ],
            queues_full: 0,
            queues_high: 0,
            is_node_queue_full: false,
            queue_indexes_dropped_total: 0,
            outboxes_full: 0,
            outboxes_high: 0,
            held_awaited: 0,
            logins_refused_total: 0,
            connections_refused_total: 0,
            messages_refused_total: 0,
            outside_share_total: 0,
            panics_total: 0,
        }
    }

    #[test]
    fn a_loss_keeps_its_start_and_ends_a_day_after_the_last_drop() {
        let list = &mut OwnList::default();
        assert_eq!(at(list, 0, &dropped(0, 0)), [""; 0]);
        let both = ["Warning dropped (queue_full) 3 1", "Notice dropped (slow_client) 5 1"];
        assert_eq!(at(list, 1, &dropped(3, 5)), both);
        assert_eq!(at(list, 2, &dropped(4, 5)), ["Warning dropped (queue_full) 4 1"]);
        // The shard has restarted, and has dropped two more.
        assert_eq!(at(list, 3, &dropped(2, 0)), ["Warning dropped (queue_full) 6 1"]);
        assert_eq!(at(list, 26, &dropped(2, 0)).len(), 1);
        assert_eq!(at(list, 27, &dropped(2, 0)), [""; 0]);
        assert_eq!(at(list, 28, &dropped(3, 0)), ["Warning dropped (queue_full) 1 28"]);
    }

    #[test]
    fn a_start_has_the_date_of_the_node_and_follows_a_correction() {
        let list = &mut OwnList::default();
        let figures = Figures { deliveries_missing: 2, ..dropped(0, 0) };
        let time = |hour, date_h| Time {
            date: outpost_model::Date::new(date_h * HOUR_MS, false),
            ..Time::undisturbed(hour * HOUR_MS)
        };
        assert_eq!(at_time(list, time(1, 500), &figures), ["Warning ledger the 500"]);
        assert_eq!(at_time(list, time(3, 902), &figures), ["Warning ledger the 900"]);
    }

    #[test]
    fn a_gap_in_the_ledger_is_a_problem() {
        let figures = Figures { deliveries_missing: 2, ..dropped(0, 0) };
        assert_eq!(at(&mut OwnList::default(), 1, &figures), ["Warning ledger the 1"]);
    }

    #[test]
    fn a_state_is_listed_while_it_lasts_and_a_counter_for_an_hour() {
        let list = &mut OwnList::default();
        let figures = Figures { queues_full: 2, logins_refused_total: 3, ..dropped(0, 0) };
        let full = "Notice full queues of clients 2 1";
        assert_eq!(at(list, 1, &figures), [full, "Notice logins refused 3 1"]);
        assert_eq!(at(list, 2, &figures), [full]);
        assert_eq!(at(list, 3, &Figures { queues_full: 0, ..figures }), [""; 0]);
    }

    #[test]
    fn members_add_their_own_problems_and_an_absent_member_is_listed_once() {
        let away = || problem(Level::Warning, "peers", "c", "away", "");
        let full = || problem(Level::Error, "disk", "store", "full", "");
        let members = [("b", Some(vec![away(), full()])), ("c", None), ("d", None)];
        let all = merged(vec![away(), full()], members.map(|(name, it)| (name.into(), it)).into());
        let line = |one: &ListedProblem| {
            format!("{} {} {:?}", one.member.as_deref().unwrap_or("a"), one.part, one.level)
        };
        let lines: Vec<_> = all.iter().map(line).collect();
        assert_eq!(lines, ["a store Error", "b store Error", "a c Warning", "a d Notice"]);
    }
}
