//! Clients for HTTP: lists, details, and disconnecting a client.

use std::collections::BTreeMap;

use outpost_model::Now;
use outpost_mqtt::packet::Version;

use crate::ledger::DropReason;
use crate::ports::is_bound_to_node;
use crate::session::SessionId;
use crate::shard::diagnostics::refusals::Refusal;
use crate::shard::session::slot::SessionSlot;
use crate::shard::{Connections, Diagnostics, Scheduler, Sessions, ShardConfig};

/// Clients in one page. Lower: lists take more requests; higher: one answer holds the data thread for longer.
pub const CLIENTS_PAGE_MAX: usize = 1_000;

/// Sessions scanned for one page. Lower: rare matches take more requests; higher: a request with few matches holds the data
/// thread for longer.
pub const CLIENTS_SCANNED_MAX: usize = 20_000;

/// Subscriptions shown of one client.
pub const SUBSCRIPTIONS_SHOWN_MAX: usize = 1_000;

/// Recent refusals shown of one client or topic.
pub const REFUSALS_SHOWN_MAX: usize = 50;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientFilter {
    /// Beginning of the client id.
    pub prefix: String,
    /// Only connected clients, or only clients that are away.
    pub connected: Option<bool>,
    pub user: Option<String>,
    pub listener: Option<String>,
    pub queued: bool,
    /// `next` of the previous page; 0 for the first page.
    pub after: usize,
    pub limit: usize,
}

/// A page of clients, in no particular order.
#[derive(Debug, Clone)]
pub struct ClientPage {
    pub clients: Vec<ClientInfo>,
    /// The `after` of the next page, which may be empty.
    pub next: Option<usize>,
}

/// The connection of a client, with counters since its start.
#[derive(Debug, Clone)]
pub struct LinkInfo {
    pub address: String,
    pub listener: String,
    /// The listener's transport, for a client of CoAP, LwM2M or MQTT-SN.
    pub gateway: Option<&'static str>,
    /// MQTT version: `3.1`, `3.1.1` or `5`.
    pub version: &'static str,
    /// 0 is none.
    pub keep_alive_s: u64,
    pub connected_s: u64,
    /// Seconds since the last packet from the client.
    pub idle_s: u64,
    /// Bytes in the out buffer.
    pub unwritten_bytes: usize,
    /// Held publishes: a recipient's queue is full.
    pub held_back: usize,
    pub bytes_received: u64,
    pub bytes_sent: u64,
    /// PUBLISH packets from the client, by QoS.
    pub publishes_received: [u64; 3],
    /// PUBLISH packets to the client, by QoS.
    pub publishes_sent: [u64; 3],
}

#[derive(Debug, Clone)]
pub struct ClientInfo {
    pub client_id: String,
    /// Authenticated user name.
    pub user: Option<String>,
    /// Present while the client is connected.
    pub connection: Option<LinkInfo>,
    pub session_expiry_s: u32,
    /// Seconds until the session ends, while the client is away.
    pub session_ends_in_s: Option<u64>,
    pub will: bool,
    pub subscriptions: usize,
    /// Queued QoS 1 and 2 deliveries.
    pub queued: u32,
    pub queued_bytes: u64,
    pub in_flight: usize,
    /// Whether the queue is full; `limits.queue_full` sets the consequence.
    pub full: bool,
    /// Deliveries dropped since the start of the session or of the process, by reason.
    pub dropped: BTreeMap<&'static str, u64>,
}

#[derive(Debug, Clone)]
pub struct SubscriptionInfo {
    /// Topic filter as the client wrote it.
    pub filter: String,
    /// Granted QoS.
    pub qos: u8,
    pub no_local: bool,
    pub retain_as_published: bool,
    pub id: Option<u32>,
}

#[derive(Debug, Clone)]
pub struct ClientDetail {
    pub info: ClientInfo,
    /// The first [`SUBSCRIPTIONS_SHOWN_MAX`] subscriptions.
    pub filters: Vec<SubscriptionInfo>,
    pub will_topic: Option<String>,
    pub queue_messages_limit: u32,
    pub queue_bytes_limit: u64,
    pub subscriptions_limit: usize,
    /// Recent refusals, the newest first.
    pub recent: Vec<Refusal>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Kicked {
    pub disconnected: bool,
    pub session_ended: bool,
}

impl Diagnostics {
    pub(crate) fn client(
        &self,
        client_id: &str,
        now: Now,
        sessions: &Sessions,
        connections: &Connections,
        scheduler: &Scheduler,
        config: &ShardConfig,
    ) -> Option<ClientDetail> {
        let slot = sessions.get(sessions.of_client(client_id)?)?;
        let filters = slot.subscriptions.iter().take(SUBSCRIPTIONS_SHOWN_MAX);
        let filters = filters.filter_map(|(filter, cell)| {
            let (options, id) = scheduler.subscription_of(*cell)?;
            Some(SubscriptionInfo {
                filter: filter.to_string(),
                qos: options.qos as u8,
                no_local: options.no_local,
                retain_as_published: options.retain_as_published,
                id,
            })
        });
        Some(ClientDetail {
            info: scheduler.client_info(slot, now, connections),
            filters: filters.collect(),
            will_topic: slot.will.as_ref().map(|t| t.will.topic.to_string()),
            queue_messages_limit: slot.queue_limits(config).messages as u32,
            queue_bytes_limit: slot.queue_limits(config).bytes,
            subscriptions_limit: config.subscriptions_max,
            recent: self.refusals_about(client_id),
        })
    }

    /// Recent refusals of a client, the newest first.
    pub(crate) fn refusals_about(&self, client_id: &str) -> Vec<Refusal> {
        self.refusals.find(REFUSALS_SHOWN_MAX, |refusal| refusal.client_id == client_id)
    }
}

impl Sessions {
    pub(crate) fn clients(
        &self,
        filter: &ClientFilter,
        now: Now,
        connections: &Connections,
        scheduler: &Scheduler,
    ) -> ClientPage {
        let limit = filter.limit.min(CLIENTS_PAGE_MAX);
        let mut page = ClientPage { clients: Vec::new(), next: None };
        let last = filter.after.saturating_add(CLIENTS_SCANNED_MAX);
        // By slot: a client that stays appears once, although others come and go between two pages.
        let mut index = filter.after;
        while index < self.end() {
            if page.clients.len() >= limit || index >= last {
                page.next = Some(index);
                return page;
            }
            if let Some(slot) = self.get(SessionId::at(index))
                && connections.fits(filter, slot)
            {
                page.clients.push(scheduler.client_info(slot, now, connections));
            }
            index += 1;
        }
        page
    }

    pub(crate) fn is_away_for(&self, client_id: &str, away_s: u64, now: Now) -> bool {
        let is_own = is_bound_to_node(client_id);
        let slot = self.of_client(client_id).map(|session| &self[session]);
        slot.filter(|slot| slot.conn.is_none() && !is_own).is_some_and(|slot| {
            let left_s = slot.expires_ms.get().map(|ms| ms.saturating_sub(now.mono_ms) / 1000);
            left_s.is_some_and(|left_s| u64::from(slot.expiry_s).saturating_sub(left_s) >= away_s)
        })
    }
}

impl Connections {
    pub(super) fn fits(&self, filter: &ClientFilter, slot: &SessionSlot) -> bool {
        let connection = || slot.conn.and_then(|conn| self.get(conn));
        let listener = || connection().and_then(|connection| self.listener_of(connection));
        slot.client_id.starts_with(&filter.prefix)
            && filter.connected.is_none_or(|connected| connected == slot.conn.is_some())
            && filter.user.as_deref().is_none_or(|user| slot.user.as_deref() == Some(user))
            && filter
                .listener
                .as_deref()
                .is_none_or(|name| listener().is_some_and(|c| *c.name == *name))
            && (!filter.queued || slot.queued > 0)
    }

    fn link_info(&self, slot: &SessionSlot, now: Now) -> Option<LinkInfo> {
        let conn = slot.conn?;
        let connection = self.get(conn)?;
        let messages = connection.traffic().messages();
        let (opened_ms, last_received_ms) = connection.traffic().moments_ms();
        let ago_s = |ms: u64| now.mono_ms.saturating_sub(ms) / 1000;
        let listener = self.listener_of(connection)?;
        Some(LinkInfo {
            address: connection.remote().to_string(),
            listener: listener.name.to_string(),
            gateway: listener.gateway,
            version: match connection.version() {
                Version::V3 => "3.1",
                Version::V4 => "3.1.1",
                Version::V5 => "5",
            },
            keep_alive_s: connection.keep_alive_s().into(),
            connected_s: ago_s(opened_ms),
            idle_s: ago_s(last_received_ms),
            unwritten_bytes: self.out_len(conn),
            held_back: connection.held_publishes(),
            bytes_received: connection.traffic().bytes_received,
            bytes_sent: connection.traffic().bytes_sent,
            publishes_received: messages.received,
            publishes_sent: messages.sent,
        })
    }
}

impl Scheduler {
    pub(super) fn client_info(
        &self,
        slot: &SessionSlot,
        now: Now,
        connections: &Connections,
    ) -> ClientInfo {
        let session = self.session(slot.cell);
        let in_flight = session.map_or(0, |session| session.outbound.in_flight());
        let dropped = slot.drops().map(|drops| {
            let counts = DropReason::ALL.iter().map(|why| (why.name(), drops.count_of(*why)));
            counts.filter(|(_, count)| *count > 0).collect()
        });
        ClientInfo {
            client_id: slot.client_id.to_string(),
            user: slot.user.as_deref().map(ToOwned::to_owned),
            connection: connections.link_info(slot, now),
            session_expiry_s: slot.expiry_s,
            session_ends_in_s: slot
                .expires_ms
                .get()
                .filter(|_| slot.conn.is_none())
                .map(|ms| ms.saturating_sub(now.mono_ms) / 1000),
            will: slot.will.is_some(),
            subscriptions: slot.subscriptions.len(),
            queued: slot.queued,
            queued_bytes: slot.queued_bytes,
            in_flight,
            full: slot.full,
            dropped: dropped.unwrap_or_default(),
        }
    }
}
