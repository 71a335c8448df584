//! Requests on a thread of their own. In the runtime's pool a request that hangs would delay the node's stop.

use std::io::{ErrorKind, Read as _};
use std::sync::mpsc;
use std::time::Duration;

use outpost_sink_formats::http::{Request, Response, Secrets, basic, retry_after_s};
use outpost_sink_formats::{Blame, Failure};
use outpost_system::http::agent_through;
use tokio::sync::oneshot;
use ureq::Agent;

use super::unavailable;
use crate::{Credentials, Settings, Target};

/// Bytes read of an answer to a sink. After a longer answer the connection is closed.
const ANSWER_BYTES_MAX: u64 = 16 << 10;

/// A larger body waits for `100 Continue`. Otherwise a server's 413 can get lost when it closes the connection.
const ASK_ABOVE_BYTES: usize = 1 << 20;

const HUNG_UP: [ErrorKind; 3] =
    [ErrorKind::ConnectionReset, ErrorKind::BrokenPipe, ErrorKind::UnexpectedEof];

type Job = (Request, oneshot::Sender<Result<Response, ureq::Error>>);

/// The thread ends with its last request after the client is dropped.
pub(crate) struct Client(mpsc::SyncSender<Job>);

impl Client {
    /// `scheme` stands before a token in `Authorization`.
    pub(super) fn new(
        settings: &Settings,
        login: Credentials,
        scheme: &str,
    ) -> Result<Self, Failure> {
        let Credentials { tls, username, password, token, mut headers, .. } = login;
        let token = token.map(|token| format!("{scheme} {token}"));
        let authorization = token.or_else(|| username.map(|user| basic(&user, &password)));
        headers.retain(|(name, _)| {
            authorization.is_none() || !name.eq_ignore_ascii_case("authorization")
        });
        headers.extend(authorization.map(|value| ("authorization".to_owned(), value)));
        // The worker's limit comes first. This one ends the thread.
        let agent = agent_through(&settings.dialer, settings.timeout + Duration::from_secs(1), tls);
        let url = settings.address.url.clone();
        let secrets = Secrets::new(&settings.address, headers.iter().map(|(_, value)| &**value));
        let (method, has_body) = match &settings.target {
            Target::Webhook(webhook) => (webhook.method, webhook.has_body()),
            _ => ("POST", true),
        };
        let (sender, jobs) = mpsc::sync_channel::<Job>(1);
        let serve = move || {
            for (earlier, (request, answer)) in jobs.into_iter().enumerate() {
                let attempt =
                    || exchange(&agent, (method, has_body), &url, &headers, request.clone());
                let outcome = match attempt() {
                    // Servers close kept connections at any time, which is no outage.
                    Err(ureq::Error::Io(_)) if earlier > 0 && !answer.is_closed() => attempt(),
                    outcome => outcome,
                };
                let _ = answer.send(
                    outcome.map(|response| Response { secrets: secrets.clone(), ..response }),
                );
            }
        };
        std::thread::Builder::new().name("sink".into()).spawn(serve).map_err(unavailable)?;
        Ok(Self(sender))
    }

    pub(super) async fn send(&self, request: Request) -> Result<Response, Failure> {
        let (sender, answer) = oneshot::channel();
        self.0.try_send((request, sender)).map_err(unavailable)?;
        answer.await.map_err(unavailable)?.map_err(|error| match error {
            // One message can make a server hang up. A proxy reports that as 502.
            ureq::Error::Io(error) if HUNG_UP.contains(&error.kind()) => {
                Failure { blame: Blame::Unclear, ..unavailable(error) }
            }
            ureq::Error::Io(error) => unavailable(error),
            // The text of this error has the URL.
            ureq::Error::BadUri(_) => Failure::unavailable("the sink's url is not valid"),
            other => unavailable(other),
        })
    }
}

/// A configured header replaces the sink's own.
fn exchange(
    agent: &Agent,
    (method, has_body): (&str, bool),
    usual_url: &str,
    configured: &[(String, String)],
    Request { url, mut headers, body }: Request,
) -> Result<Response, ureq::Error> {
    headers.extend((body.len() > ASK_ABOVE_BYTES).then(|| ("expect", "100-continue".to_owned())));
    headers.retain(|(own, _)| !configured.iter().any(|(name, _)| name.eq_ignore_ascii_case(own)));
    let configured = configured.iter().map(|(name, value)| (&**name, value));
    let headers = headers.iter().map(|(name, value)| (*name, value)).chain(configured);
    let head =
        ureq::http::Request::builder().method(method).uri(url.as_deref().unwrap_or(usual_url));
    let head = headers.fold(head, |head, (name, value)| head.header(name, value));
    let response =
        if has_body { agent.run(head.body(&body[..])?)? } else { agent.run(head.body(())?)? };
    let header = |name: &str| {
        response.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    };
    let now_ms = outpost_system::clock::now().wall_ms;
    let retry_after_s = retry_after_s(header("retry-after"), header("date"), now_ms);
    let status = response.status().as_u16();
    let mut text = Vec::new();
    // The status counts, even if the body breaks off.
    let _ = response.into_body().into_reader().take(ANSWER_BYTES_MAX).read_to_end(&mut text);
    let text = String::from_utf8_lossy(&text).into_owned();
    Ok(Response { status, retry_after_s, text, secrets: Secrets::default() })
}
