//! The first clients by a measure, such as the longest queues.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use outpost_model::Now;
use serde::{Deserialize, Serialize};

use crate::ledger::DropReason;
use crate::ports::FEED_CLIENTS;
use crate::session::SessionId;
use crate::shard::diagnostics::clients::{CLIENTS_SCANNED_MAX, ClientFilter, ClientInfo};
use crate::shard::session::slot::SessionSlot;
use crate::shard::{Connections, Diagnostics, Scheduler, Sessions};

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ClientOrder {
    #[default]
    Id,
    Queued,
    QueuedBytes,
    Bytes,
    Rate,
    Dropped,
    Refused,
}

#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub struct ClientMeasures {
    queued: u64,
    queued_bytes: u64,
    bytes: u64,
    /// Publishes of the client, averaged over its connection.
    pub per_hour: u64,
    dropped: u64,
    /// Recent refusals of publishes and subscriptions.
    pub refused: u64,
}

impl ClientMeasures {
    /// Sorts the highest value first. The client id decides between equal ones.
    pub fn rank(&self, order: ClientOrder) -> Reverse<u64> {
        Reverse(match order {
            ClientOrder::Id => 0,
            ClientOrder::Queued => self.queued,
            ClientOrder::QueuedBytes => self.queued_bytes,
            ClientOrder::Bytes => self.bytes,
            ClientOrder::Rate => self.per_hour,
            ClientOrder::Dropped => self.dropped,
            ClientOrder::Refused => self.refused,
        })
    }
}

/// The first clients within one page of sessions, unordered.
#[derive(Debug)]
pub struct TopClients {
    pub clients: Vec<(ClientMeasures, ClientInfo)>,
    pub matched: usize,
    pub next: Option<usize>,
}

impl Diagnostics {
    pub(crate) fn top_clients(
        &self,
        filter: &ClientFilter,
        order: ClientOrder,
        now: Now,
        sessions: &Sessions,
        connections: &Connections,
        scheduler: &Scheduler,
    ) -> TopClients {
        let refused = self.refusals.by_client();
        let end = sessions.end();
        let last = filter.after.saturating_add(CLIENTS_SCANNED_MAX).min(end);
        let slots = (filter.after..last).filter_map(|index| sessions.get(SessionId::at(index)));
        let measures = |slot: &SessionSlot| connections.measures(slot, &refused, now);
        // The queues of rules and sinks are no absent clients. A prefix such as `$feed/` still finds them.
        let is_listed = |id: &str| !id.starts_with(FEED_CLIENTS) || !filter.prefix.is_empty();
        let fitting =
            slots.filter(|slot| connections.fits(filter, slot) && is_listed(&slot.client_id));
        let mut found: Vec<_> = fitting.map(|slot| (measures(slot).rank(order), slot)).collect();
        let matched = found.len();
        if matched > filter.limit {
            found
                .select_nth_unstable_by_key(filter.limit, |&(rank, slot)| (rank, &*slot.client_id));
            found.truncate(filter.limit);
        }
        let clients = found
            .iter()
            .map(|(_, slot)| (measures(slot), scheduler.client_info(slot, now, connections)));
        TopClients { clients: clients.collect(), matched, next: (last < end).then_some(last) }
    }
}

impl Connections {
    fn measures(
        &self,
        slot: &SessionSlot,
        refused: &BTreeMap<&str, u64>,
        now: Now,
    ) -> ClientMeasures {
        let dropped = slot.drops().map(|drops| DropReason::ALL.map(|why| drops.count_of(why)));
        let mut measures = ClientMeasures {
            queued: slot.queued.into(),
            queued_bytes: slot.queued_bytes,
            dropped: dropped.iter().flatten().sum(),
            refused: refused.get(&*slot.client_id).copied().unwrap_or(0),
            ..ClientMeasures::default()
        };
        if let Some(connection) = slot.conn.and_then(|conn| self.get(conn)) {
            let traffic = connection.traffic();
            let seconds = now.mono_ms.saturating_sub(traffic.moments_ms().0) / 1_000;
            measures.bytes = traffic.bytes_received + traffic.bytes_sent;
            measures.per_hour =
                traffic.messages().received.iter().sum::<u64>() * 3_600 / seconds.max(1);
        }
        measures
    }
}
