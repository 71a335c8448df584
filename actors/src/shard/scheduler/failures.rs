//! Failed cells: their clients are disconnected, and the cells restart by the policy.

use outpost_flow::RestartDecision;
use outpost_model::Now;
use outpost_mqtt::packet::ReasonCode;

use crate::cell::CellId;
use crate::session::SessionId;
use crate::shard::scheduler::Cell;
use crate::shard::{Connections, LogLevel, Scheduler, Sessions, Shard, ShardJournal};

impl Scheduler {
    /// A session's cell lost a message. Its client is disconnected and retries; the session's slot
    /// accounts for QoS 1 and 2 deliveries.
    pub(crate) fn lost(
        &self,
        id: CellId,
        is_from_client: bool,
        sessions: &Sessions,
        connections: &mut Connections,
    ) {
        let Some(session) = self.slot_of(id) else { return };
        let conn = sessions.get(session).and_then(|s| s.conn);
        if let Some(conn) = conn.filter(|_| is_from_client) {
            let why = "the session's actor failed; it is being restarted";
            connections.cut_off(conn, ReasonCode::UnspecifiedError, why);
        }
    }

    /// A failed cell may be due for its restart.
    pub(crate) fn cell_timeout(
        &mut self,
        index: u32,
        sessions: &Sessions,
        journal: &mut ShardJournal,
        now: Now,
    ) {
        let Some(id) = self.cells.at(index) else { return };
        if self.cells.handle_timeout(id, now.mono_ms) {
            self.revive(id, sessions, journal);
        } else if let Some(due_ms) = self.cells.due_ms(id) {
            self.wheel.set(index, due_ms);
        } else if self.is_down(id) {
            self.revive(id, sessions, journal); // its rows could not be read the last time
        }
    }

    fn revive(&mut self, id: CellId, sessions: &Sessions, journal: &mut ShardJournal) {
        match self.slot_of(id) {
            Some(session) => sessions.revive_when_readable(session, journal),
            None => self.cells.revive(id),
        }
    }

    /// Role and name.
    pub(crate) fn name_of(&self, id: CellId, sessions: &Sessions) -> (&'static str, String) {
        let client = |session: SessionId| sessions.get(session).map_or("?", |s| &*s.client_id);
        match self.cell(id) {
            Some(Cell::Session(session)) => ("session", client(session.slot).to_owned()),
            Some(Cell::Channel(channel)) => ("channel", channel.topic().to_string()),
            Some(Cell::Subscriber(it)) => {
                ("subscriber", format!("{} {}", client(it.session()), it.filter()))
            }
            None => ("cell", "gone".to_owned()),
        }
    }
}

impl Shard {
    /// Restarts a panicked cell at once, later, or after quarantine.
    pub(crate) fn cell_failed(&mut self, id: CellId, verdict: &RestartDecision) {
        self.ledger.panics += 1;
        let (role, name) = self.scheduler.name_of(id, &self.sessions);
        let cause = self.scheduler.cells.last_cause(id).unwrap_or_default().to_owned();
        let next = match verdict {
            RestartDecision::RestartNow => "it starts again at once".to_owned(),
            RestartDecision::RestartAfter(ms) => format!("it starts again in {ms} ms"),
            RestartDecision::Quarantine { until_ms, .. } => {
                format!(
                    "it failed too often and is in quarantine for {} ms",
                    until_ms.saturating_sub(self.now.mono_ms)
                )
            }
        };
        self.events.log(LogLevel::Warn, format!("{role} {name:?} panicked: {cause}; {next}"));
        if let Some(session) = self.scheduler.slot_of(id) {
            if matches!(verdict, RestartDecision::Quarantine { .. }) {
                self.raise_quarantined(session, &cause);
            }
            self.sessions.session_crashed(session, &mut self.connections);
        }
        match verdict {
            RestartDecision::RestartNow => {
                self.scheduler.revive(id, &self.sessions, &mut self.journal)
            }
            RestartDecision::RestartAfter(ms) => {
                self.scheduler.restart_at(id, self.now.mono_ms + ms)
            }
            RestartDecision::Quarantine { until_ms, .. } => {
                self.scheduler.restart_at(id, *until_ms)
            }
        }
    }
}
