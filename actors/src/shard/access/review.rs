//! The review of sessions after a change of rules or credentials. It ends revoked logins and the sessions of removed devices.

use outpost_model::{Now, TopicFilter};
use outpost_mqtt::packet::ReasonCode;

use crate::ledger::DropReason;
use crate::ports::FEED_CLIENTS;
use crate::ports::{Action, Gate, Identity, Proof, Standing};
use crate::session::SessionId;
use crate::shard::access::{Access, Coverage};
use crate::shard::{ConnId, Connections, Events, LogLevel, Sessions, Shard};

/// Sessions and subscriptions that one turn checks against changed access rules. Lower: a change takes longer to reach
/// the last session; higher: messages wait for the review.
const REVIEWED_AT_ONCE_MAX: usize = 512;

/// Sessions for each millisecond of the pause between two reviews, so that constant changes leave two thirds of the time for
/// messages.
const SESSIONS_PER_PAUSE_MS: u64 = 30;

/// Log lines of one review. `outpost why` shows the others.
const LOGGED: usize = 20;

#[derive(Debug, Default)]
pub(super) struct Review {
    /// The next session of the running review.
    next: Option<usize>,
    /// The gate has changed since the last review began.
    is_requested: bool,
    not_before_ms: u64,
    findings: usize,
}

impl Review {
    pub(super) fn request(&mut self) {
        self.is_requested = true;
    }
}

impl Access {
    pub(crate) fn review_due_ms(&self) -> Option<u64> {
        let Review { next, is_requested, not_before_ms, .. } = self.review;
        (is_requested || next.is_some()).then_some(not_before_ms)
    }

    fn end_review(&mut self, sessions: &Sessions, events: &mut Events, now: Now) {
        let review = &mut self.review;
        review.next = None;
        review.not_before_ms = now.mono_ms + sessions.len() as u64 / SESSIONS_PER_PAUSE_MS;
        let more = std::mem::take(&mut review.findings).saturating_sub(LOGGED);
        if more > 0 {
            let text = format!("{more} more logins and subscriptions have lost rights");
            events.log(LogLevel::Warn, text);
        }
    }

    /// Whether the login of a connection holds under the present credentials.
    pub(crate) fn standing(
        &self,
        conn: ConnId,
        identity: &Identity,
        connections: &Connections,
        gate: &dyn Gate,
    ) -> Standing {
        match connections.origin(conn) {
            Some(origin) => gate.standing(&origin, identity, self.proof(conn)),
            None => Standing::Unchanged,
        }
    }

    pub(crate) fn log_finding(&mut self, text: String, events: &mut Events) {
        self.review.findings += 1;
        if self.review.findings <= LOGGED {
            events.log(LogLevel::Warn, text);
        }
    }
}

impl Shard {
    pub(crate) fn report_narrowed(&mut self, session: SessionId, filter: &str, coverage: Coverage) {
        let identity = self.sessions[session].identity();
        let (action, outcome) = match coverage {
            Coverage::Nothing => (Action::Subscribe, "delivers nothing"),
            _ => (Action::Receive, "delivers only the allowed topics"),
        };
        let denial = self.gate.share_denial(&identity, Action::Subscribe, filter);
        let rule = denial.unwrap_or_else(|| {
            self.gate.explain(&identity, action, TopicFilter::pattern_of(filter))
        });
        let detail = format!("the access rules have changed; it stays and {outcome} ({rule})");
        let id = &identity.client_id;
        self.access.log_finding(
            format!("subscription of client {id:?} to {filter:?}: {detail}"),
            &mut self.events,
        );
        self.notes().note_revoked(session, filter, detail);
        if self.gate.lacks_rule(&identity, Action::Subscribe, TopicFilter::pattern_of(filter)) {
            self.notes().count_lost_subscription(session, filter, true);
        }
    }

    /// Moves stored sessions to their mount points. Their subscriptions were checked as they were read.
    pub(crate) fn review_at_start(&mut self) {
        for session in (0..self.sessions.end()).map(SessionId::at) {
            let Some(slot) =
                self.sessions.get(session).filter(|it| !it.client_id.starts_with(FEED_CLIENTS))
            else {
                continue;
            };
            let mount =
                if self.access.is_open { None } else { self.gate.mount_point(&slot.identity()) };
            self.remount(session, mount.as_ref());
            if !self.review_tenure(session) {
                self.access.review.request();
            }
        }
        self.access.end_review(&self.sessions, &mut self.events, self.now);
    }

    /// Brings the mount point and the subscriptions of a session in line with the rules.
    pub(crate) fn review_rights(&mut self, session: SessionId) {
        let Some(slot) =
            self.sessions.get(session).filter(|it| !it.client_id.starts_with(FEED_CLIENTS))
        else {
            return;
        };
        if self.access.is_open && self.access.narrowed.is_empty() && slot.mount().is_none() {
            return;
        }
        let identity = slot.identity();
        if self.access.set_device_roles(session, self.gate.device_roles(&identity).as_ref()) {
            self.router.rights_changed();
        }
        self.remount(session, self.gate.mount_point(&identity).as_ref());
        let subscriptions: Vec<_> = self.sessions[session].subscriptions.iter().cloned().collect();
        for (filter, subscriber) in subscriptions {
            let coverage = self.access.coverage(&identity, &filter, &*self.gate);
            let earlier = self.access.set_coverage(subscriber, coverage);
            if (earlier == Coverage::Nothing) != (coverage == Coverage::Nothing) {
                self.router.receivers_changed();
                self.cluster().note_reading(session, &filter, earlier == Coverage::Nothing);
            }
            if coverage < earlier {
                self.report_narrowed(session, &filter, coverage);
            }
        }
    }
}

impl Shard {
    /// Wakes the shard after a change of its gate.
    pub fn access_changed(&mut self, now: Now) {
        self.set_now(now);
        self.access_timeout();
    }

    /// Whether a client is connected, and has logged in with this proof.
    pub fn has_login(&self, client_id: &str, proof: Proof) -> bool {
        let session = self.sessions.of_client(client_id);
        let conn = session.and_then(|session| self.sessions[session].conn);
        conn.is_some_and(|conn| self.access.proof(conn) == proof)
    }

    pub(crate) fn access_timeout(&mut self) {
        if self.access.review_due_ms().is_none_or(|due_ms| due_ms > self.now.mono_ms) {
            return;
        }
        let review = &mut self.access.review;
        review.is_requested &= review.next.is_some();
        let mut index = review.next.unwrap_or(0);
        let mut work = 0;
        while index < self.sessions.end() && work < REVIEWED_AT_ONCE_MAX {
            let session = SessionId::at(index);
            work += self.sessions.get(session).map_or(0, |slot| 1 + slot.subscriptions.len());
            let conn = self.sessions.get(session).and_then(|slot| slot.conn);
            if conn.is_some_and(|conn| !self.access.requests.contains_key(&conn)) {
                self.review_login(session);
            }
            self.end_if_removed(session);
            self.review_rights(session);
            self.settle();
            index += 1;
        }
        self.access.review.next = Some(index);
        if index >= self.sessions.end() {
            self.access.end_review(&self.sessions, &mut self.events, self.now);
            self.cluster().note_rights_reviewed();
        }
    }

    pub(crate) fn review_login(&mut self, session: SessionId) {
        let Some(slot) = self.sessions.get(session) else { return };
        let Some(conn) = slot.conn else { return };
        let identity = slot.identity();
        let has_will = slot.will.is_some();
        match self.access.standing(conn, &identity, &self.connections, &*self.gate) {
            Standing::Unchanged => {}
            Standing::Until(until_ms) => self.move_admission_end(conn, until_ms),
            Standing::Revoked(why) => {
                let id = &identity.client_id;
                let user = identity.user.as_deref().unwrap_or_default();
                self.access.log_finding(
                    format!("disconnecting client {id:?} of user {user:?}: {why}"),
                    &mut self.events,
                );
                self.ledger.drop_unqueued(DropReason::Denied, has_will.into());
                self.cluster().withdraw_will(session);
                self.close(conn, ReasonCode::NotAuthorized, why);
            }
        }
    }
}
