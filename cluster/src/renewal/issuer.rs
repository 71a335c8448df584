//! Serves the requests of other nodes: signs them with the CA's key, or passes them to a member that has the key.

use std::collections::VecDeque;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use outpost_security::identity::Identity;
use outpost_security::renewal::{Issuer, Refusal};
use outpost_security::subject;
use quinn::Connection;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::request::{self, Answer, Proven, RENEWAL_BYTES_MAX};
use super::{Event, locked, now_s};
use crate::cluster::Context;
use crate::sink::CLOSED_BY_NODE;
use crate::status::status;

/// Leaves and expired nodes whose renewals a node serves at once; others try again. Metric: `outpost_renewal_refused_total`.
pub const RENEWAL_VISITS_MAX: usize = 32;
/// Certificates that an issuer signs in a minute; further nodes try again. Metric: `outpost_renewal_refused_total`.
pub const RENEWALS_PER_MINUTE_MAX: usize = 1_024;
/// Certificates that an issuer signs for one name in a minute. More than one, because an answer can get lost.
pub const RENEWALS_OF_NODE_MAX: usize = 3;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const VISIT_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Desk {
    visitors: Semaphore,
    /// The names of the certificates of the last minute.
    signed: Mutex<VecDeque<(Instant, String)>>,
}

impl Default for Desk {
    fn default() -> Self {
        Self { visitors: Semaphore::new(RENEWAL_VISITS_MAX), signed: Mutex::default() }
    }
}

/// Serves one visitor: exactly one exchange on its connection.
pub(crate) async fn serve(context: &Arc<Context>, connection: Connection) {
    if let Ok(_permit) = context.renewal.desk.visitors.try_acquire() {
        let _ = timeout(VISIT_TIMEOUT, Box::pin(exchange(context, &connection))).await;
    } else {
        context.renewal.refused.fetch_add(1, Relaxed);
        context
            .refuse(connection.remote_address(), "too many renewals at once (RENEWAL_VISITS_MAX)");
    }
    connection.close(CLOSED_BY_NODE, b"the visit is over");
}

/// Answers a member. An empty question asks only whether this node has the key.
pub(super) async fn answer(context: &Arc<Context>, question: Vec<u8>) -> Option<Vec<u8>> {
    context.credentials.now().join_server.as_ref()?;
    if question.is_empty() {
        return Some(Vec::new());
    }
    Some(request::write_answer(&sign(context, question, context.config.renewal.grace).await))
}

/// Signs a request with this node's CA key.
pub(super) async fn sign(context: &Arc<Context>, bytes: Vec<u8>, grace: Duration) -> Answer {
    let context = Arc::clone(context);
    let signed = tokio::task::spawn_blocking(move || {
        let proven = prove(&context, &bytes)?;
        let (new, pem) = sign_proven(&context, &proven, grace)
            .map_err(|why| refuse(&context, &proven.old, why))?;
        context.renewal.issued.fetch_add(1, Relaxed);
        context.renewal.note(Event::Issued(&new));
        Ok(pem)
    });
    signed.await.unwrap_or(Err(Refusal::Unavailable))
}

/// Puts a request to the members that have the key, one after the other.
pub(super) async fn ask_members(context: &Context, bytes: &[u8]) -> Answer {
    let host = context.renewal.host().ok_or(Refusal::NoIssuer)?;
    let members = status(context).members.into_iter().filter(|member| member.reachable);
    let mut answer = Err(Refusal::NoIssuer);
    for (issuer, _) in host.ask(members.map(|member| member.name).collect(), Vec::new()).await {
        if let Some((_, bytes)) = host.ask(vec![issuer], bytes.to_vec()).await.pop() {
            answer = request::read_answer(&bytes);
        }
        if matches!(answer, Ok(_) | Err(Refusal::Evicted)) {
            break;
        }
    }
    answer
}

async fn exchange(context: &Arc<Context>, connection: &Connection) -> Option<()> {
    let read = async {
        let (to, mut from) = connection.accept_bi().await.ok()?;
        Some((to, from.read_to_end(RENEWAL_BYTES_MAX).await.ok()?))
    };
    let (mut to, bytes) = timeout(REQUEST_TIMEOUT, read).await.ok()??;
    let answer = if context.credentials.now().join_server.is_some() {
        sign(context, bytes, context.config.renewal.grace).await
    } else {
        // A stranger's bytes go no further than this node.
        match prove(context, &bytes) {
            Ok(_) => ask_members(context, &bytes).await,
            Err(why) => Err(why),
        }
    };
    if answer == Err(Refusal::Invalid) {
        context.refuse(
            connection.remote_address(),
            "its request for a renewal is not from a node of this cluster",
        );
    }
    to.write_all(&request::write_answer(&answer)).await.ok()?;
    to.finish().ok()?;
    // The visitor closes the connection after reading the answer.
    connection.closed().await;
    Some(())
}

/// Checks the signatures, and the evictions that this node knows.
fn prove(context: &Context, bytes: &[u8]) -> Result<Proven, Refusal> {
    let Some(proven) = request::read(bytes, &context.credentials.now().tls.ca_der) else {
        context.renewal.refused.fetch_add(1, Relaxed);
        return Err(Refusal::Invalid);
    };
    let is_evicted = context.evictions.borrow().revokes(&proven.old);
    if is_evicted {
        return Err(refuse(context, &proven.old, Refusal::Evicted));
    }
    Ok(proven)
}

/// Blocks on files.
fn sign_proven(
    context: &Context,
    request: &Proven,
    grace: Duration,
) -> Result<(Identity, String), Refusal> {
    let (current, old) = (context.credentials.now(), &request.old);
    let ca = &current.join_server.as_ref().ok_or(Refusal::NoIssuer)?.ca;
    // The CA's folder may have an eviction that no link has brought yet.
    let generation = ca.generation(&old.name).map_err(|why| {
        context.refuse(context.bound, &format!("no renewal for {}: {why}", old.name));
        Refusal::Unavailable
    })?;
    let grace_s = i64::try_from(grace.as_secs()).unwrap_or(i64::MAX);
    let issuer = Issuer { cluster: ca.cluster(), generation, now_s: now_s(context), grace_s };
    let ca_begin_s =
        subject::validity_s(&current.tls.ca_der).map_or(i64::MAX, |(begin_s, _)| begin_s);
    let new = issuer.successor(old, ca_begin_s)?;
    if !context.renewal.desk.admit(&old.name) {
        return Err(Refusal::Unavailable);
    }
    let pem = ca.sign_successor(&new, &request.csr_der).map_err(|_| Refusal::Invalid)?;
    Ok((new, pem))
}

fn refuse(context: &Context, old: &Identity, why: Refusal) -> Refusal {
    context.renewal.refused.fetch_add(1, Relaxed);
    context.renewal.note(Event::Refused(old, why));
    why
}

impl Desk {
    /// Counts a certificate, if the limits have room for it.
    fn admit(&self, name: &str) -> bool {
        let mut signed = locked(&self.signed);
        signed.retain(|(at, _)| at.elapsed() < Duration::from_mins(1));
        let of_node = signed.iter().filter(|(_, other)| other == name).count();
        let has_room = signed.len() < RENEWALS_PER_MINUTE_MAX && of_node < RENEWALS_OF_NODE_MAX;
        signed.extend(has_room.then(|| (Instant::now(), name.to_owned())));
        has_room
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_asks_again_and_again_uses_up_only_its_own_share() {
        let desk = Desk::default();
        assert_eq!((0..100).filter(|_| desk.admit("greedy")).count(), RENEWALS_OF_NODE_MAX);
        assert!(desk.admit("other"));
    }
}
