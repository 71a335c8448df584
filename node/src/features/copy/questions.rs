//! The commands that concern the copies at all members: the check before a member is forgotten, and the deletion of former copies.

use actix_web::HttpResponse;
use actix_web::web::{self, Data, Query, ServiceConfig};
use outpost_api::cluster::{DiscardQuery, DiscardedCopies};
use outpost_copy_transfer::COUNTED_MESSAGES_MAX;
use outpost_model::{NodeId, counted};
use outpost_pool::Fate;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tracing::warn;

use super::Member;
use crate::cluster::queries::Responder;
use crate::http::BoxFuture;
use crate::http::error::{ApiError, method_not_allowed};

pub(super) const SUBJECT: &str = "copy";

/// Each has the name of an owner. The answer lists the messages of each copy, or null for a copy that cannot be read.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Question {
    Count(String),
    DiscardFormer(String),
}

type Counts = Vec<Option<usize>>;

impl Member {
    /// The reason not to forget a member, whose copies would be deleted with it.
    pub(super) async fn messages_at_stake(&self, owner: &str) -> Option<String> {
        // A living member is refused for its link.
        if owner == self.name || self.peers.is_linked(owner) {
            return None;
        }
        let rows = self
            .surroundings
            .rows()
            .await
            .unwrap_or_else(|| self.surroundings.rows_without(Vec::new()));
        rows.copies.of(owner)?;
        let holder = rows.copies.place_of(owner).map(|(place, _)| &place.holder);
        let at_stake = |(member, counts): (String, Option<Counts>)| match counts {
            None => (holder == Some(&member))
                .then(|| format!("{member} has a copy of its store, and does not answer")),
            Some(counts) => {
                let messages = counts.into_iter().find(|count| *count != Some(0))?;
                Some(format!(
                    "{member} has a copy of its store with {}",
                    counted_messages(messages)
                ))
            }
        };
        let why = self
            .ask_all(&Question::Count(owner.to_owned()))
            .await
            .into_iter()
            .find_map(at_stake)?;
        Some(format!(
            "{owner} is not forgotten: {why}. To deliver them, start a node named {owner} with an empty disk; \
             `outpost drain --leave` retires that node. To give them up, add --discard"
        ))
    }

    /// The answer of each member, this one included.
    async fn ask_all(&self, question: &Question) -> Vec<(String, Option<Counts>)> {
        let others = self.peers.ask(self.peers.names().await, SUBJECT, &json!(question)).await;
        let read = |(member, answer)| (member, serde_json::from_value(answer).ok());
        others
            .into_iter()
            .map(read)
            .chain([(self.name.clone(), self.answer(question).await)])
            .collect()
    }

    async fn answer(&self, question: &Question) -> Option<Counts> {
        let (Question::Count(owner) | Question::DiscardFormer(owner)) = question;
        let discards = matches!(question, Question::DiscardFormer(_));
        let rows = self.surroundings.rows().await?;
        let mut counts = Vec::new();
        for held in self.holder.shelf.of(owner).await.iter().filter(|held| held.is_complete()) {
            if discards && (held.is_in_use() || self.fate(&rows, held) != Fate::Former) {
                continue;
            }
            let messages = held.messages().await;
            counts.push(messages);
            if discards {
                let messages = counted_messages(messages);
                warn!(
                    "copy.discarded: the copy of an earlier disk of {owner} is deleted, with {messages}"
                );
                self.holder.shelf.discard(held).await;
            }
        }
        Some(counts)
    }
}

impl Responder for Member {
    fn respond(&self, _: NodeId, query: Value) -> BoxFuture<'_, Value> {
        Box::pin(async move {
            match serde_json::from_value(query) {
                Ok(question) => json!(self.answer(&question).await),
                Err(_) => Value::Null,
            }
        })
    }
}

pub(super) fn route(api: &mut ServiceConfig) {
    let copies = web::resource("/api/v1/cluster/copies");
    api.service(copies.delete(discard).default_service(method_not_allowed("DELETE")));
}

/// `DELETE /api/v1/cluster/copies?node=`.
async fn discard(
    member: Option<Data<Member>>,
    query: Query<DiscardQuery>,
) -> Result<HttpResponse, ApiError> {
    let no_member = || ApiError::new(404, "only members of a cluster keep copies; ask a member");
    let member = member.ok_or_else(no_member)?;
    let owner = query.into_inner().node;
    let mut discarded = DiscardedCopies::default();
    for (member, counts) in member.ask_all(&Question::DiscardFormer(owner.clone())).await {
        match counts {
            Some(counts) => discarded.copies += counts.len() as u64,
            None => discarded.unanswered.push(member),
        }
    }
    if discarded.copies == 0 && discarded.unanswered.is_empty() {
        return Err(ApiError::new(
            404,
            format!("no member has a copy of an earlier disk of {owner:?}"),
        ));
    }
    Ok(HttpResponse::Ok().json(discarded))
}

pub(super) fn counted_messages(count: Option<usize>) -> String {
    match count {
        None => "an unknown number of waiting messages".to_owned(),
        Some(count @ COUNTED_MESSAGES_MAX..) => format!("at least {count} waiting messages"),
        Some(count) => counted(count, "waiting message"),
    }
}
