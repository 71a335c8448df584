//! One kind at one node: its job, and the engine while this node is the runner.

use std::sync::Arc;

use outpost_keyed::{Change, Job, Page, Rows, Start, Turn, Unreadable, View};

use crate::code::Program;
use crate::engine::{Engine, Mail, Moment, Order, Work};
use crate::guard::{self, Guard, OpenStep};
use crate::rows::Summary;

pub struct KindJob {
    pub job: Job,
    /// `None`: this node only forwards its messages.
    program: Option<Arc<Program>>,
    guard_key: Vec<u8>,
    step: Arc<OpenStep>,
    run: Option<Run>,
}

struct Run {
    term: u64,
    engine: Engine,
    guard: Guard,
}

/// The result of a turn. The rows, the release and the outputs are one batch, and the frames follow its sync.
#[derive(Debug, Default)]
pub struct Round {
    pub turn: Turn,
    /// Its changes are among the writes of the turn.
    pub work: Work,
}

impl KindJob {
    /// `name` is that of the job.
    pub fn open(
        name: &str,
        program: Option<Arc<Program>>,
        rows: &dyn Rows,
        start: Start,
    ) -> Result<Self, Unreadable> {
        let job = Job::open(name, rows, start)?.keeping_dropped();
        Ok(Self { job, program, guard_key: guard::key_of(name), step: Arc::default(), run: None })
    }

    pub fn open_step(&self) -> Arc<OpenStep> {
        Arc::clone(&self.step)
    }

    /// The keys in this node's copy, if that copy has no other keeper.
    pub fn sole_keys(&self, rows: &dyn Rows) -> Result<u64, Unreadable> {
        if !self.job.is_sole_keeper() {
            return Ok(0);
        }
        Ok(self.summary().map_or_else(|| Summary::read(&self.job.state(rows)), Ok)?.keys)
    }

    /// `None`: this node does not run the kind now.
    pub fn summary(&self) -> Option<Summary> {
        self.run.as_ref().map(|run| run.engine.summary())
    }

    /// Returns whether this node runs the kind. An order ends without a result when the run does.
    pub fn add_order(&mut self, id: u64, order: Order) -> bool {
        self.run.as_mut().map(|run| run.engine.add_order(id, order)).is_some()
    }

    /// The monotonic time at which a turn is due without any news.
    pub fn poll_timeout(&self, now_ms: u64) -> Option<u64> {
        let due_in_ms = |run: &Run| {
            if run.engine.has_orders() || self.job.peek_entry().is_some() {
                return Some(0);
            }
            let due_ms = run.engine.due_ms().filter(|_| !self.job.is_catching_up())?;
            Some(due_ms.saturating_sub(self.job.time_ms()))
        };
        let of_run = self.run.as_ref().and_then(due_in_ms).map(|ms| now_ms.saturating_add(ms));
        of_run.into_iter().chain(self.job.poll_timeout(now_ms)).min()
    }

    /// Without `may_work`, the job goes on and no handler runs, for example because a receiver is full.
    pub fn turn(
        &mut self,
        view: &View,
        page: Option<Page>,
        rows: &dyn Rows,
        may_work: bool,
    ) -> Result<Round, Unreadable> {
        self.job.advance(view, page, rows)?;
        self.follow_term(rows)?;
        let mut work = if may_work { self.work(rows)? } else { Work::default() };
        let mut turn = self.job.end_turn(view, std::mem::take(&mut work.changes));
        if let Some(run) = &mut self.run
            && run.guard.end_turn()
        {
            turn.writes.push(Change { key: self.guard_key.clone(), value: run.guard.row() });
        }
        Ok(Round { turn, work })
    }

    fn follow_term(&mut self, rows: &dyn Rows) -> Result<(), Unreadable> {
        let term = self.job.working_term();
        if term != self.run.as_ref().map(|run| run.term) {
            let open = |term| {
                let guard = Guard::open(rows.get(&self.guard_key)?.as_deref(), self.open_step())?;
                Ok(Run { term, engine: Engine::open(&self.job.state(rows))?, guard })
            };
            self.run = term.map(open).transpose()?;
        }
        Ok(())
    }

    fn work(&mut self, rows: &dyn Rows) -> Result<Work, Unreadable> {
        let (Some(run), Some(program), Some(header)) =
            (&mut self.run, &self.program, self.job.header())
        else {
            return Ok(Work::default());
        };
        let moment = Moment { now_ms: self.job.time_ms(), epoch: header.epoch() };
        let state = self.job.state(rows);
        // Messages that waited during a restart or a takeover may cancel a reminder that has become due meanwhile.
        let is_caught_up = !self.job.is_catching_up();
        let mut turn = run.engine.begin_turn((program, &mut run.guard), &state, moment)?;
        if is_caught_up {
            turn.fire_due()?;
        }
        while let Some(waiting) = self.job.peek_entry() {
            let mail = Mail {
                body: &waiting.entry.body,
                source: waiting.source.0,
                accepted_ms: waiting.accepted_ms,
                is_repeat: waiting.entry.is_repeat,
            };
            if !turn.handle(mail)? {
                break;
            }
            self.job.take_entry();
        }
        let work = turn.finish();
        let has_due = run.engine.due_ms().is_some_and(|due_ms| due_ms <= moment.now_ms);
        if is_caught_up && !has_due && self.job.peek_entry().is_none() {
            run.guard.end();
        }
        Ok(work)
    }
}
