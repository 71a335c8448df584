//! The turn of a shared rule: the job's part, the runner's work, and their rows and frames.

use std::collections::BTreeSet;
use std::sync::Arc;

use outpost_actors::shard::FeedEntry;
use outpost_keyed::{Change, Job, Page, Standing, Start, Unreadable, View, encode, rows_of_job};
use outpost_model::NodeId;
use outpost_rule_sql::Absence;

use super::{Phase, Share, letter};
use crate::held::Present;
use crate::placement::Spot;
use crate::request::{Reading, SharedReading};
use crate::rows::Home;
use crate::rule::turn::RETRY_MS;
use crate::rule::{Round, Rule};
use crate::{Commit, Frame};

impl Rule {
    /// Returns the time of the next turn. `None`: when a frame or an entry comes.
    pub fn take_shared_turn(
        &mut self,
        reading: Reading,
        held: Option<Present>,
        round: &mut Round<'_>,
    ) -> Option<u64> {
        let now_ms = round.now.mono_ms;
        let reading = match reading {
            Reading::Shared(reading) => reading,
            other => return Some(self.wait_after(&other, now_ms)),
        };
        self.obstacle = None;
        self.congestion.take_if(|_| !reading.is_congested);
        let mut share = self.share.take()?;
        let is_ending =
            matches!(self.spot, Spot::Alone | Spot::AtOutput) || *share.name != self.job_name();
        // This node's own windows go first, because the state that returns may have their id.
        let has_own_former = self.formers.iter().any(|former| former.home.is_own());
        let outcome = match std::mem::replace(&mut share.phase, Phase::Closed) {
            Phase::Closed => {
                self.open_job(&mut share, reading.next_seq, round).map(|()| Some(now_ms))
            }
            Phase::Open(job) if is_ending && !has_own_former => {
                self.end_job(&mut share, &job, round).map(|()| Some(now_ms))
            }
            Phase::Open(mut job) => {
                let outcome = self.turn_job(&mut share, &mut job, (reading, held), round);
                share.phase = Phase::Open(job);
                outcome
            }
            Phase::Returning(state_ids) => {
                round.commit.failure =
                    round.commit.failure.take().or(self.go_on_alone(&state_ids, round).err());
                return Some(now_ms);
            }
        };
        self.share = Some(share);
        outcome.map_err(|why| round.commit.failure = Some(why)).ok().flatten()
    }

    fn open_job(
        &self,
        share: &mut Share,
        next_seq: Option<u64>,
        round: &mut Round<'_>,
    ) -> Result<(), Unreadable> {
        let Some(next_seq) = next_seq else { return Ok(()) };
        let start = Start {
            me: round.me,
            next_seq,
            date_ms: round.now.wall_ms,
            now_ms: round.now.mono_ms,
            seed: round.judge.surroundings.random(),
        };
        let mut job = Job::open(&share.name, &self.home.at(Vec::new()), start)?;
        round.cluster.linked.iter().for_each(|peer| job.handle_link(*peer, true));
        share.phase = Phase::Open(Box::new(job));
        Ok(())
    }

    fn turn_job(
        &mut self,
        share: &mut Share,
        job: &mut Job,
        (reading, held): (SharedReading, Option<Present>),
        round: &mut Round<'_>,
    ) -> Result<Option<u64>, Unreadable> {
        let now_ms = round.now.mono_ms;
        let (before, wanted) = (job.standing(), job.poll_read());
        let is_congested = reading.is_congested;
        let is_feed_short = reading.is_feed_short;
        let mut forward_ms = None;
        let page = match share.forwards_to {
            Some(runner) => {
                forward_ms = self.forward(runner, &reading, round);
                None
            }
            None => self.page(&reading, before, round),
        };
        let definition = self.program.as_ref().ok().map(|program| program.definition());
        let is_stateless = self.program.as_ref().is_ok_and(|it| !it.plan.is_stateful());
        let view = View { is_stateless, ..share.view(job, definition, is_feed_short, round) };
        job.advance(&view, page, &self.home.at(Vec::new()))?;
        if matches!(job.standing(), Standing::Follows(_)) || share.forwards_to.is_some() {
            share.own.take().into_iter().for_each(|own| self.retire(*own, round.commit));
        }
        let rows_before = round.commit.rows.len();
        let work_ms = self.work(share, job, held, is_congested, round)?;
        let changes = take_changes(&self.home.at(job.state_prefix()), rows_before, round.commit)?;
        let turn = job.end_turn(&view, changes);
        let is_idle = turn.is_empty() && job.poll_read() == wanted;
        round.commit.rows.extend(turn.writes.into_iter().map(|it| (it.key, it.value)));
        round.commit.releases.extend(turn.released.map(|seq| (Arc::clone(&self.feed), seq)));
        round.commit.frames.extend(turn.frames.iter().map(|(peer, frame)| Frame {
            peer: *peer,
            name: Arc::clone(&share.name),
            bytes: encode(frame).into(),
        }));
        share.is_at_rest = share.circle.is_draining && is_idle && job.is_at_rest();
        self.note_standing(share, job, before, round);
        let wakes = [(!is_idle).then_some(now_ms), job.poll_timeout(now_ms), work_ms, forward_ms];
        Ok(wakes.into_iter().flatten().min())
    }

    fn page(
        &mut self,
        reading: &SharedReading,
        standing: Standing,
        round: &Round<'_>,
    ) -> Option<Page> {
        let is_runner = !matches!(standing, Standing::Follows(_));
        let seal = |entry: &FeedEntry| {
            letter::seal(entry, self.is_left_to_others(entry, is_runner, round.cluster), round.time)
        };
        let entries: Vec<_> = reading.entries.iter().map(seal).collect();
        self.counts.add("forwarded", if is_runner { 0 } else { entries.len() as u64 });
        Some(Page { after: reading.after?, entries, is_all: reading.is_all })
    }

    /// Moves entries to a member of release 0.3. Returns the time at which more may be moved.
    fn forward(
        &mut self,
        runner: NodeId,
        reading: &SharedReading,
        round: &mut Round<'_>,
    ) -> Option<u64> {
        for entry in &reading.entries {
            if !self.is_left_to_others(entry, false, round.cluster) {
                self.counts.add("forwarded", 1);
                round.commit.forwards.push((Arc::clone(&self.feed), runner, entry.clone()));
            }
        }
        let last = reading.entries.last();
        round.commit.cursors.extend(last.map(|last| (Arc::clone(&self.feed), last.seq)));
        (!reading.is_all).then_some(round.now.mono_ms + if last.is_some() { 0 } else { RETRY_MS })
    }

    /// Deletes the job, and the entries whose results a runner has sent.
    fn end_job(
        &mut self,
        share: &mut Share,
        job: &Job,
        round: &mut Round<'_>,
    ) -> Result<(), Unreadable> {
        self.unload(round.judge.settings);
        let commit = &mut *round.commit;
        let mut state_ids: BTreeSet<_> = share.own.take().iter().map(|own| own.state_id).collect();
        if has_run_last(job, round.me) {
            let shared = self.home.at(job.state_prefix());
            for id in shared.state_ids()? {
                copy_state(id, &shared, &self.home, commit)?;
                state_ids.insert(id);
            }
        }
        let done = Some(job.done_upto()).filter(|seq| *seq > 0);
        commit.cursors.extend(done.map(|seq| (Arc::clone(&self.feed), seq)));
        commit.cleared.push(rows_of_job(&share.name));
        commit.frames.extend(share.farewells(round.cluster));
        share.phase = Phase::Returning(state_ids);
        Ok(())
    }

    fn go_on_alone(
        &mut self,
        state_ids: &BTreeSet<u64>,
        round: &mut Round<'_>,
    ) -> Result<(), Unreadable> {
        let settings = round.judge.settings;
        self.load(self.home.own(), state_ids, settings, round.commit)?;
        // The waits in the state have counted by the job's time.
        self.program.iter().for_each(|it| it.plan.end_holds(&mut self.state, Absence::Stop));
        self.clear_strikes();
        self.forget_spot(settings.seat);
        Ok(())
    }
}

pub(super) fn has_run_last(job: &Job, me: NodeId) -> bool {
    job.header().is_some_and(|it| it.runner() == me)
        && !matches!(job.standing(), Standing::Follows(_))
}

pub(super) fn copy_state(
    id: u64,
    from: &Home,
    to: &Home,
    commit: &mut Commit,
) -> Result<(), Unreadable> {
    from.visit_state(id, |(key, value)| commit.rows.push((to.key(id, &key), Some(value.into()))))
}

/// Takes the changes of the job's rows out of a commit. They stand behind so many other rows.
fn take_changes(
    home: &Home,
    others: usize,
    commit: &mut Commit,
) -> Result<Vec<Change>, Unreadable> {
    let prefix = home.prefix();
    let mut changes = Vec::new();
    for cleared in commit.cleared.extract_if(.., |key| key.starts_with(prefix)) {
        let Some(id) = cleared.last_chunk() else { continue };
        let deletion = |key: &[u8]| Change { key: [id, key].concat(), value: None };
        home.visit_state(u64::from_be_bytes(*id), |(key, _)| changes.push(deletion(&key)))?;
    }
    let rows = commit.rows.extract_if(others.., |(key, _)| key.starts_with(prefix));
    changes.extend(rows.map(|(key, value)| Change { key: key[prefix.len()..].to_vec(), value }));
    Ok(changes)
}
