//! `/api/v1/audit`: the lines of the audit log, its check, and the heads that the cluster stores.

use actix_web::HttpResponse;
use actix_web::web::{Data, Query};
use serde::Deserialize;
use serde_json::json;

use super::admin::checked_limit;
use crate::audit::heads::Heads;
use crate::audit::{Chain, files};
use crate::http::error::{ApiError, within};
use crate::http::{AuditDetail, Guard};

/// Audit lines in one answer. Lower: more requests; higher: larger answers.
pub const AUDIT_PAGE_MAX: usize = 1_000;

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct PageQuery {
    chain: Chain,
    before: Option<u64>,
    limit: Option<usize>,
}

pub(super) async fn list(
    guard: Data<Guard>,
    query: Query<PageQuery>,
) -> Result<HttpResponse, ApiError> {
    let PageQuery { chain, before, limit } = query.into_inner();
    let (limit, folder) =
        (checked_limit(limit, AUDIT_PAGE_MAX)?, guard.node.audit.folder().to_owned());
    let read = tokio::task::spawn_blocking(move || {
        files::page(&folder, chain, before.unwrap_or(u64::MAX), limit)
    });
    let lines = within(read).await?.map_err(failed)?.map_err(failed)?;
    let next = lines.last().filter(|_| lines.len() == limit).map(|line| line.seq);
    Ok(HttpResponse::Ok().json(json!({ "lines": lines, "next": next })))
}

pub(super) async fn verify(guard: Data<Guard>) -> Result<HttpResponse, ApiError> {
    let mut answer = json!({ "intact": true });
    for heads in heads_of(&guard, None) {
        let report = within(heads.verify(&guard.node.audit)).await?.map_err(failed)?;
        if !report.findings.is_empty() {
            answer["intact"] = false.into();
        }
        answer[heads.chain.to_string()] = json!(report);
    }
    Ok(HttpResponse::Ok().json(answer))
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NodeQuery {
    node: Option<String>,
}

pub(super) async fn heads(guard: Data<Guard>, query: Query<NodeQuery>) -> HttpResponse {
    let [acts, events] = heads_of(&guard, query.node.as_deref()).map(|heads| heads.all());
    HttpResponse::Ok().json(json!({ "acts": acts, "events": events }))
}

/// Removes the heads of lines that this node has lost. The audit line of this request names them.
pub(super) async fn accept_loss(guard: Data<Guard>) -> Result<HttpResponse, ApiError> {
    let mut removed = Vec::new();
    for heads in heads_of(&guard, None) {
        let lost = within(heads.verify(&guard.node.audit)).await?.map_err(failed)?.heads_unmatched;
        heads.remove(|head| lost.contains(head)).await.map_err(failed)?;
        removed.extend(lost.iter().map(|head| format!("{} seq {}", heads.chain, head.seq)));
    }
    let mut response = HttpResponse::Ok().json(json!({ "removed": removed }));
    response.extensions_mut().insert(AuditDetail(removed.join(", ")));
    Ok(response)
}

fn heads_of(guard: &Guard, node: Option<&str>) -> [Heads; 2] {
    let config = guard.config();
    Chain::ALL
        .map(|chain| Heads::new(&guard.node.registry, node.unwrap_or(&config.node.name), chain))
}

fn failed(why: impl std::fmt::Display) -> ApiError {
    ApiError::unavailable(format!("cannot use the audit log: {why}"))
}
