//! `/api/v1/session`: signs in, shows the caller, signs out.

use actix_web::http::header::{CACHE_CONTROL, SET_COOKIE};
use actix_web::web::{Data, ReqData};
use actix_web::{HttpRequest, HttpResponse};
use outpost_security::api::sessions::{SIGN_IN_MS_MAX, Session};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::audit::Chain;
use crate::http::error::{self, ApiError, Body, BodyMax};
use crate::http::guard::{COOKIE_NAME, session_cookie};
use crate::http::{Caller, Guard};
use crate::system::{clock, random};

#[derive(Deserialize)]
struct SignIn {
    #[serde(alias = "username")]
    name: String,
    password: String,
}

pub(super) async fn show(caller: ReqData<Caller>) -> HttpResponse {
    HttpResponse::Ok().json(shown(&caller))
}

pub(super) async fn sign_in(
    guard: Data<Guard>,
    visitor: ReqData<Caller>,
    max: Data<BodyMax>,
    body: Body,
) -> Result<HttpResponse, ApiError> {
    // The parser's message could quote the password.
    let SignIn { name, password } = serde_json::from_slice(&error::body(body, **max)?)
        .map_err(|_| ApiError::bad_request(r#"the body is not {"name": "…", "password": "…"}"#))?;
    let (role, password_hash) = guard.check_password(&name, password, visitor.from).await?;
    let caller = Caller::with_role(&name, "session", visitor.from, role);
    // A node with a failing disk needs its administrator. The line then waits in memory.
    let _ = guard.node.audit.record_in(Chain::Events, caller.act("session.open", "")).await;
    let cookie = random::secret();
    let session = Session { user: name, password_hash, since_mono_ms: clock::now().mono_ms };
    guard.sessions.lock().open(&cookie, session);
    Ok(with_cookie(&cookie, SIGN_IN_MS_MAX / 1_000, &shown(&caller)))
}

pub(super) async fn sign_out(guard: Data<Guard>, request: HttpRequest) -> HttpResponse {
    let closed = session_cookie(&request).and_then(|cookie| guard.sessions.lock().close(cookie));
    with_cookie("", 0, &json!({ "signed_out": closed.is_some() }))
}

fn shown(caller: &Caller) -> Value {
    json!({ "name": caller.name, "how": caller.how, "role": caller.role() })
}

fn with_cookie(value: &str, lifetime_s: u64, body: &Value) -> HttpResponse {
    let cookie = format!(
        "{COOKIE_NAME}={value}; Max-Age={lifetime_s}; Path=/; Secure; HttpOnly; SameSite=Strict"
    );
    HttpResponse::Ok()
        .insert_header((SET_COOKIE, cookie))
        .insert_header((CACHE_CONTROL, "no-store"))
        .json(body)
}
