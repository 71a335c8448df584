//! A shared rule for operators: its runner, the reason for a halt, and its entries in the list of problems.

use outpost_keyed::{Contact, Job, Standing};
use outpost_model::{NodeId, counted};
use outpost_problems::{Level, ListedProblem, problem};
use tracing::{info, warn};

use super::Share;
use super::turn::has_run_last;
use crate::Program;
use crate::cluster::Cluster;
use crate::rule::{Condition, Round, Rule};

/// The silence of a linked member is listed after this time.
const SILENT_MS: u64 = 30_000;

/// The time for which a loss or a second runner stays listed.
const LISTED_MS: u64 = 86_400_000;

const ABSENT: &str = "bring the absent members back, or forget those that are gone";

impl Share {
    /// The reason why this node does not run the rule.
    pub fn check(&self) -> Result<(), Condition> {
        self.status.halt.clone().map_or(Ok(()), Err)
    }

    pub fn runner(&self) -> Option<&str> {
        self.status.runner.as_deref()
    }

    /// The reason why a rule that runs here gives no results now.
    pub fn delay(&self) -> Option<String> {
        let name = self.status.awaited.as_ref()?;
        Some(format!("the rule's windows wait for {name}, which is away, for up to a minute"))
    }

    /// At the runner. A keeper is awaited for `wait_ms`.
    pub(super) fn note_absences(
        &mut self,
        job: &Job,
        program: &Program,
        wait_ms: u64,
        round: &Round<'_>,
    ) {
        let away = |(id, contact)| {
            if let Contact::Away { for_ms } = contact { Some((for_ms, id)) } else { None }
        };
        let latest = job.contacts(round.now.mono_ms).filter_map(away).min();
        let awaited = latest.filter(|(for_ms, _)| *for_ms < wait_ms && program.plan.has_window());
        let status = &mut self.status;
        status.awaited = awaited.map(|(_, id)| round.cluster.name(id.0).to_owned());
        if latest.is_some() {
            let was_idle = status.has_only_waited || !job.has_worked_alone();
            status.has_only_waited = was_idle && awaited.is_some() && program.timers.is_empty();
        }
    }

    pub fn problems(&self, rule: &str, cluster: &Cluster, now_ms: u64) -> Vec<ListedProblem> {
        let status = &self.status;
        let past = |level, part: &str, cause: String, remedy: &str| ListedProblem {
            past: true,
            ..problem(level, "rules", format!("{part} of rule {rule}"), cause, remedy)
        };
        let loss = status
            .loss
            .filter(|(_, ago_ms, at_ms)| ago_ms + now_ms.saturating_sub(*at_ms) < LISTED_MS);
        let loss = loss.map(|(count, ..)| {
            let cause =
                format!("lacks {}, which no keeper has any more", counted(count, "message"));
            past(
                Level::Error,
                "state",
                cause,
                "check the results of the windows that were open then",
            )
        });
        let fork = status.forked_ms.filter(|ms| now_ms.saturating_sub(*ms) < LISTED_MS).map(|_| {
            let cause = "the rule has run on both sides of a cut, or on two members that were never up together, so a tick, an alarm or the result of a window may have come twice";
            past(Level::Warning, "runners", cause.to_owned(), "check the results of that time; with three members in the pool, a lone one pauses")
        });
        let damage = status.damage.filter(|(_, ms)| now_ms.saturating_sub(*ms) < LISTED_MS);
        let damage = damage.map(|(count, _)| {
            let cause = format!("has skipped {} with damaged bytes", counted(count, "message"));
            past(
                Level::Error,
                "runner",
                cause,
                "check the results of that time, and the disks of the members",
            )
        });
        let silent = status.silent.iter().filter(|(_, since_ms)| now_ms >= *since_ms + SILENT_MS);
        let silent = silent.map(|(member, _)| {
            let name = cluster.name(member.0);
            let cause =
                "this member does not share the rule, so it runs the rule for itself or not at all";
            let remedy = format!("upgrade {name}, or look at its disk");
            problem(Level::Warning, "rules", format!("rule {rule} at {name}"), cause, remedy)
        });
        loss.into_iter().chain(damage).chain(fork).chain(silent).collect()
    }
}

impl Rule {
    pub(super) fn note_damage(&mut self, share: &mut Share, why: &str, now_ms: u64) {
        let earlier = share.status.damage.map_or(0, |(count, _)| count);
        share.status.damage = Some((earlier + 1, now_ms));
        self.counts.add("messages_damaged", 1);
        self.report(&format!("a damaged message is skipped: {why}"), now_ms);
    }

    /// `before` is the standing at the start of the turn.
    pub(super) fn note_standing(
        &mut self,
        share: &mut Share,
        job: &Job,
        before: Standing,
        round: &Round<'_>,
    ) {
        let (cluster, now_ms) = (round.cluster, round.now.mono_ms);
        let standing = share.forwards_to.map_or(job.standing(), Standing::Follows);
        share.has_run_last = has_run_last(job, round.me);
        let status = &mut share.status;
        let runner = match standing {
            Standing::Runs => Some(&*round.judge.settings.node),
            Standing::Follows(id) => Some(cluster.name(id.0)),
            _ => None,
        };
        if runner != status.runner.as_deref() {
            status.runner = runner.map(str::to_owned);
            runner.into_iter().for_each(|runner| info!("rule {} runs on {runner}", self.name()));
        }
        status.halt = halt(standing, cluster);
        let has_lost = before == Standing::Runs && matches!(standing, Standing::Follows(_));
        let is_cut =
            has_lost && share.keeps && !share.circle.is_draining && now_ms >= share.rests_until_ms;
        let (old, new) = (std::mem::replace(&mut status.counts, job.counts()), job.counts());
        if (is_cut || new.lost_branches > old.lost_branches) && !status.has_only_waited {
            let is_told =
                status.forked_ms.replace(now_ms).is_some_and(|ms| now_ms < ms + SILENT_MS);
            if !is_told {
                self.counts.add("forks", 1);
                warn!(
                    "rule {} has run on two members apart; the other one's state stays",
                    self.name()
                );
            }
        }
        self.counts.add("takeovers", new.takeovers - old.takeovers);
        self.counts.add("copies", new.copies - old.copies);
        self.counts.add("early_releases", new.early_releases - old.early_releases);
        let is_runner = standing == Standing::Runs;
        let is_silent =
            |id: &&NodeId| is_runner && cluster.linked.contains(id) && !job.has_peer(**id);
        let since = |id: &NodeId| (*id, status.silent.get(id).copied().unwrap_or(now_ms));
        status.silent = share.circle.members.iter().filter(is_silent).map(since).collect();
        let has_state = is_runner && self.program.as_ref().is_ok_and(|it| it.plan.is_stateful());
        let loss = job.header().and_then(|header| header.loss).filter(|_| has_state);
        status.loss =
            loss.map(|(count, at_ms)| (count, job.time_ms().saturating_sub(at_ms), now_ms));
    }
}

fn halt(standing: Standing, cluster: &Cluster) -> Option<Condition> {
    let cause = match standing {
        Standing::Runs => return None,
        Standing::Follows(_) => return Some(Condition::Elsewhere),
        Standing::Choosing => return Some(Condition::choosing()),
        Standing::Awaits(id) => {
            let name = cluster.name(id.0);
            return Some(Condition::Choosing(format!(
                "its node {name} is away; another node takes over unless it returns (rules.takeover_s)"
            )));
        }
        Standing::Paused { reached, keepers } => {
            format!("this member reaches only {reached} of the rule's {keepers} keepers; {ABSENT}")
        }
        Standing::Behind(count) => {
            format!("the state here lacks {} that an absent keeper may have; {ABSENT}", counted(count, "message"))
        }
        Standing::Outdated(id) => {
            format!("the newest state lies at {}, which does not run the rule", cluster.name(id.0))
        }
        Standing::Stuck => {
            "no reachable node may run it, by its --on, sinks and modules, or too few members of the pool are linked".to_owned()
        }
    };
    Some(Condition::Waiting(format!("{cause}; its messages wait")))
}
