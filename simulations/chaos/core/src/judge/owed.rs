//! The contract's terms *owed* and *exposed*, for one message and one client.

use std::rc::Rc;

use super::Excuse;
use super::case::{Case, Message};
use super::faults::{CONTACT, Span, end, span};
use super::moves::Way;
use crate::record::{Client, ClientIndex, Connection, Nodes, PATIENCE, SECOND, Subscription, only};
use crate::timeline::{Episode, Micros};

/// A subscription, with the conclusions that hold for all messages.
#[derive(Debug, Clone, Copy)]
pub(super) struct Term<'a> {
    pub of: &'a Subscription,
    /// The node of the SUBACK.
    pub node: Nodes,
    /// When the client sent an UNSUBSCRIBE or a clean start, or its clean session ended.
    pub ended: Micros,
    /// The next clean start that was answered.
    pub cleared: Option<&'a Connection>,
    /// When a lost disk or an unanswered request may have taken the subscription away.
    pub lost: Micros,
}

/// One message on its way to one client.
pub(super) struct Delivery<'a> {
    pub case: &'a Case<'a>,
    pub client: &'a Client,
    pub terms: &'a [Term<'a>],
    pub message: &'a Message<'a>,
    pub way: Rc<Way>,
    /// When the client first got a later message of the same order.
    pub overtaken: Option<Micros>,
}

/// From the strongest to the weakest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Debt {
    Owed,
    Excused(Excuse),
    None,
}

impl<'a> Term<'a> {
    pub fn new(case: &Case, client: &'a Client, of: &'a Subscription) -> Self {
        let granted = of.granted.unwrap_or(of.asked);
        let connection = client.connection_at(granted);
        let node = only(connection.map_or(client.node, |it| it.node));
        let clears = |it: &&Connection| it.is_clean && it.asked > of.asked;
        let cleared = client.connections.iter().find(clears);
        let clean_starts =
            cleared.into_iter().chain(client.attempts.iter().find(clears)).map(|it| it.asked);
        let closed = connection.and_then(|it| it.ended).filter(|_| !client.is_persistent);
        let ended = clean_starts.chain(of.unsubscribed).chain(closed).min().unwrap_or(Micros::MAX);

        let exposing = case.exposing(node, span(of.asked, granted));
        let mut lost = exposing.map_or(Micros::MAX, |it| it.began);
        // A stalled node may read a request that the client has given up, after this SUBSCRIBE.
        let is_late = |it: &Connection, at: Micros| {
            only(it.node) != node
                && at <= granted
                && case.faults.stall(it.node, span(at, at + SECOND))
                && case.faults.contact(only(it.node), at) >= of.asked
        };
        let mut removals = client.subscriptions.iter().filter(|it| it.filter == of.filter);
        if client.attempts.iter().any(|it| it.is_clean && is_late(it, it.asked))
            || removals.any(|it| {
                it.unsubscribed.is_some_and(|at| {
                    client
                        .unanswered(at, it.removed)
                        .iter()
                        .any(|it| is_late(it, at.max(it.opened)))
                })
            })
        {
            lost = granted;
        }
        Self { of, node, ended, cleared, lost }
    }
}

impl<'a> Delivery<'a> {
    pub fn new(
        case: &'a Case<'a>,
        client: ClientIndex,
        terms: &'a [Term<'a>],
        message: &'a Message<'a>,
    ) -> Self {
        let way = case.way(client, message.origins);
        Self { case, client: &case.record.clients[client], terms, message, way, overtaken: None }
    }

    /// Whether the message must arrive.
    pub fn debt(&self) -> Debt {
        let Some(acknowledged) = self.message.owed_since(self.case) else { return Debt::None };
        let mut debt = Debt::None;
        for term in self.terms {
            match self.debt_of(term, acknowledged) {
                Debt::Owed => return self.excuse_loss().map_or(Debt::Owed, Debt::Excused),
                Debt::None => {}
                excused @ Debt::Excused(_) => debt = excused,
            }
        }
        debt
    }

    /// The nodes that may have had the message for this client until then.
    pub fn nodes(&self, until: Micros) -> Nodes {
        self.case.faults.route(self.ends(until))
    }

    pub fn ends(&self, until: Micros) -> Nodes {
        self.way.places(self.life(until)) | self.message.origins
    }

    pub fn life(&self, until: Micros) -> Span {
        span(self.message.sent.at, until.max(self.message.sent.at))
    }

    /// Whether the message cannot have been waiting any more: a later one had arrived, or the client had been reading in a calm.
    pub fn was_due(&self, by: Micros) -> bool {
        let since = self.message.answered;
        let faults = &self.case.faults;
        by == Micros::MAX
            || self.overtaken.is_some_and(|at| at < by && self.excuse_lateness(at).is_none())
            || self.client.connections_in(since, by).iter().any(|it| {
                let from = it.opened.max(since);
                let until = it.ended.unwrap_or(by).min(by);
                let pauses = self.client.pauses.iter().filter(|pause| pause.0 < until);
                let from = pauses.fold(from, |from, pause| from.max(pause.1));
                from.saturating_add(PATIENCE) <= until
                    && faults.calm_for(self.nodes(until), from, PATIENCE) <= until
            })
    }

    /// Lines 4 to 7, for a message that is owed.
    pub fn excuse_loss(&self) -> Option<Excuse> {
        let case = self.case;
        let sent = self.message.sent;
        if sent.expires && case.faults.clock_error(self.life(Micros::MAX)) > 60 * SECOND {
            return Some(Excuse::Clocks);
        }
        case.losses.iter().find_map(|loss| {
            if self.is_exposed(loss) {
                return Some(Case::excuse_of(loss));
            }
            let is_resumed = sent.qos == 2
                && self
                    .way
                    .has(Excuse::Rollback, span(sent.at.max(loss.began), sent.at.max(loss.began)));
            (is_resumed && !self.was_due(loss.began)).then_some(Excuse::Rollback)
        })
    }

    /// Why a message that has arrived at `first` may come again.
    pub fn excuse_repeat(&self, first: Micros) -> Option<Excuse> {
        // The exchange stays open until the client has kept a connection for a while.
        let closed = self.client.connections_in(first, Micros::MAX).iter().find_map(|it| {
            let at = it.opened.max(first) + CONTACT;
            let pauses = self.client.pauses.iter();
            let at = pauses
                .fold(at, |at, pause| if pause.0 < at { at.max(pause.1 + CONTACT) } else { at });
            it.ended.is_none_or(|ended| at <= ended).then_some(at)
        });
        let until = closed.unwrap_or(Micros::MAX);
        self.message
            .excuse_double(self.case)
            .or_else(|| self.excuse_disorder(until, self.message.is_will))
    }

    /// Why later messages may have overtaken this one.
    pub fn excuse_lateness(&self, arrived: Micros) -> Option<Excuse> {
        let faults = &self.case.faults;
        let life = self.life(arrived);
        self.excuse_disorder(arrived, self.message.is_retained)
            .or_else(|| faults.fail_twice(self.ends(arrived), life).then_some(Excuse::SecondMember))
            .or_else(|| {
                (self.message.sent.expires && faults.clock_error(life) > 60 * SECOND)
                    .then_some(Excuse::Clocks)
            })
    }

    fn excuse_disorder(&self, until: Micros, is_of_line_10: bool) -> Option<Excuse> {
        let faults = &self.case.faults;
        let life = self.life(until);
        if !self.client.is_persistent && faults.disturb(self.nodes(until), life) {
            return Some(Excuse::NotCovered);
        }
        self.way.trouble(life).or_else(|| {
            (is_of_line_10 && faults.lasting(self.nodes(until), life).is_some())
                .then_some(Excuse::DuringFault)
        })
    }

    fn debt_of(&self, term: &Term, acknowledged: Micros) -> Debt {
        let at = self.message.sent.at;
        if term.of.granted.is_none_or(|granted| granted > at)
            || term.ended <= acknowledged
            || !self.was_due(term.ended)
        {
            return Debt::None;
        }
        if !self.client.is_persistent || term.of.qos == 0 {
            // No node stores the message, so only a connected client in a calm cluster can expect it.
            let Some(connection) = self.client.connection_at(at) else { return Debt::None };
            let until = acknowledged + CONTACT;
            let is_settled = !self.client.is_persistent || connection.opened + CONTACT <= at;
            let has_paused =
                self.client.pauses.iter().any(|it| span(it.0, it.1).meets(self.life(until)));
            if !is_settled || has_paused || !self.was_due(connection.ended.unwrap_or(Micros::MAX)) {
                return Debt::None;
            }
            if self.case.faults.disturb(self.nodes(until), self.life(until)) {
                return Debt::Excused(Excuse::NotCovered);
            }
        }
        if !self.was_due(term.lost) {
            Debt::Excused(Excuse::Exposed)
        } else if self.has_filter(term) {
            Debt::Owed
        } else {
            Debt::Excused(Excuse::NoContact)
        }
    }

    /// Whether the message's node must have had the subscription.
    fn has_filter(&self, term: &Term) -> bool {
        let case = self.case;
        let faults = &self.case.faults;
        let Message { sent, origins, answered, .. } = *self.message;
        let Some(granted) = term.of.granted else { return false };
        // A leaf sends its whole share, so the filter is needed at its hub.
        let routers = if origins & faults.members == 0 && origins != term.node {
            faults.hubs
        } else {
            origins
        };
        let had_contact = |nodes: Nodes, since: Micros| {
            let met = |until| {
                faults.contact(faults.route(nodes | self.way.places(span(since, until))), since)
            };
            met(met(since)) <= sent.at
        };
        let is_ignorant = |it: &&Episode| {
            (origins | (case.keepers(origins | term.node) & !term.node)) & only(it.fault.node())
                != 0
                && (term.of.asked..=answered).contains(&Case::gone(it).min(answered).max(it.began))
                && !self.message.precedes(case, it)
                && !had_contact(origins | faults.hubs, end(it))
        };
        if case.emptied.iter().any(is_ignorant) {
            return false;
        }
        let nodes = routers | term.node;
        // The SUBACK of a leaf does not wait for the members.
        let was_apart = (nodes != term.node && term.node & faults.members == 0)
            || faults.were_apart(nodes, span(term.of.asked, granted));
        if granted <= case.record.began || !was_apart || had_contact(nodes, granted) {
            return true;
        }
        // A node that cannot have heard of a clean start still has the filter of the session before.
        self.terms.iter().any(|old| {
            let unheard = span(old.ended, answered);
            old.ended < term.of.asked
                && (&old.of.filter, old.of.unsubscribed, old.lost)
                    == (&term.of.filter, None, Micros::MAX)
                && old.of.qos > 0
                && nodes & !faults.members == 0
                && faults.isolate(
                    origins,
                    self.client.visited(unheard.from, unheard.until),
                    unheard,
                )
                && self.has_filter(old)
        })
    }

    fn is_exposed(&self, loss: &Episode) -> bool {
        let case = self.case;
        let message = self.message;
        let node = only(loss.fault.node());
        let gone = Case::gone(loss);
        if message.sent.at > gone && !message.precedes(case, loss) {
            return false;
        }
        let places = self.way.places(self.life(gone));
        let ends = self.ends(gone);
        if case.keepers(ends) & node == 0 || self.was_due(loss.began) {
            return false;
        }
        let passed_on = case.faults.passed_on(self.nodes(gone), message.answered);
        let backup = Case::backup_of(loss);
        if places & node != 0 {
            let stored = if message.origins == node { message.answered } else { passed_on };
            // The session may bring the message to the disk later, unless the backup has the whole session.
            let may_come_later = self.way.places(span(backup, backup)) != node
                && self.way.comes_to(node, span(backup, loss.began.saturating_sub(1)));
            return stored >= backup || may_come_later;
        }
        passed_on > loss.began && (message.origins != node || message.answered >= backup)
    }
}
