//! The cells of a shard and their restart timers. See also [`turns`], [`guards`] and [`failures`].

mod failures;
mod guards;
mod turns;

use outpost_flow::{Health, RestartPolicy, TimerWheel};
use outpost_mqtt::session::{Effect, Session};

use crate::cell::{Actor, CellId, Cells, Turn};
use crate::channel::Channel;
use crate::session::SessionId;
use crate::session::{SessionActor, SessionMsg};
use crate::shard::Probe;
use crate::subscriber::Subscriber;

/// Resolution of the restarts of failed cells. Coarser: a cell is down for longer; finer: more turns.
const RESTART_TICK_MS: u64 = 50;

#[derive(Debug)]
pub(crate) enum Cell {
    Session(SessionActor),
    /// Boxed: most cells are not channels.
    Channel(Box<Channel>),
    Subscriber(Subscriber),
}

impl Actor for Cell {
    fn restart(&mut self) {
        match self {
            Self::Session(session) => session.restart(),
            Self::Channel(channel) => channel.restart(),
            Self::Subscriber(subscriber) => subscriber.restart(),
        }
    }
}

pub(crate) struct Scheduler {
    cells: Cells<Cell, SessionMsg>,
    /// Restarts of failed cells.
    wheel: TimerWheel,
    /// Effects of the running turn; kept for its memory.
    effects: Vec<Effect>,
    /// A session's turn is being carried out.
    in_turn: bool,
    probe: Option<Probe>,
}

impl Scheduler {
    pub(crate) fn new(restart: RestartPolicy, now_ms: u64) -> Self {
        Self {
            cells: Cells::new(restart),
            wheel: TimerWheel::new(RESTART_TICK_MS, now_ms),
            effects: Vec::new(),
            in_turn: false,
            probe: None,
        }
    }

    pub(crate) fn set_probe(&mut self, probe: Probe) {
        self.probe = Some(probe);
    }

    /// A probe must see each turn, so no path may bypass the cells.
    pub(crate) fn is_probed(&self) -> bool {
        self.probe.is_some()
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.cells.is_idle()
    }

    pub(crate) fn has_room(&self, cell: CellId) -> bool {
        self.cells.has_room(cell)
    }

    pub(crate) fn spawn(&mut self, cell: Cell) -> CellId {
        self.cells.spawn(cell)
    }

    pub(crate) fn stop(&mut self, cell: CellId) {
        self.cells.stop(cell);
    }

    /// Returns the session's state, unless its cell is down.
    pub(crate) fn stop_session(&mut self, cell: CellId) -> Option<Box<Session>> {
        match self.cells.stop(cell)? {
            Cell::Session(session) => Some(session.state),
            Cell::Channel(_) | Cell::Subscriber(_) => None,
        }
    }

    pub(crate) fn revive_session(&mut self, cell: CellId, session: Session) {
        if let Some(Cell::Session(actor)) = self.cells.state_mut(cell) {
            *actor.state = session;
            self.cells.revive(cell);
        }
    }

    /// Tries to restart a failed cell at this time.
    pub(crate) fn restart_at(&mut self, cell: CellId, due_ms: u64) {
        self.wheel.set(cell.index(), due_ms);
    }

    /// Whether a cell is being restarted or in quarantine.
    pub(crate) fn is_down(&self, cell: CellId) -> bool {
        self.cells.body(cell).is_none()
    }

    /// A cell, also while it is down.
    pub(crate) fn cell(&self, cell: CellId) -> Option<&Cell> {
        self.cells.state(cell)
    }

    /// The slot of the session in this cell.
    pub(crate) fn slot_of(&self, cell: CellId) -> Option<SessionId> {
        match self.cells.state(cell)? {
            Cell::Session(session) => Some(session.slot),
            Cell::Channel(_) | Cell::Subscriber(_) => None,
        }
    }

    /// The state of a session, unless its cell is down.
    pub(crate) fn session(&self, cell: CellId) -> Option<&Session> {
        match self.cells.body(cell)? {
            Cell::Session(session) => Some(&session.state),
            Cell::Channel(_) | Cell::Subscriber(_) => None,
        }
    }

    pub(crate) fn session_mut(&mut self, cell: CellId) -> Option<&mut Session> {
        match self.cells.body_mut(cell)? {
            Cell::Session(session) => Some(&mut session.state),
            Cell::Channel(_) | Cell::Subscriber(_) => None,
        }
    }

    pub(crate) fn channel(&self, cell: CellId) -> Option<&Channel> {
        match self.cells.body(cell)? {
            Cell::Channel(channel) => Some(channel),
            Cell::Session(_) | Cell::Subscriber(_) => None,
        }
    }

    /// Also while its cell is down.
    pub(crate) fn subscriber(&self, cell: CellId) -> Option<&Subscriber> {
        match self.cells.state(cell)? {
            Cell::Subscriber(subscriber) => Some(subscriber),
            Cell::Session(_) | Cell::Channel(_) => None,
        }
    }

    pub(crate) fn subscriber_mut(&mut self, cell: CellId) -> Option<&mut Subscriber> {
        match self.cells.state_mut(cell)? {
            Cell::Subscriber(subscriber) => Some(subscriber),
            Cell::Session(_) | Cell::Channel(_) => None,
        }
    }

    /// A short turn of a session, without effects and unseen by probes.
    pub(crate) fn session_turn(
        &mut self,
        cell: CellId,
        now_ms: u64,
        handle: impl FnOnce(&mut Session),
    ) -> Turn {
        self.cells.turn(cell, now_ms, |cell| match cell {
            Cell::Session(session) => handle(&mut session.state),
            Cell::Channel(_) | Cell::Subscriber(_) => {
                unreachable!("the shard keeps sessions apart")
            }
        })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = CellId> + '_ {
        self.cells.iter()
    }

    /// Health of a cell, its restarts, and the messages that wait for it.
    pub(crate) fn inspect(&self, cell: CellId) -> (Health, u64, u16) {
        self.cells.inspect(cell).unwrap_or((Health::Running, 0, 0))
    }

    pub(crate) fn last_cause(&self, cell: CellId) -> Option<&str> {
        self.cells.last_cause(cell)
    }

    /// Allocates for as many cells in all.
    pub(crate) fn reserve(&mut self, cells: usize) {
        self.cells.reserve(cells.saturating_sub(self.cells.len()));
    }

    pub(crate) fn shrink(&mut self) {
        self.cells.shrink();
    }

    pub(crate) fn poll_timeout(&self) -> Option<u64> {
        self.wheel.poll_timeout()
    }

    /// The places of cells that may be due for a restart.
    pub(crate) fn poll_restarts(&mut self, now_ms: u64, due: &mut Vec<u32>) {
        self.wheel.poll_expired(now_ms, due);
    }

    /// Between two turns of the shard no cell has anything to do.
    #[cfg(debug_assertions)]
    pub(crate) fn check(&self) {
        assert!(!self.in_turn, "a turn has not ended");
        assert!(self.effects.is_empty(), "effects of a turn were not carried out");
        assert!(self.cells.is_idle(), "messages wait in mailboxes");
        self.cells.check();
    }
}
