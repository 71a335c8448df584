//! A run as the checks read it: arrivals by stream, questions about the faults, and words for messages.

use super::{Check, MESSAGES_LISTED_MAX, Violation};
use crate::record::{Answer, Arrival, ClientIndex, Kind, Record, SECOND, Stream, StreamIndex};
use crate::scenario::{Fault, NodeIndex, Role, Scenario};
use crate::timeline::{Episode, Micros, Timeline};

/// The time after a fault in which nodes dial again and catch up.
pub(super) const RELINK: Micros = 15 * SECOND;
/// The time before a fault in which data may still have been on its way to other nodes.
pub(super) const TRANSIT: Micros = 3 * SECOND;

/// Another member takes a leaf that has been without its hub for this long.
const ADOPTION: Micros = 30 * SECOND;

pub(super) struct Case<'a> {
    pub scenario: &'a Scenario,
    pub record: &'a Record,
    pub episodes: &'a [Episode],
    /// The episodes after which a node may lack data that it had.
    pub losses: Vec<&'a Episode>,
    pub members: Vec<NodeIndex>,
    /// By stream, then by client, then by time.
    arrivals: Vec<Arrival>,
}

impl<'a> Case<'a> {
    pub fn new(scenario: &'a Scenario, timeline: &'a Timeline, record: &'a Record) -> Self {
        let mut arrivals = record.arrivals.clone();
        arrivals.sort_by_key(|it| (it.stream, it.client));
        let is_loss = |it: &&Episode| match it.fault {
            Fault::LoseDisk { .. } | Fault::Drain { leave: true, .. } => true,
            Fault::Kill { .. } => record.acknowledges_from_memory,
            _ => false,
        };
        let is_member = |node: &usize| scenario.nodes[*node].role == Role::Member;
        Self {
            scenario,
            record,
            episodes: &timeline.episodes,
            losses: timeline.episodes.iter().filter(is_loss).collect(),
            members: (0..scenario.nodes.len()).filter(is_member).collect(),
            arrivals,
        }
    }

    pub fn arrivals(&self, stream: StreamIndex, client: ClientIndex) -> &[Arrival] {
        let key = (stream as u32, client as u32);
        let rest =
            &self.arrivals[self.arrivals.partition_point(|it| (it.stream, it.client) < key)..];
        &rest[..rest.partition_point(|it| (it.stream, it.client) == key)]
    }

    pub fn hub(&self, node: NodeIndex) -> Option<NodeIndex> {
        match self.scenario.nodes[node].role {
            Role::Member => None,
            Role::Leaf { hub } => Some(hub),
        }
    }

    /// Whether a fault strikes a member, or a link between members. The faults of leaves do not disturb a move.
    pub fn is_among_members(&self, fault: Fault) -> bool {
        let to = fault.path().and_then(|path| path.to);
        [fault.node()].into_iter().chain(to).all(|node| self.hub(node).is_none())
    }

    /// The nodes that store a message between two nodes, with both ends.
    pub fn route(&self, from: NodeIndex, to: NodeIndex) -> Vec<NodeIndex> {
        if from == to {
            return vec![from];
        }
        [vec![from], self.hubs(from), self.hubs(to), vec![to]].concat()
    }

    /// The members that may be the hub of a node at some time. A leaf moves when its hub drains, loses its disk, or stays away.
    pub fn hubs(&self, node: NodeIndex) -> Vec<NodeIndex> {
        let Some(first) = self.hub(node) else { return Vec::new() };
        let moves = |it: &Episode| match it.fault {
            Fault::Drain { node, .. } | Fault::LoseDisk { node } if node == first => true,
            fault => {
                let strikes_hub = fault.node() == first
                    || fault.path().is_some_and(|path| path.to == Some(first));
                strikes_hub
                    && self.linked_again(&[node, first], it.began) > it.began + RELINK + ADOPTION
            }
        };
        let has_moved = self.episodes.iter().any(moves);
        let is_hub =
            |it: &NodeIndex| *it == first || (has_moved && self.scenario.can_be_dialled(*it));
        self.members.iter().copied().filter(is_hub).collect()
    }

    /// Whether an episode that `fits` held at some time from `from` to `until`.
    pub fn during(&self, from: Micros, until: Micros, fits: &dyn Fn(Fault) -> bool) -> bool {
        self.episodes.iter().any(|it| it.began <= until && end(it) >= from && fits(it.fault))
    }

    /// Whether one of the nodes may have lacked a working link to another one, at some time from `from` to `until`.
    pub fn were_apart(&self, nodes: &[NodeIndex], from: Micros, until: Micros) -> bool {
        self.during(from.saturating_sub(RELINK), until + TRANSIT, &|fault| {
            self.separates(fault, nodes)
        })
    }

    /// The first time from `at` on at which the nodes have had [`RELINK`] without a fault between them.
    pub fn linked_again(&self, nodes: &[NodeIndex], at: Micros) -> Micros {
        let faults = self.episodes.iter().filter(|it| self.separates(it.fault, nodes));
        faults.fold(at.saturating_add(RELINK), |linked, it| {
            if it.began <= linked { linked.max(end(it).saturating_add(RELINK)) } else { linked }
        })
    }

    fn separates(&self, fault: Fault, nodes: &[NodeIndex]) -> bool {
        // A member behind NAT may need any other member as its relay.
        let is_relayed = nodes.iter().any(|node| self.scenario.nodes[*node].behind_nat);
        let has = |node| nodes.contains(&node) || (is_relayed && self.hub(node).is_none());
        match (fault, fault.path()) {
            (Fault::SlowDisk { .. } | Fault::Cpu { .. }, _) => false,
            (_, Some(path)) => nodes.len() > 1 && has(path.from) && path.to.is_none_or(has),
            (_, None) => has(fault.node()),
        }
    }

    /// The nodes at which a client may have had its session, at some time from `from` to `until`.
    pub fn places(&self, client: ClientIndex, from: Micros, until: Micros) -> Vec<NodeIndex> {
        let client = &self.record.clients[client];
        if !client.roams {
            return vec![client.node];
        }
        // While the client is away, the session stays at the node of its last connection.
        let from = from.saturating_sub(RELINK);
        let last = client.connections.partition_point(|it| it.opened <= from).saturating_sub(1);
        let connections = &client.connections[last..];
        let connections = &connections[..connections.partition_point(|it| it.opened <= until)];
        let since = connections.first().map_or(from, |it| it.opened.min(from));
        let attempts = &client.attempts[client.attempts.partition_point(|it| it.opened < since)..];
        let attempts = &attempts[..attempts.partition_point(|it| it.opened <= until)];
        let visited =
            |node: &NodeIndex| connections.iter().chain(attempts).any(|it| it.node == *node);
        self.members.iter().copied().filter(visited).collect()
    }

    /// Whether a client's session may have moved in that time. A drain or an orderly stop moves the sessions of its node.
    pub fn has_moved(&self, client: ClientIndex, from: Micros, until: Micros) -> bool {
        let places = self.places(client, from, until);
        let drains = |fault| matches!(fault, Fault::Drain { node, .. } | Fault::Restart { node } if places.contains(&node) && self.hub(node).is_none());
        places.len() > 1 || self.during(from.saturating_sub(RELINK), until, &drains)
    }

    /// The time of a client's last move, if that may have been open until `at`. A move ends when all members have confirmed it.
    pub fn open_move(&self, client: ClientIndex, at: Micros) -> Option<Micros> {
        let connections = &self.record.clients[client].connections;
        let before = &connections[..connections.partition_point(|it| it.opened <= at)];
        let last_move = before.windows(2).rfind(|pair| pair[0].node != pair[1].node);
        last_move
            .map(|pair| pair[1].opened)
            .filter(|moved| at < self.linked_again(&self.members, *moved))
    }

    pub fn node(&self, node: NodeIndex) -> &str {
        self.scenario.name(node)
    }

    /// Such as `message 7 of edge/chaos/q1/a, from a at edge: sent at 1.000 s, acknowledged at 1.002 s`.
    pub fn message(&self, stream: &Stream, number: u32) -> String {
        let (topic, what) = (&stream.topic, name(stream, number));
        let Some(sent) = stream.sent.get(number as usize) else {
            return format!("{what} of {topic}: never sent");
        };
        let (client, node) =
            (&self.record.clients[sent.client as usize].name, self.node(sent.node()));
        let times = match sent.answer {
            Answer::Acknowledged(at) if is_will(stream, number) => format!("due at {}", time(at)),
            Answer::None if is_will(stream, number) => format!("set at {}", time(sent.at)),
            Answer::None => format!("sent at {}, not acknowledged", time(sent.at)),
            Answer::Acknowledged(at) => {
                format!("sent at {}, acknowledged at {}", time(sent.at), time(at))
            }
            Answer::Refused(at, code) => {
                format!("sent at {}, refused with {code:#04x} at {}", time(sent.at), time(at))
            }
        };
        format!("{what} of {topic}, from {client} at {node}: {times}")
    }

    /// A violation about some messages of one stream. `more` adds to the line of a message.
    pub fn violation(
        &self,
        check: Check,
        summary: String,
        stream: &Stream,
        numbers: &[u32],
        more: &dyn Fn(u32) -> String,
    ) -> Violation {
        let mut violation = Violation {
            check,
            at: Micros::MAX,
            nodes: Vec::new(),
            clients: Vec::new(),
            summary,
            messages: Vec::new(),
        };
        for &number in numbers.iter().take(MESSAGES_LISTED_MAX) {
            violation.messages.push(self.message(stream, number) + &more(number));
            if let Some(sent) = stream.sent.get(number as usize) {
                violation.at = violation.at.min(sent.at);
                violation.nodes.push(sent.node());
                violation.clients.push(self.record.clients[sent.client as usize].name.clone());
            }
        }
        if numbers.len() > MESSAGES_LISTED_MAX {
            violation.messages.push(format!("and {} more", numbers.len() - MESSAGES_LISTED_MAX));
        }
        if violation.at == Micros::MAX {
            violation.at = self.record.began;
        }
        violation
    }

    /// Adds the receiver to a violation.
    pub fn at_client(&self, mut violation: Violation, client: ClientIndex) -> Violation {
        violation.nodes.extend(self.places(client, violation.at, violation.at + TRANSIT));
        violation.clients.push(self.record.clients[client].name.clone());
        violation
    }
}

pub(super) fn end(episode: &Episode) -> Micros {
    episode.ended.unwrap_or(Micros::MAX)
}

pub(super) fn is_will(stream: &Stream, number: u32) -> bool {
    stream.kind == Kind::Presence && number % 2 == 1
}

/// Such as `message 7`, `removal 3` or `will 5`.
pub(super) fn name(stream: &Stream, number: u32) -> String {
    let word = match stream.kind {
        _ if stream.sent.get(number as usize).is_some_and(|it| it.removes) => "removal",
        Kind::Presence if is_will(stream, number) => "will",
        Kind::Presence => "online",
        Kind::Shadow => "write",
        _ => "message",
    };
    format!("{word} {number}")
}

pub(super) fn time(at: Micros) -> String {
    format!("{}.{:03} s", at / SECOND, at % SECOND / 1_000)
}
