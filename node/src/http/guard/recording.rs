//! Writes the audit line of an administrative request before its answer leaves.

use actix_web::{HttpRequest, HttpResponse};

use super::Caller;
use crate::audit::{Act, Audit};
use crate::http::error::ApiError;

/// A handler puts this into the extensions of its response when path and query do not name the object of the act.
#[derive(Debug, Clone)]
pub struct AuditDetail(pub String);

pub(super) struct Recording {
    audit: Audit,
    act: Option<Act>,
}

impl Recording {
    /// Bodies may hold secrets, and are never recorded.
    pub fn begin(audit: &Audit, caller: &Caller, request: &HttpRequest) -> Self {
        let did = format!("{} {}", request.method(), request.match_info().as_str());
        // Empty pairs would push the object beyond the length of a text.
        let pairs: Vec<&str> =
            request.query_string().split('&').filter(|pair| !pair.is_empty()).collect();
        Self { audit: audit.clone(), act: Some(caller.act(&did, &pairs.join("&"))) }
    }

    pub async fn finish<B>(mut self, response: &HttpResponse<B>) -> Result<(), ApiError> {
        let mut act = self.act.take().expect("it is taken only here and when dropped");
        if let Some(AuditDetail(detail)) = response.extensions().get() {
            act.on = format!("{} {detail}", act.on).trim_start().into();
        }
        let is_done = response.status().is_success();
        if !is_done {
            act.outcome = response.status().to_string();
        }
        match self.audit.record(act).await {
            Err(why) if is_done => Err(ApiError::new(
                503,
                format!("the request took effect, but it is not recorded: {why}"),
            )),
            _ => Ok(()),
        }
    }
}

/// A client that hangs up cancels its request, which may have taken effect by then.
impl Drop for Recording {
    fn drop(&mut self) {
        if let Some(act) = self.act.take() {
            self.audit.note(Act { outcome: "unknown: the request was cut off".to_owned(), ..act });
        }
    }
}
