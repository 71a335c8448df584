//! The routes for entities.

use std::time::Duration;

use actix_web::HttpResponse;
use actix_web::web::{self, Data, Path, Query, ServiceConfig};
use futures_util::future::join_all;
use outpost_api::features::devices::Removal;
use outpost_api::features::entities::{
    DiscardAside, DroppedPage, EntityKey, EntitySelection, GetEntity, KindList, KindStatus,
    ListDropped, ListKinds, ListParked, RemoveEntity, RemoveKind, RetryParked,
};
use outpost_keyed::Standing;
use serde_json::json;

use super::Shared;
use super::answers::{Question, SUBJECT};
use super::slot::Slot;
use crate::http::error::{ApiError, method_not_allowed, within};
use crate::http::typed::answer;

/// A kind whose handler hangs is listed without its figures.
const FIGURES_WAIT: Duration = Duration::from_secs(2);

type Reply = Result<HttpResponse, ApiError>;

pub(super) fn all(api: &mut ServiceConfig) {
    let only = method_not_allowed;
    api.service(web::resource("/api/v1/entities").get(list).default_service(only("GET")))
        .service(
            web::resource("/api/v1/entities/{kind}").delete(erase).default_service(only("DELETE")),
        )
        .service(
            web::resource("/api/v1/entities/{kind}/key")
                .get(show)
                .delete(delete)
                .default_service(only("GET, DELETE")),
        )
        .service(
            web::resource("/api/v1/entities/{kind}/dropped")
                .get(dropped)
                .default_service(only("GET")),
        )
        .service(
            web::resource("/api/v1/entities/{kind}/parked")
                .get(parked)
                .delete(discard)
                .default_service(only("GET, DELETE")),
        )
        .service(
            web::resource("/api/v1/entities/{kind}/parked/retry")
                .post(retry)
                .default_service(only("POST")),
        );
}

async fn list(shared: Data<Shared>) -> Reply {
    let slots = shared.all_slots();
    let kinds = within(join_all(slots.iter().map(|slot| shared.status_of(slot)))).await?;
    Ok(answer::<ListKinds>(&KindList { kinds }))
}

async fn erase(shared: Data<Shared>, kind: Path<String>) -> Reply {
    let slot = shared.known(&kind)?;
    let erased = within(shared.answer(&slot, Question::Erase)).await?;
    erased.map_err(|(status, text)| ApiError::new(status, text))?;
    // A member that is away lists the kind when it returns.
    shared.peers.ask(shared.peers.names().await, SUBJECT, &json!((&*kind, Question::Erase))).await;
    Ok(answer::<RemoveKind>(&Removal { removed: kind.into_inner() }))
}

async fn show(shared: Data<Shared>, kind: Path<String>, query: Query<EntityKey>) -> Reply {
    let question = Question::Key(query.into_inner().key.unwrap_or_default());
    Ok(answer::<GetEntity>(&within(shared.ask(&kind, question)).await??))
}

async fn delete(shared: Data<Shared>, kind: Path<String>, query: Query<EntityKey>) -> Reply {
    let question = Question::Delete(query.into_inner().key.unwrap_or_default());
    Ok(answer::<RemoveEntity>(&within(shared.ask(&kind, question)).await??))
}

async fn dropped(shared: Data<Shared>, kind: Path<String>, page: Query<DroppedPage>) -> Reply {
    let slot = shared.known(&kind)?;
    Ok(answer::<ListDropped>(&within(shared.dropped(&slot, page.into_inner())).await??))
}

async fn parked(shared: Data<Shared>, kind: Path<String>) -> Reply {
    Ok(answer::<ListParked>(&within(shared.ask(&kind, Question::Parked)).await??))
}

async fn discard(shared: Data<Shared>, kind: Path<String>, query: Query<EntitySelection>) -> Reply {
    let question = Question::Discard(query.into_inner().key);
    Ok(answer::<DiscardAside>(&within(shared.ask(&kind, question)).await??))
}

async fn retry(shared: Data<Shared>, kind: Path<String>, query: Query<EntitySelection>) -> Reply {
    let question = Question::Retry(query.into_inner().key);
    Ok(answer::<RetryParked>(&within(shared.ask(&kind, question)).await??))
}

impl Shared {
    async fn status_of(&self, slot: &Slot) -> KindStatus {
        let status = slot.status.borrow().clone();
        let plan = slot.plan();
        let runner = match status.standing {
            Standing::Runs => Some(self.name.clone()),
            Standing::Follows(id) => Some(self.name_of(id).await),
            _ => None,
        };
        let state = match status.standing {
            _ if plan.is_orphan() => "removed",
            _ if status.congestion.is_some() || status.failure.is_some() => "paused",
            Standing::Runs | Standing::Follows(_) => "running",
            Standing::Awaits(_) | Standing::Choosing => "waiting",
            Standing::Paused { .. }
            | Standing::Behind(_)
            | Standing::Outdated(_)
            | Standing::Stuck => "paused",
        };
        let figures = tokio::time::timeout(FIGURES_WAIT, self.ask(&slot.kind, Question::Figures));
        KindStatus {
            name: slot.kind.clone(),
            topic: plan.topic.clone(),
            state: state.to_owned(),
            cause: self.halt_of(slot, &status).await.map(|(cause, _)| cause),
            runner,
            queued: self.queued(slot).await,
            figures: figures.await.ok().and_then(Result::ok),
        }
    }
}
