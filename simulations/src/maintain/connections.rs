//! The record of each connection, as its client and its node saw it. One broker would derive presence from this record.

use outpost_mqtt::packet::Version;

use crate::clock::Micros;
use crate::history::History;
use crate::maintain::calm::TRANSIT;
use crate::node::Link;
use crate::world::{World, packets};

const CONNACK: u8 = 2;
const DISCONNECT: u8 = 14;

#[derive(Debug, Clone, Default)]
pub struct Connection {
    pub node: usize,
    pub is_v5: bool,
    /// The client sent CONNECT.
    pub began: Micros,
    /// The node sent a successful CONNACK.
    pub admitted: Option<Micros>,
    /// The client read that CONNACK.
    pub welcomed: Option<Micros>,
    /// The end, as the client saw it.
    pub ended: Option<Micros>,
    /// The end, as the node saw it.
    pub closed: Option<Micros>,
    /// The client sent DISCONNECT.
    pub has_left: bool,
    /// The reason code in the node's DISCONNECT.
    pub reason: Option<u8>,
    /// The node closed the connection, although the client used it and the operator left the node alone.
    pub is_kicked: bool,
    /// The connection was open when an orderly stop began, and that stop came to its end.
    pub is_stopped: bool,
    /// The message number of the will.
    pub will: Option<usize>,
    /// The message number of a device's "online".
    pub online: Option<usize>,
}

impl Connection {
    /// From the node's point of view.
    pub fn is_open(&self) -> bool {
        self.admitted.is_some() && self.closed.is_none()
    }

    /// Whether both ends had the connection for the whole period.
    pub fn covers(&self, from: Micros, to: Micros) -> bool {
        self.welcomed.is_some_and(|welcomed| welcomed <= from)
            && [self.ended, self.closed].into_iter().flatten().all(|end| end > to)
    }
}

/// A message on a retained topic that a watcher received.
#[derive(Debug, Clone)]
pub struct Seen {
    pub link: Link,
    pub session: u32,
    pub topic: String,
    /// `None` clears the topic.
    pub number: Option<usize>,
    /// Neither a retransmission nor the answer to a SUBSCRIBE.
    pub is_news: bool,
}

impl History {
    /// The connections of a client, oldest first.
    pub fn connections_of(
        &self,
        client: usize,
    ) -> impl DoubleEndedIterator<Item = (&Link, &Connection)> {
        self.connections.range((client, 0)..(client + 1, 0))
    }

    /// Whether the node of a connection knew all earlier connections of the client, so that no clock decides their order.
    pub fn is_clearly_last(&self, link: Link) -> bool {
        let this = &self.connections[&link];
        let mut earlier = self.connections.range((link.0, 0)..link).map(|(_, earlier)| earlier);
        self.calm.covers(this.began, this.began)
            && earlier.all(|earlier| earlier.began + TRANSIT < this.began)
    }
}

impl World {
    pub(crate) fn note_connect(&mut self, link: Link, will: Option<usize>) {
        if self.options.maintain && self.is_member(self.clients[link.0].profile.node) {
            let profile = &self.clients[link.0].profile;
            let (node, is_v5) = (profile.node, profile.version == Version::V5);
            let began = self.clock.now();
            let connection = Connection { node, is_v5, began, will, ..Connection::default() };
            self.history.connections.insert(link, connection);
        }
    }

    /// The node writes to a client.
    pub(crate) fn note_written(&mut self, link: Link, bytes: &[u8]) {
        let Some(connection) = self.history.connections.get_mut(&link) else { return };
        for packet in packets(bytes) {
            match packet {
                (CONNACK, [_, 0, ..]) => connection.admitted = Some(self.clock.now()),
                (DISCONNECT, [reason, ..]) => connection.reason = Some(*reason),
                _ => {}
            }
        }
    }

    /// The client has read some bytes.
    pub(crate) fn note_read(&mut self, link: Link) {
        let Some(connection) = self.history.connections.get_mut(&link) else { return };
        if connection.welcomed.is_none() && self.clients[link.0].is_welcomed() {
            connection.welcomed = Some(self.clock.now());
            self.report_online(link);
        }
        self.send_replies();
    }

    pub(crate) fn note_ended(&mut self, link: Link, has_left: bool) {
        if let Some(connection) = self.history.connections.get_mut(&link) {
            (connection.ended, connection.has_left) = (Some(self.clock.now()), has_left);
        }
    }

    /// The node closes a connection, or notices its end.
    pub(crate) fn note_closed(&mut self, link: Link) {
        let Some(connection) = self.history.connections.get_mut(&link) else { return };
        let is_in_use = connection.is_open() && connection.ended.is_none();
        connection.is_kicked |= is_in_use && self.maintenance.operator.spares(connection.node);
        connection.closed.get_or_insert(self.clock.now());
    }

    pub(crate) fn note_process_ended(&mut self, node: usize) {
        for connection in self.history.connections.values_mut().filter(|c| c.node == node) {
            connection.closed.get_or_insert(self.clock.now());
        }
    }
}
