//! The work of a shared rule's runner: it loads the state, and evaluates the entries of all members in the order of their times.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use outpost_actors::shard::FeedEntry;
use outpost_keyed::{Contact, Job, Origins, Rows as _, Unreadable, decode, encode};
use outpost_model::node_time::{Observed, Stamp};
use outpost_model::{NodeId, Time};

use super::letter::{self, Clocks};
use super::turn::copy_state;
use super::{Run, Share};
use crate::backlog::SHARED_WINDOW_WAIT_MS_MAX;
use crate::held::Present;
use crate::rows::{Home, ORIGINS};
use crate::rule::timers::Timers;
use crate::rule::turn::{RETRY_MS, SharedTurn, Turn};
use crate::rule::{Round, Rule};
use crate::{Commit, Program, Settings};

/// A new runner makes up a tick that lies at most this time and `rules.takeover_s` back.
const LATE_TICK_MS: u64 = 30_000;

/// The least time between two questions to a silent keeper, while a window is due.
const ASK_EVERY_MS: u64 = 500;

/// The rows of [`Origins`] that a turn has read.
struct Seen {
    home: Home,
    rows: BTreeMap<Vec<u8>, Origins>,
}

impl Rule {
    /// Returns the time at which there is more work.
    pub(super) fn work(
        &mut self,
        share: &mut Share,
        job: &mut Job,
        held: Option<Present>,
        is_congested: bool,
        round: &mut Round<'_>,
    ) -> Result<Option<u64>, Unreadable> {
        let now_ms = round.now.mono_ms;
        let Some(run) = self.follow_term(share, job, round)? else {
            let has_more = !self.formers.is_empty() || share.run.is_some();
            if !is_congested {
                self.end_former(round);
            }
            return Ok(has_more.then_some(now_ms + if is_congested { RETRY_MS } else { 0 }));
        };
        let (time, started) = (round.time, round.started);
        let stamp = Stamp::from_ms(job.time_ms());
        round.time = Time { stamp, observed: Observed::from_ms(stamp.ms()), ..time };
        round.started = run.started;
        let next_ms = match self.program.clone() {
            _ if is_congested => Ok(Some(now_ms + RETRY_MS)),
            _ if now_ms < share.rests_until_ms => Ok(Some(share.rests_until_ms)),
            _ if !self.formers.is_empty() => {
                self.end_former(round);
                Ok(Some(now_ms))
            }
            Ok(program) if self.enabled => {
                self.evaluate(&program, (share, job), held, time.stamp, round)
            }
            _ => Ok(None),
        };
        (round.time, round.started) = (time, started);
        self.save(round.commit);
        round.commit.note_failure(&self.state);
        job.set_open_from(self.state.next_deadline_ms().unwrap_or(u64::MAX));
        next_ms
    }

    /// Returns this node's run, once the rule has its state in memory.
    fn follow_term(
        &mut self,
        share: &mut Share,
        job: &Job,
        round: &mut Round<'_>,
    ) -> Result<Option<Run>, Unreadable> {
        let settings = round.judge.settings;
        if job.working_term() != share.run.map(|run| run.term) {
            self.unload(settings);
            let started = Stamp::from_ms(job.time_ms());
            let new = |term| Run { term, started, is_loaded: false, was_loaded: false };
            share.run = job.working_term().map(new);
        }
        let Some(run) = share.run.as_mut().filter(|run| !run.is_loaded) else {
            return Ok(share.run);
        };
        let home = self.home.at(job.state_prefix());
        let state_ids = home.state_ids()?;
        match share.own.take() {
            Some(own) if state_ids.is_empty() => {
                copy_state(own.state_id, &own.home, &home, round.commit)?;
                round.commit.cleared.push(own.row_key(&[]));
                // The next turn finds the rows.
                return Ok(None);
            }
            Some(own) => self.retire(*own, round.commit),
            None => {}
        }
        let grace_ms = if run.was_loaded { 0 } else { settings.takeover_ms + LATE_TICK_MS };
        (run.is_loaded, run.was_loaded) = (true, true);
        self.timers = Timers::shared(grace_ms);
        self.load(home, &state_ids, settings, round.commit)?;
        Ok(share.run)
    }

    /// `stamp` is this node's own, where the round has the job's time.
    fn evaluate(
        &mut self,
        program: &Program,
        (share, job): (&mut Share, &mut Job),
        held: Option<Present>,
        stamp: Stamp,
        round: &mut Round<'_>,
    ) -> Result<Option<u64>, Unreadable> {
        let (cluster, time, me) = (round.cluster, round.time, round.me);
        self.begin_timers(program, round);
        job.sources_with_backlog()
            .for_each(|it| self.progress.handle_backlog(it.0, round.now.wall_ms));
        let link = |id: &NodeId| Some((id.0, *cluster.links.get(&id.0)?));
        let keepers: BTreeMap<_, _> = job.contacts(time.mono_ms).collect();
        let is_unheard =
            |id: &&NodeId| keepers.get(id).is_none_or(|it| matches!(it, Contact::Away { .. }));
        let links = &share.circle.members.iter().filter(is_unheard).filter_map(link).collect();
        let is_catching_up = job.is_catching_up();
        let wait_ms = keeper_wait_ms(program, round.judge.settings);
        let shared = |job: &Job| SharedTurn {
            links,
            is_catching_up,
            lag_ms: job.lag_ms(wait_ms, time.mono_ms),
        };
        let mut seen = Seen { home: self.home.clone(), rows: BTreeMap::new() };
        let mut turn = Turn::new(self, program, round, false);
        let mut is_held = false;
        while let Some(waiting) = job.peek_entry() {
            // A count, a slide and a session depend on the order of the messages.
            let lag_ms = turn.shared.insert(shared(job)).lag_ms;
            let age_ms = job.time_ms().saturating_sub(waiting.accepted_ms);
            is_held = program.plan.has_window() && age_ms < lag_ms;
            if is_held {
                break;
            }
            let hub = waiting.source;
            let ahead_ms = if hub == me {
                Some(0)
            } else {
                cluster.peer(hub).and_then(|it| it.stamps_ahead_ms)
            };
            let opened = letter::open(waiting, Clocks { job: time, stamp, ahead_ms });
            let note_damage = |why: String| turn.rule.note_damage(share, &why, time.mono_ms);
            if let Ok(Some(entry)) = opened.map_err(note_damage) {
                let seq = entry.message.origin().seq;
                let origins = seen.origins_of(&entry)?;
                if origins.as_ref().is_some_and(|it| it.is_double(hub.0, seq)) {
                    turn.rule.counts.add("doubles", 1);
                } else if turn.take(&entry, waiting.entry.done) {
                    origins.into_iter().for_each(|it| it.add(hub.0, seq));
                } else {
                    break;
                }
            }
            job.take_entry();
        }
        let has_entry = job.peek_entry().is_some();
        turn.shared = Some(shared(job));
        let is_last = cluster.is_leaving && job.is_sole_keeper();
        let is_done = !has_entry && !is_catching_up && turn.advance_to_now(is_last);
        seen.save(round.commit);
        let is_due = self.state.next_deadline_ms().is_some_and(|ms| ms <= round.now.wall_ms);
        if is_held || is_due {
            job.ask_keepers(if is_held { RETRY_MS } else { ASK_EVERY_MS });
        }
        share.note_absences(job, program, wait_ms, round);
        if let Some(present) = held.filter(|_| is_done) {
            self.begin_holds(program, &present, round);
        }
        if is_done && self.needs_held {
            return Ok(Some(round.now.mono_ms));
        }
        // The job may find at the end of this turn that the run has caught up.
        let soon_ms = (is_catching_up || is_held).then_some(round.now.mono_ms + RETRY_MS);
        let next_ms =
            self.next_turn_ms(is_done, is_held || !has_entry && is_catching_up, round.now);
        Ok(next_ms.into_iter().chain(soon_ms).min())
    }
}

/// With `--once`, a keeper that is away has a runner of its own after the takeover.
fn keeper_wait_ms(program: &Program, settings: &Settings) -> u64 {
    let own_ms = if program.definition().once { settings.takeover_ms } else { u64::MAX };
    SHARED_WINDOW_WAIT_MS_MAX.min(settings.backlog_wait_ms).min(own_ms)
}

impl Seen {
    /// `None`: the message is not from a leaf.
    fn origins_of(&mut self, entry: &FeedEntry) -> Result<Option<&mut Origins>, Unreadable> {
        let origin = entry.message.origin();
        if origin == entry.message.id {
            return Ok(None);
        }
        let key = [ORIGINS, origin.node.0, Origins::number_of(&entry.message.topic)];
        Ok(Some(match self.rows.entry(key.map(u64::to_be_bytes).concat()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                let row = self.home.get(place.key())?;
                place.insert(
                    row.map_or_else(
                        || Ok(Origins::default()),
                        |it| decode("a row of origins", &it),
                    )?,
                )
            }
        }))
    }

    fn save(self, commit: &mut Commit) {
        let row = |(key, origins): (Vec<u8>, Origins)| {
            ([self.home.prefix(), &key].concat(), Some(encode(&origins)))
        };
        commit.rows.extend(self.rows.into_iter().map(row));
    }
}
