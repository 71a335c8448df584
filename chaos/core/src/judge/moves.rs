//! Finds the messages that the move of a session has touched. A fault near a move excuses only these messages.
//!
//! The deliveries themselves show how long a move or a cut has lasted. For example, a node has learnt of a move when a message that it
//! has accepted afterwards reaches the client.

use std::collections::BTreeMap;

use super::case::{Case, end};
use crate::record::{Client, ClientIndex, Connection, Kind, SECOND, Sent};
use crate::scenario::{Fault, NodeIndex};
use crate::timeline::Micros;

/// The time in which nodes store an acknowledgement, or confirm a move.
const SETTLE: Micros = SECOND;

#[derive(Debug, Clone, Copy)]
struct Move {
    left: Micros,
    arrived: Micros,
}

pub(super) struct Moves {
    /// For each client, by the time of leaving.
    all: Vec<Vec<Move>>,
    /// For each subscriber and publishing node: when each message was sent that was the newest at its arrival, and when it arrived.
    news: BTreeMap<(ClientIndex, NodeIndex), Vec<(Micros, Micros)>>,
    /// The keys of `news` for the subscribers that stay at a member, and the members.
    witnesses: Vec<(ClientIndex, NodeIndex)>,
}

impl Moves {
    pub fn of(case: &Case) -> Self {
        let (record, mut news) = (case.record, BTreeMap::<_, Vec<(Micros, Micros)>>::new());
        for arrival in &record.arrivals {
            let stream = &record.streams[arrival.stream as usize];
            let sent = stream.sent.get(arrival.number as usize);
            let Some(sent) = sent.filter(|_| stream.kind == Kind::Plain) else { continue };
            let known = news.entry((arrival.client as usize, sent.node())).or_default();
            if known.last().is_none_or(|(newest, _)| *newest < sent.at) {
                known.push((sent.at, arrival.at));
            }
        }
        let is_witness = |(client, node): &(ClientIndex, NodeIndex)| {
            let client = &record.clients[*client];
            let are_members = [client.node, *node].iter().all(|it| case.hub(*it).is_none());
            client.is_persistent && !client.roams && are_members
        };
        let witnesses = news.keys().copied().filter(is_witness).collect();
        Self { all: record.clients.iter().map(|it| moves_of(case, it)).collect(), news, witnesses }
    }

    /// Whether a message may have passed an earlier node of the session, before it arrived.
    pub fn has_detour(&self, client: ClientIndex, sent: &Sent, arrived: Micros) -> bool {
        let (before, _) = self.around(client, arrived);
        before.last().is_some_and(|last| {
            sent.at <= self.heard((client, sent.node()), last.arrived).saturating_add(SETTLE)
        })
    }

    /// When the client may meet a second copy of a message that has arrived at `first`. That needs a detour, or a move while some
    /// members are not in touch.
    pub fn second_copy(&self, client: ClientIndex, sent: &Sent, first: Micros) -> Option<Micros> {
        let (_, after) = self.around(client, first);
        let next = after.first().filter(|next| {
            let heard = self.witnesses.iter().map(|witness| self.heard(*witness, sent.at));
            next.left <= heard.fold(first, Micros::max).saturating_add(SETTLE)
        });
        next.map(|next| next.arrived).or(self.has_detour(client, sent, first).then_some(first))
    }

    fn around(&self, client: ClientIndex, at: Micros) -> (&[Move], &[Move]) {
        let moves = &self.all[client];
        moves.split_at(moves.partition_point(|it| it.left <= at))
    }

    /// When a subscriber first got a message that a node had accepted at `since` or later.
    fn heard(&self, key: (ClientIndex, NodeIndex), since: Micros) -> Micros {
        let news = self.news.get(&key).map_or(&[][..], Vec::as_slice);
        news.get(news.partition_point(|(sent, _)| *sent < since)).map_or(Micros::MAX, |it| it.1)
    }
}

/// A CONNECT at another node moves a session, also without an answer. So does a drain or an orderly stop of the session's node.
fn moves_of(case: &Case, client: &Client) -> Vec<Move> {
    let mut visits: Vec<&Connection> = client.connections.iter().chain(&client.attempts).collect();
    visits.sort_by_key(|it| it.opened);
    let between = |pair: &[&Connection]| {
        let (left, arrived) = (pair[0].ended.unwrap_or(pair[1].opened), pair[1].opened);
        let is_handed_over = case.episodes.iter().any(|it| {
            matches!(it.fault, Fault::Drain { node, .. } | Fault::Restart { node } if node == pair[0].node)
                && it.began <= arrived
                && end(it) >= left
        });
        (is_handed_over || pair[0].node != pair[1].node).then_some(Move { left, arrived })
    };
    visits.windows(2).filter_map(between).collect()
}
