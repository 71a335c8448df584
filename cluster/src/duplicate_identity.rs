//! Detects two live nodes with the same name, for example from one disk image on two machines. The node linked first
//! stays.
//!
//! Each process draws a random number and sends it in the TLS server name when it dials, and in its first frame on
//! each link. A restarted node has a new number, and its old link no longer answers; a second node has another number
//! while the first still answers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use outpost_membership::wire::{self, DUPLICATE, Header, PROCESS};
use quinn::crypto::rustls::HandshakeData;
use quinn::{Connection, ConnectionError};

use crate::cluster::Context;
use crate::links::wall_ms;
use crate::sink::{CLOSED_BY_NODE, CLOSED_SAME_NAME, LinkHandle, PeerInfo};
use crate::stale_links;
use crate::stats::bump;
use crate::tls::SERVER_NAME;

/// Duplicate names remembered. Lower: some are not reported; higher: more memory.
pub const DUPLICATES_MAX: usize = 64;
/// A duplicate is reported for this long after its last attempt.
const SHOWN: Duration = Duration::from_secs(90);
/// Time for a link to prove that its peer is alive: this, or three round trips if longer. Must be less than the
/// dialling node waits for its welcome.
const PROBE: Duration = Duration::from_millis(1_200);
const PROBE_MOST: Duration = Duration::from_millis(2_500);
/// Interval of pings and checks. Two packets must arrive, as one may have been under way.
const PROBE_AGAIN: Duration = Duration::from_millis(200);
const ANSWERS: u64 = 2;

/// Two live nodes with one name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DuplicateIdentity {
    pub name: String,
    /// Address of the linked node, if known.
    pub linked: Option<SocketAddr>,
    /// Address of the refused node.
    pub refused: Option<SocketAddr>,
    /// First occurrence in milliseconds since 1970.
    pub since_wall_ms: u64,
}

/// Duplicate names as known to this node.
pub(crate) struct DuplicateIdentities {
    process: u64,
    refused: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    seen: BTreeMap<String, (DuplicateIdentity, Instant)>,
    /// A node with this node's name is linked; do not link before this time.
    stands_back_until: Option<Instant>,
}

impl DuplicateIdentities {
    pub(crate) fn new() -> Self {
        let process = crate::random_u64().max(1);
        let refused = AtomicU64::new(0);
        Self { process, refused, state: Mutex::default() }
    }

    /// The TLS server name of this process. Nodes accept any; only the certificate is verified.
    pub(crate) fn server_name(&self) -> String {
        format!("p{:016x}.{SERVER_NAME}", self.process)
    }

    /// The first frame on each link.
    pub(crate) fn introduction(&self) -> Bytes {
        wire::raw(PROCESS, &self.process.to_be_bytes()).expect("eight bytes fit into a frame")
    }

    pub(crate) fn may_link(&self) -> bool {
        self.lock().stands_back_until.is_none_or(|until| until <= Instant::now())
    }

    pub(crate) async fn until_may_link(&self) {
        let until = self.lock().stands_back_until;
        if let Some(until) = until {
            tokio::time::sleep_until(until.into()).await;
        }
    }

    pub(crate) fn status(&self) -> Vec<DuplicateIdentity> {
        let mut state = self.lock();
        state.seen.retain(|_, (_, last)| last.elapsed() < SHOWN);
        state.seen.values().map(|(duplicate, _)| duplicate.clone()).collect()
    }

    pub(crate) fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    fn note(&self, name: &str, linked: Option<SocketAddr>, refused: Option<SocketAddr>) {
        let mut state = self.lock();
        if state.seen.len() >= DUPLICATES_MAX && !state.seen.contains_key(name) {
            return;
        }
        let since_wall_ms =
            state.seen.get(name).map_or_else(wall_ms, |(duplicate, _)| duplicate.since_wall_ms);
        let duplicate = DuplicateIdentity { name: name.to_owned(), linked, refused, since_wall_ms };
        state.seen.insert(name.to_owned(), (duplicate, Instant::now()));
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The random number of the process that opened a connection; `None` when this node opened it.
pub(crate) fn process_of(connection: &Connection) -> Option<u64> {
    let data = connection.handshake_data()?.downcast::<HandshakeData>().ok()?;
    let name = data.server_name?;
    let digits = name.strip_suffix(SERVER_NAME)?.strip_suffix('.')?.strip_prefix('p')?;
    u64::from_str_radix(digits, 16).ok()
}

/// Whether an incoming connection may become the link: not while another live node with that name has one.
pub(crate) async fn admits(context: &Context, peer: &PeerInfo, connection: &Connection) -> bool {
    let Some(old) = context.links_of(&peer.role).get(peer.id) else { return true };
    let known = old.shared().process.load(Ordering::Relaxed);
    let is_same = process_of(connection).is_none_or(|process| process == known);
    if peer.dialled || known == 0 || is_same {
        // The peer may have lost the old link, which must not keep the next connection out.
        stale_links::check(context, &old);
        return true;
    }
    if !answers(context, &old).await {
        old.close("the node has restarted");
        return true;
    }
    bump(&context.duplicates.refused);
    let name = &peer.name;
    let linked = old.peer().addr;
    context.refuse(
        peer.addr,
        &format!("a live node named {name} is linked already, from {linked}; this is a second one"),
    );
    context.duplicates.note(name, Some(linked), Some(peer.addr));
    if let Ok(notice) = wire::raw(DUPLICATE, peer.addr.to_string().as_bytes()) {
        let _ = old.queue(outpost_membership::Lane::Control).push(notice); // it is repeated with the next attempt
    }
    connection.close(CLOSED_SAME_NAME, b"another live node of this name is linked");
    false
}

pub(crate) async fn answers(context: &Context, link: &LinkHandle) -> bool {
    let connection = &link.shared().connection;
    let received = || connection.stats().udp_rx.datagrams;
    let began = Instant::now();
    let before = received();
    let probe_timeout = (connection.rtt() * 3).clamp(PROBE, PROBE_MOST);
    while began.elapsed() < probe_timeout && connection.close_reason().is_none() {
        stale_links::check(context, link);
        tokio::time::sleep(PROBE_AGAIN).await;
        if received() >= before + ANSWERS {
            return connection.close_reason().is_none();
        }
    }
    false
}

/// Handles the end of a connection this node opened. If another node with its name is linked, this one pauses.
pub(crate) fn note_end(context: &Context, error: &ConnectionError) {
    let ConnectionError::ApplicationClosed(close) = error else { return };
    if close.error_code != CLOSED_SAME_NAME {
        return;
    }
    let name = &context.config.name;
    if context.duplicates.may_link() {
        tracing::error!(
            "another live node of this cluster is named {name} and is linked; this one serves its devices and stays \
             unlinked: give it a name of its own (outpost node rename)"
        );
    }
    context.duplicates.lock().stands_back_until =
        Some(Instant::now() + context.config.limits.stand_back);
    context.duplicates.note(name, None, Some(context.advertised));
    let links: Vec<LinkHandle> =
        context.links.lock().values().filter_map(|peer| peer.link.clone()).collect();
    let why = b"another live node has this name";
    links.iter().for_each(|link| link.shared().connection.close(CLOSED_BY_NODE, why));
}

/// Handles the frames of this module. `true` if it was one.
pub(crate) fn take_frame(
    context: &Context,
    link: &LinkHandle,
    header: Header,
    body: &[u8],
) -> bool {
    match header.kind {
        PROCESS => {
            if let Ok(process) = body.try_into().map(u64::from_be_bytes) {
                link.shared().process.store(process, Ordering::Relaxed);
            }
        }
        DUPLICATE => {
            let refused = std::str::from_utf8(body).ok().and_then(|text| text.parse().ok());
            let name = &context.config.name;
            if !context.duplicates.status().iter().any(|duplicate| duplicate.name == *name) {
                let at = refused.map_or_else(String::new, |addr: SocketAddr| format!(" at {addr}"));
                tracing::error!(
                    "a second live node{at} is named {name}; it stays unlinked until it is renamed"
                );
            }
            context.duplicates.note(name, Some(context.advertised), refused);
        }
        _ => return false,
    }
    true
}
