//! `/api/v1/ledger`: accepted messages, their deliveries, and whether the sums agree.

use actix_web::HttpResponse;
use actix_web::web::Data;
use outpost_actors::ledger::DropReason;
use outpost_actors::shard::ShardStats;
use outpost_api::node::{Ledger, LedgerDeliveries, LedgerMessages};

use crate::http::error::{ApiError, within};
use crate::http::server::Shared;

pub(in crate::http) fn of(stats: &ShardStats) -> Ledger {
    let ledger = &stats.ledger;
    let messages = LedgerMessages {
        accepted: ledger.accepted,
        wanted: ledger.wanted,
        unwanted: ledger.unwanted,
        kept: ledger.kept,
        requests: ledger.requests,
        refused: ledger.refused,
        held_back: stats.held_back as u64,
    };
    let reasons = DropReason::ALL.iter().filter(|why| **why != DropReason::Expired);
    let deliveries = LedgerDeliveries {
        owed: ledger.owed,
        delivered: ledger.delivered,
        queued: stats.queued,
        outbox: stats.outbox as u64 + stats.custody.held,
        expired: ledger.dropped[DropReason::Expired as usize],
        dropped: reasons
            .map(|why| (why.name().to_owned(), ledger.dropped[*why as usize]))
            .collect(),
        missing: stats.missing(),
    };
    let parts = messages.wanted + messages.unwanted + messages.kept + messages.requests;
    let adds_up = messages.accepted == parts && deliveries.missing == 0;
    Ledger { messages, deliveries, adds_up }
}

/// `GET /api/v1/ledger`.
pub(super) async fn ledger(backend: Data<Shared>) -> Result<HttpResponse, ApiError> {
    match within(backend.ledger()).await? {
        Some(page) => Ok(HttpResponse::Ok().json(page)),
        None => Err(ApiError::new(503, "the data thread is restarting; try again")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delivery_without_an_outcome_is_missing() {
        let mut stats = ShardStats { queued: 2, outbox: 1, held_back: 4, ..ShardStats::default() };
        stats.ledger.accept(true, false, false);
        stats.ledger.owed = 10;
        stats.ledger.delivered = 6;
        stats.ledger.drop(DropReason::SlowClient, 1);
        let ledger = of(&stats);
        assert!(ledger.adds_up && ledger.deliveries.dropped["slow_client"] == 1);
        stats.ledger.delivered = 5;
        let ledger = of(&stats);
        assert!(!ledger.adds_up && ledger.deliveries.missing == 1);
    }
}
