//! The review of sessions after a change of rules or credentials. It ends revoked logins and the sessions of removed devices.

use std::collections::BTreeSet;

use outpost_model::{Now, TopicFilter};
use outpost_mqtt::packet::ReasonCode;

use crate::ledger::DropReason;
use crate::ports::FEED_CLIENTS;
use crate::ports::{Action, Gate, Identity, Proof, Standing};
use crate::session::SessionId;
use crate::shard::access::{Access, Coverage};
use crate::shard::session::slot::SessionSlot;
use crate::shard::{ConnId, Connections, Events, LogLevel, Sessions, Shard};

/// Sessions and subscriptions that one turn checks against changed access rules. Lower: a change takes longer to reach
/// the last session; higher: messages wait for the review.
const REVIEWED_AT_ONCE_MAX: usize = 512;

/// Checked sessions for each millisecond of the pause between two reviews, so that constant changes leave two thirds of the time for
/// messages.
const SESSIONS_PER_PAUSE_MS: u64 = 30;

/// Log lines of one review. `outpost why` shows the others.
const LOGGED: usize = 20;

/// Sessions that a review passes over in the time in which it checks one.
const SKIPPED_PER_CHECK: usize = 16;

#[derive(Debug, Default)]
pub(super) struct Review {
    /// The running review, and its next session.
    running: Option<(Scope, usize)>,
    /// The changes of the gate since the last review began.
    requested: Option<Scope>,
    not_before_ms: u64,
    findings: usize,
}

/// The sessions that a review checks.
#[derive(Debug)]
pub(super) enum Scope {
    All,
    /// Those with one of these user names or client ids.
    Named(BTreeSet<String>),
}

impl Review {
    pub(super) fn request(&mut self, scope: Scope) {
        match (&mut self.requested, scope) {
            (Some(Scope::All), _) => {}
            (Some(Scope::Named(earlier)), Scope::Named(names)) => earlier.extend(names),
            (requested, scope) => *requested = Some(scope),
        }
    }
}

impl Scope {
    fn has(&self, slot: &SessionSlot) -> bool {
        let Self::Named(names) = self else { return true };
        names.contains(&*slot.client_id)
            || slot.user.as_deref().is_some_and(|it| names.contains(it))
    }
}

impl Access {
    pub(crate) fn review_due_ms(&self) -> Option<u64> {
        let Review { running, requested, not_before_ms, .. } = &self.review;
        (requested.is_some() || running.is_some()).then_some(*not_before_ms)
    }

    fn end_review(&mut self, scope: &Scope, sessions: &Sessions, events: &mut Events, now: Now) {
        let review = &mut self.review;
        let checks = match scope {
            Scope::All => sessions.len(),
            Scope::Named(names) => names.len() + sessions.len() / SKIPPED_PER_CHECK,
        };
        review.not_before_ms = now.mono_ms + checks as u64 / SESSIONS_PER_PAUSE_MS;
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
                self.access.review.request(Scope::All);
            }
        }
        self.access.end_review(&Scope::All, &self.sessions, &mut self.events, self.now);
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
        let running = review.running.take().or_else(|| Some((review.requested.take()?, 0)));
        let Some((scope, mut index)) = running else { return };
        let mut work = 0;
        while index < self.sessions.end() && work < REVIEWED_AT_ONCE_MAX * SKIPPED_PER_CHECK {
            let session = SessionId::at(index);
            index += 1;
            let Some(slot) = self.sessions.get(session) else { continue };
            if !scope.has(slot) {
                work += 1;
                continue;
            }
            work += (1 + slot.subscriptions.len()) * SKIPPED_PER_CHECK;
            if slot.conn.is_some_and(|conn| !self.access.requests.contains_key(&conn)) {
                self.review_login(session);
            }
            self.end_if_removed(session);
            self.review_rights(session);
            self.settle();
        }
        if index < self.sessions.end() {
            self.access.review.running = Some((scope, index));
        } else {
            self.access.end_review(&scope, &self.sessions, &mut self.events, self.now);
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
