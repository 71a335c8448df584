//! Scopes: the parts of the shard that one job borrows.
//!
//! A method that needs two or three other parts takes them as parameters. A job with many such methods has a scope instead, and its
//! methods stand in the folder of that job. A scope cannot reach [`Shard`], so it never routes a message, runs a cell or closes a connection.
//! Its results leave as rows in the journal and as events for the driver.

use outpost_flow::Budget;
use outpost_model::Now;

use crate::ledger::Ledger;
use crate::ports::Gate;
use crate::shard::{
    Access, Clocks, ClusterState, Connections, Departures, Diagnostics, Events, Feeds, MessageIds,
    Peers, Presences, Retained, Router, Scheduler, Sessions, Shard, ShardConfig, ShardJournal,
    Stopping, Takeover,
};

/// Records the spans of sampled messages.
pub(crate) struct Spans<'a> {
    pub(super) peers: &'a Peers,
    pub(super) diagnostics: &'a mut Diagnostics,
    pub(super) sessions: &'a Sessions,
    pub(super) clocks: &'a Clocks,
    pub(super) ledger: &'a Ledger,
    pub(super) config: &'a ShardConfig,
    pub(super) now: Now,
}

/// Finds the recipients of a topic.
pub(crate) struct Subscriptions<'a> {
    pub(super) peers: &'a Peers,
    pub(super) router: &'a Router,
    pub(super) sessions: &'a Sessions,
    pub(super) scheduler: &'a Scheduler,
    pub(super) feeds: &'a Feeds,
    pub(super) access: &'a Access,
    pub(super) gate: &'a dyn Gate,
}

/// Writes this node's entries of the cluster state, such as claims and arrivals.
pub(crate) struct Directory<'a> {
    pub(super) peers: &'a Peers,
    pub(super) cluster_state: &'a mut ClusterState,
    pub(super) sessions: &'a Sessions,
    pub(super) clocks: &'a mut Clocks,
    pub(super) journal: &'a mut ShardJournal,
    pub(super) events: &'a mut Events,
    pub(super) config: &'a ShardConfig,
    pub(super) now: Now,
}

/// Announces connections to the other nodes, and skips the wills that a later connection has outdated.
pub(crate) struct Announcer<'a> {
    pub(super) retained: &'a Retained,
    pub(super) peers: &'a Peers,
    pub(super) cluster_state: &'a mut ClusterState,
    pub(super) presence: &'a mut Presences,
    pub(super) sessions: &'a mut Sessions,
    pub(super) clocks: &'a mut Clocks,
    pub(super) journal: &'a mut ShardJournal,
    pub(super) events: &'a mut Events,
    pub(super) config: &'a ShardConfig,
    pub(super) now: Now,
}

impl Announcer<'_> {
    #[inline]
    pub(super) fn directory(&mut self) -> Directory<'_> {
        Directory {
            peers: self.peers,
            cluster_state: self.cluster_state,
            sessions: self.sessions,
            clocks: self.clocks,
            journal: self.journal,
            events: self.events,
            config: self.config,
            now: self.now,
        }
    }
}

/// Writes and follows the offers of nodes that leave, and the orders to forget a node.
pub(crate) struct Offers<'a> {
    pub(super) peers: &'a Peers,
    pub(super) cluster_state: &'a mut ClusterState,
    pub(super) departures: &'a mut Departures,
    pub(super) sessions: &'a Sessions,
    pub(super) clocks: &'a mut Clocks,
    pub(super) journal: &'a mut ShardJournal,
    pub(super) events: &'a mut Events,
    pub(super) config: &'a ShardConfig,
    pub(super) now: Now,
}

impl Offers<'_> {
    #[inline]
    pub(super) fn directory(&mut self) -> Directory<'_> {
        Directory {
            peers: self.peers,
            cluster_state: self.cluster_state,
            sessions: self.sessions,
            clocks: self.clocks,
            journal: self.journal,
            events: self.events,
            config: self.config,
            now: self.now,
        }
    }
}

/// Keeps the receipts of sessions that have moved here, and recognizes repeats.
pub(crate) struct Arrivals<'a> {
    pub(super) peers: &'a Peers,
    pub(super) takeover: &'a mut Takeover,
    pub(super) cluster_state: &'a ClusterState,
    pub(super) presence: &'a Presences,
    pub(super) sessions: &'a Sessions,
    pub(super) scheduler: &'a Scheduler,
    pub(super) clocks: &'a Clocks,
    pub(super) journal: &'a mut ShardJournal,
    pub(super) events: &'a mut Events,
    pub(super) config: &'a ShardConfig,
    pub(super) now: Now,
}

/// Fills, sends and empties the outboxes for peers and leaves, and holds the messages for lost stores.
/// A full outbox holds publishers up, so this scope changes sessions and connections too.
pub(crate) struct Outboxes<'a> {
    pub(super) retained: &'a Retained,
    pub(super) peers: &'a mut Peers,
    pub(super) diagnostics: &'a mut Diagnostics,
    pub(super) sessions: &'a mut Sessions,
    pub(super) connections: &'a mut Connections,
    pub(super) budget: &'a mut Budget,
    pub(super) clocks: &'a Clocks,
    pub(super) message_ids: &'a mut MessageIds,
    pub(super) ledger: &'a mut Ledger,
    pub(super) journal: &'a mut ShardJournal,
    pub(super) events: &'a mut Events,
    pub(super) stopping: Option<Stopping>,
    pub(super) config: &'a ShardConfig,
    pub(super) now: Now,
}

impl Outboxes<'_> {
    #[inline]
    pub(super) fn spans(&mut self) -> Spans<'_> {
        Spans {
            peers: self.peers,
            diagnostics: self.diagnostics,
            sessions: self.sessions,
            clocks: self.clocks,
            ledger: self.ledger,
            config: self.config,
            now: self.now,
        }
    }
}

/// Decides when a leaf may delete its copies: once the members, rules and sinks have those messages.
pub(crate) struct Releases<'a> {
    pub(super) peers: &'a mut Peers,
    pub(super) sessions: &'a Sessions,
    pub(super) scheduler: &'a Scheduler,
    pub(super) feeds: &'a Feeds,
    pub(super) message_ids: &'a MessageIds,
    pub(super) journal: &'a mut ShardJournal,
    pub(super) now: Now,
}

/// Writes retained messages, and exchanges them with members, leaves and the hub. It delivers nothing to clients.
pub(crate) struct Replica<'a> {
    pub(super) retained: &'a mut Retained,
    pub(super) peers: &'a mut Peers,
    pub(super) presence: &'a Presences,
    pub(super) router: &'a Router,
    pub(super) sessions: &'a Sessions,
    pub(super) scheduler: &'a Scheduler,
    pub(super) feeds: &'a Feeds,
    pub(super) access: &'a Access,
    pub(super) gate: &'a dyn Gate,
    pub(super) budget: &'a Budget,
    pub(super) clocks: &'a mut Clocks,
    pub(super) message_ids: &'a mut MessageIds,
    pub(super) journal: &'a mut ShardJournal,
    pub(super) events: &'a mut Events,
    pub(super) stopping: Option<Stopping>,
    pub(super) config: &'a ShardConfig,
    pub(super) now: Now,
}

impl Replica<'_> {
    #[inline]
    pub(super) fn subscriptions(&self) -> Subscriptions<'_> {
        Subscriptions {
            peers: self.peers,
            router: self.router,
            sessions: self.sessions,
            scheduler: self.scheduler,
            feeds: self.feeds,
            access: self.access,
            gate: self.gate,
        }
    }
}

impl Shard {
    #[inline]
    pub(super) fn spans(&mut self) -> Spans<'_> {
        Spans {
            peers: &self.peers,
            diagnostics: &mut self.diagnostics,
            sessions: &self.sessions,
            clocks: &self.clocks,
            ledger: &self.ledger,
            config: &self.config,
            now: self.now,
        }
    }

    #[inline]
    pub(super) fn subscriptions(&self) -> Subscriptions<'_> {
        Subscriptions {
            peers: &self.peers,
            router: &self.router,
            sessions: &self.sessions,
            scheduler: &self.scheduler,
            feeds: &self.feeds,
            access: &self.access,
            gate: &*self.gate,
        }
    }

    #[inline]
    pub(super) fn directory(&mut self) -> Directory<'_> {
        Directory {
            peers: &self.peers,
            cluster_state: &mut self.cluster_state,
            sessions: &self.sessions,
            clocks: &mut self.clocks,
            journal: &mut self.journal,
            events: &mut self.events,
            config: &self.config,
            now: self.now,
        }
    }

    #[inline]
    pub(super) fn announcer(&mut self) -> Announcer<'_> {
        Announcer {
            retained: &self.retained,
            peers: &self.peers,
            cluster_state: &mut self.cluster_state,
            presence: &mut self.presence,
            sessions: &mut self.sessions,
            clocks: &mut self.clocks,
            journal: &mut self.journal,
            events: &mut self.events,
            config: &self.config,
            now: self.now,
        }
    }

    #[inline]
    pub(super) fn offers(&mut self) -> Offers<'_> {
        Offers {
            peers: &self.peers,
            cluster_state: &mut self.cluster_state,
            departures: &mut self.departures,
            sessions: &self.sessions,
            clocks: &mut self.clocks,
            journal: &mut self.journal,
            events: &mut self.events,
            config: &self.config,
            now: self.now,
        }
    }

    #[inline]
    pub(super) fn arrivals(&mut self) -> Arrivals<'_> {
        Arrivals {
            peers: &self.peers,
            takeover: &mut self.takeover,
            cluster_state: &self.cluster_state,
            presence: &self.presence,
            sessions: &self.sessions,
            scheduler: &self.scheduler,
            clocks: &self.clocks,
            journal: &mut self.journal,
            events: &mut self.events,
            config: &self.config,
            now: self.now,
        }
    }

    #[inline]
    pub(super) fn outboxes(&mut self) -> Outboxes<'_> {
        Outboxes {
            retained: &self.retained,
            peers: &mut self.peers,
            diagnostics: &mut self.diagnostics,
            sessions: &mut self.sessions,
            connections: &mut self.connections,
            budget: &mut self.budget,
            clocks: &self.clocks,
            message_ids: &mut self.message_ids,
            ledger: &mut self.ledger,
            journal: &mut self.journal,
            events: &mut self.events,
            stopping: self.stopping,
            config: &self.config,
            now: self.now,
        }
    }

    #[inline]
    pub(super) fn releases(&mut self) -> Releases<'_> {
        Releases {
            peers: &mut self.peers,
            sessions: &self.sessions,
            scheduler: &self.scheduler,
            feeds: &self.feeds,
            message_ids: &self.message_ids,
            journal: &mut self.journal,
            now: self.now,
        }
    }

    #[inline]
    pub(super) fn replica(&mut self) -> Replica<'_> {
        Replica {
            retained: &mut self.retained,
            peers: &mut self.peers,
            presence: &self.presence,
            router: &self.router,
            sessions: &self.sessions,
            scheduler: &self.scheduler,
            feeds: &self.feeds,
            access: &self.access,
            gate: &*self.gate,
            budget: &self.budget,
            clocks: &mut self.clocks,
            message_ids: &mut self.message_ids,
            journal: &mut self.journal,
            events: &mut self.events,
            stopping: self.stopping,
            config: &self.config,
            now: self.now,
        }
    }
}
