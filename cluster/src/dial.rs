//! Opens links and reopens them for ever: one task per seed and per known node.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use outpost_model::NodeId;
use quinn::ConnectionError;
use tokio::time::{sleep, timeout};

use crate::cluster::Context;
use crate::link::{self, Ended};
use crate::{duplicate_identity, tls};

/// The node with the higher id waits this long for the other to dial, so that both rarely do.
const YIELD: Duration = Duration::from_millis(250);
/// Pause after a seed turned out to be this node; its name may point elsewhere later.
const SELF_PAUSE: Duration = Duration::from_secs(30);
/// Interval at which a task checks whether it is needed.
const LOOK_AGAIN: Duration = Duration::from_secs(2);

/// Keeps a link to a known node, at the address from gossip.
pub(crate) async fn member(context: Arc<Context>, id: NodeId) {
    let mut pause = Pause::new(&context);
    loop {
        until_unlinked(&context, id).await;
        if context.id > id {
            sleep(YIELD).await;
        }
        let Some(known) = context.members.get(id) else { return };
        if known.member.addr.ip().is_unspecified() || known.member.addr == context.advertised {
            // The node does not know its own address, or two nodes claim it; only the other side can dial.
            sleep(LOOK_AGAIN).await;
        } else if !context.links.is_linked(id) {
            match attempt(&context, known.member.addr).await {
                Attempt::Ran(_, Ended::WasUp) => pause.reset(),
                _ if context.mesh.is_relayed(id) => sleep(LOOK_AGAIN).await,
                _ => pause.wait().await,
            }
        }
    }
}

/// Dials a configured address until a node there is linked.
pub(crate) async fn seed(context: Arc<Context>, seed: String) {
    let mut pause = Pause::new(&context);
    let mut found: Option<NodeId> = None;
    loop {
        let addr = match resolve(&context, &seed).await {
            Ok(addr) => addr,
            Err(why) => {
                context.note_seed(&seed, Some((None, why)));
                pause.wait().await;
                continue;
            }
        };
        // A node that gossip knows at this address has its own task.
        let known_there =
            context.members.all().into_values().find(|known| known.member.addr == addr);
        if known_there.is_some() || found.is_some_and(|id| context.links.is_linked(id)) {
            context.note_seed(&seed, None);
            sleep(LOOK_AGAIN).await;
            continue;
        }
        if addr == context.advertised {
            sleep(SELF_PAUSE).await;
            continue;
        }
        let attempted = attempt(&context, addr).await;
        let failure = match attempted {
            Attempt::Failed => Some("no node of this cluster answers at"),
            Attempt::Ran(id, Ended::Refused) if !context.links.is_linked(id) => {
                Some("this node is refused at")
            }
            Attempt::Ran(..) => None,
        };
        context.note_seed(&seed, failure.map(|why| (Some(addr), format!("{why} {addr}"))));
        match attempted {
            Attempt::Ran(_, Ended::Myself) => sleep(SELF_PAUSE).await,
            Attempt::Ran(id, Ended::WasUp) => {
                found = Some(id);
                pause.reset();
            }
            Attempt::Ran(id, Ended::Refused) => {
                found = Some(id);
                pause.wait().await;
            }
            Attempt::Failed => pause.wait().await,
        }
    }
}

async fn until_unlinked(context: &Context, id: NodeId) {
    let mut changes = context.links.changes();
    while context.links.is_linked(id) {
        if changes.changed().await.is_err() {
            return;
        }
    }
}

enum Attempt {
    Failed,
    Ran(NodeId, Ended),
}

async fn attempt(context: &Arc<Context>, addr: SocketAddr) -> Attempt {
    context.duplicates.until_may_link().await;
    let Some(_under_way) = context.links.dial(addr) else { return Attempt::Failed };
    let (client, name) =
        (context.credentials.now().client.clone(), context.duplicates.server_name());
    let Ok(connecting) = context.endpoint.connect_with(client, addr, &name) else {
        return Attempt::Failed;
    };
    let connection = match timeout(context.config.limits.dial_timeout, connecting).await {
        Ok(Ok(connection)) => connection,
        Ok(Err(error)) => {
            context.note_failure(addr, &error);
            return Attempt::Failed;
        }
        Err(_) => return Attempt::Failed,
    };
    let id = tls::peer_identity(&connection).map_or(NodeId(0), |identity| tls::node_id(&identity));
    // In a separate task, so that a panic ends only this link.
    let ran = tokio::spawn(link::run(Arc::clone(context), connection.clone(), true)).await;
    if let Err(error) = &ran
        && error.is_panic()
    {
        context.link_panicked();
    }
    if let Some(reason) = connection.close_reason() {
        context.note_failure(addr, &reason);
        duplicate_identity::note_end(context, &reason);
    }
    Attempt::Ran(id, ran.unwrap_or(Ended::Refused))
}

async fn resolve(context: &Context, seed: &str) -> Result<SocketAddr, String> {
    let found = match timeout(Duration::from_secs(5), tokio::net::lookup_host(seed)).await {
        Ok(Ok(found)) => found.collect::<Vec<_>>(),
        Ok(Err(why)) => return Err(format!("the name cannot be resolved: {why}")),
        Err(_) => return Err("the name cannot be resolved: no answer".to_owned()),
    };
    let same_family = found.iter().find(|addr| addr.is_ipv4() == context.bound.is_ipv4());
    same_family.or(found.first()).copied().ok_or_else(|| "the name has no address".to_owned())
}

/// Whether an error means that one side does not trust the other's certificate.
pub(crate) fn is_refusal(error: &ConnectionError) -> bool {
    let crypto = |code: u64| (0x100..0x200).contains(&code);
    match error {
        ConnectionError::TransportError(error) => crypto(u64::from(error.code)),
        ConnectionError::ConnectionClosed(close) => crypto(u64::from(close.error_code)),
        _ => false,
    }
}

/// Pause between attempts: doubles up to the limit, with a random part so that nodes do not stay in step.
struct Pause {
    next: Duration,
    min: Duration,
    max: Duration,
}

impl Pause {
    fn new(context: &Context) -> Self {
        let limits = &context.config.limits;
        Self { next: limits.redial_min, min: limits.redial_min, max: limits.redial_max }
    }

    fn reset(&mut self) {
        self.next = self.min;
    }

    async fn wait(&mut self) {
        let percent = 50 + (crate::random_u64() % 51) as u32;
        sleep(self.next * percent / 100).await;
        self.next = (self.next * 2).min(self.max);
    }
}
