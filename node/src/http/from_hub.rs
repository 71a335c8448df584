//! At a leaf: serves the requests that a member passes on over the link. They take the usual way through guard and router, without
//! a socket.

use std::net::IpAddr;
use std::rc::Rc;

use actix_http::{HttpMessage as _, Request};
use actix_web::body::{MessageBody, to_bytes_limited};
use actix_web::dev::{Service, ServiceResponse};
use outpost_api::features::sites::SiteAnswer;
use outpost_model::NodeId;
use outpost_security::api::{ApiRole, Policy};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};

use super::error::ApiError;
use super::{BoxFuture, Caller};
use crate::cluster::queries::{ANSWER_BYTES_MAX, PEER_QUERIES_MAX, Responder};

/// The subject of the query between nodes.
pub(crate) const SUBJECT: &str = "request";

/// The routes that a leaf serves for its hub. None of them changes keys, people or rules, or publishes.
const SERVED: [(&str, &str); 46] = [
    ("GET", "/healthz"),
    ("GET", "/api/v1/problems"),
    ("GET", "/api/v1/stats"),
    ("GET", "/api/v1/ledger"),
    ("GET", "/api/v1/cluster"),
    ("GET", "/api/v1/clients"),
    ("GET", "/api/v1/client/queue"),
    ("GET", "/api/v1/client/queue/messages"),
    ("POST", "/api/v1/client/queue/drain"),
    ("POST", "/api/v1/client/queue/retry"),
    ("GET", "/api/v1/actors"),
    ("GET", "/api/v1/rules"),
    ("GET", "/api/v1/entities"),
    ("DELETE", "/api/v1/entities/{kind}"),
    ("GET", "/api/v1/entities/{kind}/key"),
    ("DELETE", "/api/v1/entities/{kind}/key"),
    ("GET", "/api/v1/entities/{kind}/dropped"),
    ("GET", "/api/v1/entities/{kind}/parked"),
    ("DELETE", "/api/v1/entities/{kind}/parked"),
    ("POST", "/api/v1/entities/{kind}/parked/retry"),
    ("GET", "/api/v1/things"),
    ("GET", "/api/v1/things/{name}"),
    ("GET", "/api/v1/thing"),
    ("GET", "/api/v1/alarms"),
    ("GET", "/api/v1/alarms/ended"),
    ("GET", "/api/v1/why"),
    ("GET", "/api/v1/shadow/why"),
    ("GET", "/api/v1/shadow/history"),
    ("GET", "/api/v1/traces"),
    ("POST", "/api/v1/traces"),
    ("GET", "/api/v1/trace"),
    ("DELETE", "/api/v1/trace"),
    ("GET", "/api/v1/history"),
    ("GET", "/api/v1/history/messages"),
    ("GET", "/api/v1/history/series"),
    ("GET", "/api/v1/history/fields"),
    ("GET", "/api/v1/history/last"),
    ("GET", "/api/v1/sinks"),
    ("DELETE", "/api/v1/sinks/{name}"),
    ("POST", "/api/v1/sinks/{name}/skip"),
    ("GET", "/api/v1/sinks/{name}/dead"),
    ("DELETE", "/api/v1/sinks/{name}/dead"),
    ("POST", "/api/v1/sinks/{name}/dead/retry"),
    ("GET", "/api/v1/log"),
    ("GET", "/api/v1/doctor"),
    ("POST", "/api/v1/restart"),
];

/// A request with the caller whom the member has identified. Its JSON form is part of the wire between nodes.
#[derive(Serialize, Deserialize)]
pub(crate) struct SiteRequest {
    pub method: String,
    pub target: String,
    pub who: String,
    pub role: ApiRole,
    pub from: IpAddr,
}

/// The caller of a request from the hub. Only [`call`] puts this into a request.
#[derive(Clone)]
pub(super) struct HubCaller(Caller);

type Job = (SiteRequest, oneshot::Sender<SiteAnswer>);

/// The way from the link to the thread of the HTTP server, while that runs.
#[derive(Default)]
pub(crate) struct FromHub(Mutex<Option<mpsc::Sender<Job>>>);

impl HubCaller {
    pub(super) fn at(self, policy: Option<&Policy>) -> Result<Caller, ApiError> {
        let is_served = policy.is_some_and(|it| SERVED.contains(&(it.method, it.path)));
        let refusal = || ApiError::new(403, "a site does not serve this route over its link");
        is_served.then_some(self.0).ok_or_else(refusal)
    }
}

impl FromHub {
    pub(super) async fn serve<S, B>(&self, app: S)
    where
        S: Service<Request, Response = ServiceResponse<B>, Error = actix_web::Error> + 'static,
        B: MessageBody + 'static,
    {
        let app = Rc::new(app);
        let (sender, mut jobs) = mpsc::channel::<Job>(PEER_QUERIES_MAX);
        *self.0.lock() = Some(sender);
        while let Some((request, reply)) = jobs.recv().await {
            let app = Rc::clone(&app);
            actix_web::rt::spawn(async move {
                _ = reply.send(call(&*app, request).await.unwrap_or_else(refusal));
            });
        }
    }
}

impl Responder for FromHub {
    fn respond(&self, _: NodeId, query: Value) -> BoxFuture<'_, Value> {
        Box::pin(async move {
            let Ok(request) = serde_json::from_value(query) else { return Value::Null };
            let sender = self.0.lock().clone();
            let (reply, answer) = oneshot::channel();
            let answer = async {
                sender?.send((request, reply)).await.ok()?;
                answer.await.ok()
            };
            let down = || refusal(ApiError::unavailable("the HTTP API of the site does not run"));
            json!(answer.await.unwrap_or_else(down))
        })
    }
}

async fn call<S, B>(app: &S, sent: SiteRequest) -> Result<SiteAnswer, ApiError>
where
    S: Service<Request, Response = ServiceResponse<B>, Error = actix_web::Error>,
    B: MessageBody + 'static,
{
    let mut request = Request::new();
    let wrong = || ApiError::bad_request("the target is no path with a query");
    request.head_mut().method = sent.method.parse().map_err(|_| wrong())?;
    request.head_mut().uri = sent.target.parse().map_err(|_| wrong())?;
    let caller = Caller::with_role(&sent.who, "hub", sent.from, sent.role);
    request.extensions_mut().insert(HubCaller(caller));
    let response = match app.call(request).await {
        Ok(response) => response.into_parts().1.map_into_boxed_body(),
        Err(error) => error.error_response(),
    };
    let status = response.status().as_u16();
    let room = ANSWER_BYTES_MAX / 8 * 7;
    let body = to_bytes_limited(response.into_body(), room).await.map_err(|_| {
        ApiError::new(
            413,
            "ANSWER_BYTES_MAX is reached: the answer does not fit the link; ask for less",
        )
    })?;
    let body = body.ok().and_then(|body| serde_json::from_slice(&body).ok());
    Ok(SiteAnswer { status, body: body.unwrap_or_default() })
}

fn refusal(ApiError { code, message, .. }: ApiError) -> SiteAnswer {
    SiteAnswer { status: code, body: json!({ "code": code, "message": message }) }
}
