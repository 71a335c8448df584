//! `POST /api/v1/shadow/resend`: sends the delta of a shadow again.

use actix_web::HttpResponse;
use actix_web::web::{self, Data, Query, ServiceConfig};
use outpost_api::shadows::{DeltaResent, ResendDelta, ResendDeltaQuery};
use outpost_shadow::ShadowKey;

use crate::http::ShadowsDown;
use crate::http::error::{ApiError, method_not_allowed, within};
use crate::http::typed::answer;
use crate::mqtt::data_thread::DataThreadHandle;
use crate::shadow::{Resent, ShadowHandle};

struct Handles(ShadowHandle, DataThreadHandle);

pub(in crate::http) fn routes(
    api: &mut ServiceConfig,
    shadows: &ShadowHandle,
    shard: &DataThreadHandle,
) {
    api.app_data(Data::new(Handles(shadows.clone(), shard.clone()))).service(
        web::resource("/api/v1/shadow/resend")
            .post(resend)
            .default_service(method_not_allowed("POST")),
    );
}

async fn resend(
    handles: Data<Handles>,
    query: Query<ResendDeltaQuery>,
) -> Result<HttpResponse, ApiError> {
    let ResendDeltaQuery { thing, name } = query.into_inner();
    let key = ShadowKey { thing, name };
    if let Some(why) = key.wrong_name() {
        return Err(ApiError::bad_request(why));
    }
    let thing = key.thing.clone();
    match within(handles.0.resend_delta(key, &handles.1)).await?.ok_or(ShadowsDown)? {
        Resent::NoShadow => Err(ApiError::new(404, format!("{thing:?} has no such shadow"))),
        Resent::NotKnownYet => Err(ApiError::unavailable(super::shadows::NOT_KNOWN_YET)),
        Resent::Refused => Err(ApiError::unavailable("a queue or the disk is full; try again")),
        done => Ok(answer::<ResendDelta>(&DeltaResent { sent: done == Resent::Sent })),
    }
}
