//! The way of a session: the nodes that may have had a part of it, and the times in which lines 3, 5 and 6 limit its promises.
//!
//! A fault counts only if it touches the nodes of the session or of the message. So a session has one way for each publishing node.

use super::Excuse;
use super::case::Case;
use super::faults::{CONTACT, Span, end, is_stop, span};
use crate::record::{Client, Connection, Nodes, only};
use crate::timeline::{Episode, Micros};

#[derive(Debug, Default)]
pub(super) struct Way {
    /// The last places, and the time since which the session is there.
    present: (Nodes, Micros),
    earlier: Vec<(Nodes, Span)>,
    /// The nodes to which parts of the session may have been on their way, and when.
    arrivals: Vec<(Nodes, Span)>,
    troubles: Vec<(Excuse, Span)>,
}

enum Event<'a> {
    Connected(&'a Connection),
    Unanswered(&'a Connection),
    Fault(&'a Episode),
}

impl Way {
    /// `origins` have accepted the messages. Without any, this is the way of the session alone.
    pub fn new(case: &Case, client: &Client, origins: Nodes) -> Self {
        let mut events: Vec<_> =
            case.episodes.iter().map(|it| (it.began, Event::Fault(it))).collect();
        events.extend(client.connections.iter().map(|it| (it.asked, Event::Connected(it))));
        events.extend(client.attempts.iter().map(|it| (it.asked, Event::Unanswered(it))));
        events.sort_by_key(|it| it.0);
        let mut way = Self { present: (only(client.node), 0), ..Self::default() };
        for (at, event) in events {
            match event {
                Event::Connected(it) if way.present.0 != only(it.node) => {
                    way.change(case, origins, only(it.node), span(at, it.opened));
                }
                Event::Unanswered(it) if way.present.0 != only(it.node) => {
                    way.change(
                        case,
                        origins,
                        way.present.0 | only(it.node),
                        span(at, it.ended.unwrap_or(at)),
                    );
                }
                Event::Fault(it) if case.is_loss(it) => way.lose(case, client, origins, it),
                Event::Fault(it) if is_stop(it.fault) => way.hand_over(case, origins, it),
                _ => {}
            }
        }
        way
    }

    pub fn places(&self, during: Span) -> Nodes {
        let present = if self.present.1 <= during.until { self.present.0 } else { 0 };
        self.earlier.iter().filter(|it| it.1.meets(during)).fold(present, |all, it| all | it.0)
    }

    /// Whether a part of the session may have come to `node` from another node in this time.
    pub fn comes_to(&self, node: Nodes, during: Span) -> bool {
        self.arrivals.iter().any(|it| it.0 & node != 0 && it.1.meets(during))
    }

    /// The line that suspends once, order and session present at some moment of this time.
    pub fn trouble(&self, during: Span) -> Option<Excuse> {
        self.troubles.iter().find(|it| it.1.meets(during)).map(|it| it.0)
    }

    pub fn has(&self, excuse: Excuse, during: Span) -> bool {
        self.troubles.iter().any(|it| it.0 == excuse && it.1.meets(during))
    }

    /// The earlier nodes keep a part of the session until they have had contact, and no fault lasts.
    fn change(&mut self, case: &Case, origins: Nodes, to: Nodes, during: Span) -> Micros {
        let nodes = case.faults.route(self.places(during) | to | origins);
        let mut over = case.faults.passed_on(nodes, during.until);
        if let Some(fault) = case.faults.lasting(nodes, span(during.from, over)) {
            over = over.max(fault.until);
            self.troubles.push((Excuse::MoveInFault, fault));
            for (_, open) in self.earlier.iter_mut().filter(|it| it.1.meets(during)) {
                open.until = open.until.max(over);
            }
        }
        let (left, since) = std::mem::replace(&mut self.present, (to, during.from));
        self.earlier.push((left, span(since, over)));
        self.arrivals.push((to, span(during.from, over)));
        over
    }

    /// Any member may take the sessions of a member that stops, or keep messages for those of a lost disk.
    fn hand_over(&mut self, case: &Case, origins: Nodes, episode: &Episode) {
        let members = case.faults.members;
        let at = episode.began;
        let node = only(episode.fault.node()) & members;
        if self.places(span(at, at)) & node != 0 && members != node {
            let to = if self.present.0 & node == 0 { self.present.0 } else { members };
            let over = self.change(case, origins, to, span(at, end(episode)));
            self.earlier.push((to | node, span(at, over)));
        }
    }

    fn lose(&mut self, case: &Case, client: &Client, origins: Nodes, loss: &Episode) {
        let node = loss.fault.node();
        let members = case.faults.members;
        let (source, since) = loss.backup.map_or((node, loss.began), |it| (it.of, it.at));
        let disks = only(node) | only(source);
        let holds = span(loss.began, end(loss));
        let places = self.places(span(since, Case::gone(loss)));
        let until =
            case.faults.lasting(members | disks | places | origins, holds).unwrap_or(holds).until;
        // A restored hub sends the messages of its backup again, whether or not it has a standby.
        let keepers = if loss.backup.is_some() {
            case.faults.route(places | origins)
        } else {
            case.keepers(places | origins)
        };
        if keepers & disks != 0 {
            self.troubles.push((Excuse::LostDisk, span(since, until)));
        }
        if places & disks == 0 {
            return;
        }
        self.hand_over(case, origins, loss);
        let keepers = (if disks & members == 0 { disks } else { members }, span(loss.began, until));
        self.earlier.push(keepers);
        self.arrivals.push(keepers);
        let later =
            &client.connections[client.connections.partition_point(|it| it.asked < loss.began)..];
        let early = &later[..later.partition_point(|it| it.asked <= until).max(1).min(later.len())];
        let resumed =
            early.iter().position(|it| it.node == node).filter(|it| later[*it].session_present);
        if let Some(resumed) = resumed.filter(|_| loss.backup.is_some_and(|it| it.is_silent)) {
            let renewed = later[resumed..].iter().find(|it| !it.session_present);
            self.troubles.push((
                Excuse::Rollback,
                span(since, renewed.map_or(Micros::MAX, |it| it.opened + CONTACT)),
            ));
        }
    }
}
