//! The clients of all nodes. Those of a node without an answer come from its last list and from the directory of sessions.

use std::collections::{BTreeMap, BTreeSet};

use outpost_actors::shard::{ClientFilter, ClientMeasures, ClientOrder};
use outpost_model::NodeId;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::{NodeBackend, Query};
use crate::http::AdminError;
use crate::system::clock;

/// Clients in the list of all nodes, and in the last list kept of each peer. Higher: more memory, and more bytes on the links.
pub const TOP_CLIENTS_MAX: usize = 500;

/// By node: the time of its last unfiltered list, and that list as JSON, which is smaller than a tree.
pub(super) type LastClients = Mutex<BTreeMap<String, (u64, String)>>;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ClientSearch {
    pub top: usize,
    sort: ClientOrder,
    prefix: String,
    node: Option<String>,
    connected: Option<bool>,
}

impl Default for ClientSearch {
    fn default() -> Self {
        Self { top: 50, sort: ClientOrder::Id, prefix: String::new(), node: None, connected: None }
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct List {
    rows: Vec<Row>,
    total: usize,
}

#[derive(Serialize, Deserialize)]
struct Row(ClientMeasures, Map<String, Value>);

impl NodeBackend {
    pub(super) async fn all_clients(&self, search: ClientSearch) -> Value {
        let mut names = self.node_names().await;
        self.last_seen.clients.lock().retain(|name, _| names.contains(name));
        names.retain(|name| search.node.as_ref().is_none_or(|node| node == name));
        let (answers, unanswered) = self.ask_each(names, &Query::Clients(search.clone())).await;
        let mut all = List::default();
        for (node, answer) in answers {
            if node != self.name && search.prefix.is_empty() && search.connected.is_none() {
                let last = (clock::now().mono_ms, answer.to_string());
                self.last_seen.clients.lock().insert(node.clone(), last);
            }
            let mut list: List = serde_json::from_value(answer).unwrap_or_default();
            for row in &mut list.rows {
                row.label(&node, if row.is_connected() { "connected" } else { "away" }, Some(0));
            }
            all.merge(list, &search);
        }
        if search.connected != Some(true) {
            let present = all.rows.iter().map(|row| row.id().to_owned()).collect();
            for node in &unanswered {
                all.merge(self.last_clients(node, &search, &present).await, &search);
            }
        }
        let clients: Value = all.rows.into_iter().map(|row| row.1).collect();
        json!({ "clients": clients, "total": all.total, "unanswered": unanswered })
    }

    pub(super) async fn client_at(&self, node: &str, id: &str) -> Result<Value, AdminError> {
        if !self.node_names().await.contains(node) {
            return Err(AdminError::NotFound(format!("no node {node:?} is known here")));
        }
        match self.ask(node, &Query::Client(id.to_owned())).await.get("client") {
            None => Err(AdminError::Unavailable(format!("node {node:?} does not answer"))),
            Some(Value::Null) => {
                Err(AdminError::NotFound(format!("client {id:?} has no session on {node:?}")))
            }
            Some(client) => Ok(client.clone()),
        }
    }

    /// Page by page, so that the data thread serves devices in between.
    pub(super) async fn own_clients(&self, search: &ClientSearch) -> Option<List> {
        let (mut all, mut next, order) = (List::default(), Some(0), search.sort);
        while let Some(after) = next {
            let filter = ClientFilter {
                prefix: search.prefix.clone(),
                connected: search.connected,
                after,
                limit: search.top.min(TOP_CLIENTS_MAX),
                ..ClientFilter::default()
            };
            let page =
                self.data_thread.with(move |shard, now| shard.top_clients(&filter, order, now));
            let page = page.await.ok()?;
            let rows = page.clients.iter().map(|(measures, info)| Row::new(*measures, json!(info)));
            all.merge(List { rows: rows.collect(), total: page.matched }, search);
            next = page.next;
        }
        Some(all)
    }

    /// Leaves out the clients that are `present` on other nodes.
    async fn last_clients(
        &self,
        node: &str,
        search: &ClientSearch,
        present: &BTreeSet<String>,
    ) -> List {
        let state = if node != self.name && self.links.queries().is_lost(node) {
            "unreachable"
        } else {
            "unknown"
        };
        let (id, prefix, top) = (NodeId::from_name(node), search.prefix.clone(), search.top);
        let kept = self.data_thread.with(move |shard, _| shard.sessions_at(id, &prefix, top)).await;
        let (seen_ms, text) = self.last_seen.clients.lock().get(node).cloned().unwrap_or_default();
        let mut rows = serde_json::from_str::<List>(&text).unwrap_or_default().rows;
        let age_ms = clock::now().mono_ms.saturating_sub(seen_ms);
        rows.iter_mut().for_each(|row| row.label(node, state, Some(age_ms)));
        for (client_id, user) in kept.unwrap_or_default() {
            let mut row = Row::new(
                ClientMeasures::default(),
                json!({ "client_id": client_id, "user": user }),
            );
            row.label(node, state, None);
            rows.push(row);
        }
        let mut listed = present.clone();
        rows.retain(|row| {
            row.id().starts_with(&search.prefix) && listed.insert(row.id().to_owned())
        });
        List { total: rows.len(), rows }
    }
}

impl List {
    fn merge(&mut self, other: Self, search: &ClientSearch) {
        self.total = self.total.saturating_add(other.total);
        self.rows.extend(other.rows);
        self.rows
            .sort_by(|a, b| (a.0.rank(search.sort), a.id()).cmp(&(b.0.rank(search.sort), b.id())));
        self.rows.truncate(search.top.min(TOP_CLIENTS_MAX));
    }
}

impl Row {
    fn new(measures: ClientMeasures, fields: Value) -> Self {
        Self(measures, serde_json::from_value(fields).unwrap_or_default())
    }

    fn id(&self) -> &str {
        self.1.get("client_id").and_then(Value::as_str).unwrap_or_default()
    }

    fn is_connected(&self) -> bool {
        self.1.get("connection").is_some_and(Value::is_object)
    }

    /// `age_ms` is `None` for a row without figures.
    fn label(&mut self, node: &str, state: &str, age_ms: Option<u64>) {
        let Self(measures, fields) = self;
        fields.insert("node".into(), node.into());
        fields.insert("state".into(), state.into());
        if let Some(age_ms) = age_ms {
            fields.insert("age_ms".into(), age_ms.into());
            fields
                .insert("rate".into(), ((measures.per_hour as f64 / 3.6).round() / 1_000.0).into());
            fields.insert("refused".into(), measures.refused.into());
        }
    }
}
