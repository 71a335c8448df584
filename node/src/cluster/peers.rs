//! Lets a feature put a query to the same feature on other nodes.

use std::collections::BTreeSet;
use std::sync::Weak;

use futures_util::future::join_all;
use outpost_model::NodeId;
use serde_json::{Value, json};

use super::links::Links;
use super::queries::Responder;
use crate::mqtt::data_thread::DataThreadHandle;

#[derive(Clone)]
pub struct Peers {
    links: Links,
    data_thread: DataThreadHandle,
}

impl Peers {
    pub(crate) fn new(links: &Links, data_thread: &DataThreadHandle) -> Self {
        Self { links: links.clone(), data_thread: data_thread.clone() }
    }

    /// Answers the queries of peers about a subject. The subject is part of the wire between nodes.
    pub(crate) fn serve(&self, subject: &'static str, responder: Weak<dyn Responder>) {
        self.links.queries().add_subject(subject, responder);
    }

    /// Whether a query can be put to this node: it is another member, or a leaf of this node.
    pub async fn knows(&self, name: &str) -> bool {
        self.links.leaves().is_hub_of(name) || self.names().await.contains(name)
    }

    /// Whether this node has a link to a member, to a leaf or to its hub.
    pub fn is_linked(&self, name: &str) -> bool {
        self.links.queries().is_linked(NodeId::from_name(name))
    }

    /// The other members, also those that are away. A leaf has none.
    pub async fn names(&self) -> BTreeSet<String> {
        let stored = self.data_thread.with(|shard, _| shard.peer_names()).await;
        stored.into_iter().flatten().chain(self.links.queries().linked()).collect()
    }

    /// The answer of each node. It is null if the node is away, busy, or does not know the subject.
    pub async fn ask(
        &self,
        nodes: BTreeSet<String>,
        subject: &str,
        query: &Value,
    ) -> Vec<(String, Value)> {
        let ask = |name: &String| {
            self.links.queries().ask(NodeId::from_name(name), json!({ subject: query }))
        };
        let answers = join_all(nodes.iter().map(ask).collect::<Vec<_>>()).await;
        nodes.into_iter().zip(answers).collect()
    }
}
