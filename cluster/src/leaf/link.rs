//! The admission of a link between a hub and a leaf, and the frames that such a link does not carry.
//!
//! ```text
//!   leaf ── its greeting ──► member: is it the hub, or does it become the hub? then the leaf waits for its turn
//!        ◄── the leaf's row, on a stream of its own
//!        ◄── the lanes, as on any link
//! ```

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use outpost_flow::redial::Search;
use outpost_membership::Lane;
use outpost_membership::leaf::placement::{Greeting, Welcome};
use outpost_membership::leaf::{Leaf, Role};
use outpost_membership::wire::{DUPLICATE, EVICTION};
use outpost_mesh::{GOSSIP, SIGNAL};
use outpost_security::identity::{Identity, IdentityKind};
use quinn::{Connection, ConnectionError, VarInt};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::transfer::{self, read_all, within};
use super::uplink::{self, Claim};
use crate::cluster::{self, Context};
use crate::dial::on_line_of;
use crate::sink::LinkHandle;
use crate::stats::bump;
use crate::tls;

/// The reason of this close is shown at the leaf.
pub(crate) const CLOSED_LEAF_REFUSED: VarInt = VarInt::from_u32(20);
/// Likewise, from a member that may take the leaf later.
const CLOSED_LEAF_WAITS: VarInt = VarInt::from_u32(21);
/// A greeting has the names of a few members.
const GREETING_BYTES: usize = 16 << 10;
/// Longest wait of a leaf for its turn. Then the hub closes the connection, and the leaf dials again.
pub(super) const TURN_WAIT: Duration = Duration::from_mins(1);
/// Time for a greeting, or for a row with few things, to cross.
pub(super) const ROW_WAIT: Duration = Duration::from_secs(10);
/// Time for a large share to reach the leaf. The largest one takes about that long at 56 kbit/s.
pub(crate) const SHARE_WAIT: Duration = Duration::from_mins(2);
/// A turn ends after this time, also when the leaf has more to exchange. A slow line thus delays the others only briefly.
const TURN_TIME: Duration = Duration::from_secs(5);
/// A turn ends when the lane of shadows and retained messages was silent for this long, or for three round trips.
const QUIET: Duration = Duration::from_millis(100);
/// Pause of a refused leaf before its next dial, which costs the hub a handshake.
pub(super) const REFUSED_PAUSE: Duration = Duration::from_secs(3);
/// Unacknowledged bytes that the hub keeps for one leaf: 5 MB a second at a round trip of 100 ms.
const SEND_WINDOW_BYTES: u64 = 512 << 10;

/// The place of one leaf among those in their first exchange.
pub(crate) struct Turn(OwnedSemaphorePermit);

/// A connection that may become a link.
pub(crate) struct Admitted {
    pub(crate) role: Role,
    pub(crate) turn: Option<Turn>,
    /// Must live as long as the link.
    pub(crate) claim: Option<Claim>,
}

/// The code of the close, and the reason.
struct Refused(VarInt, String);

impl From<String> for Refused {
    fn from(why: String) -> Self {
        Self(CLOSED_LEAF_REFUSED, why)
    }
}

/// `None`: the connection is closed.
pub(crate) async fn admit(
    context: &Context,
    peer: &Identity,
    connection: &Connection,
    dialled: bool,
) -> Option<Admitted> {
    let name = &peer.name;
    let is_leaf = peer.kind == IdentityKind::Leaf;
    let admitted = match &context.config.hub {
        Some(_) if is_leaf => {
            Err(format!("{name} answers at this address, and is a leaf too").into())
        }
        Some(_) => uplink::greet(context, peer, connection)
            .await
            .map(|(row, claim)| Admitted { role: Role::Hub(row), turn: None, claim: Some(claim) })
            .map_err(Refused::from),
        None if is_leaf && dialled => {
            Err(format!("{name} is a leaf, and only dials its hub").into())
        }
        None if is_leaf => welcome(context, peer, connection).await,
        None if context.sink.leaf(tls::node_id(peer)).is_some() => Err(Refused::from(format!(
            "{name} is a leaf now; run the join command that `outpost leaf line {name}` prints at its hub"
        ))),
        None => Ok(Admitted { role: Role::Member, turn: None, claim: None }),
    };
    let Refused(code, why) = match admitted {
        Ok(admitted) => return Some(admitted),
        Err(refused) => refused,
    };
    let code = match connection.close_reason() {
        Some(ConnectionError::ApplicationClosed(close)) => close.error_code,
        Some(_) => return None,
        None => {
            // Each leaf that looks for its hub knocks at the other members too.
            if code == CLOSED_LEAF_REFUSED && !context.has_uplink() {
                context.leaves.refused.fetch_add(u64::from(is_leaf), Relaxed);
                context.refuse(connection.remote_address(), &why);
            }
            connection.close(code, why.as_bytes());
            code
        }
    };
    if dialled && code == CLOSED_LEAF_WAITS {
        context.with_search(Search::handle_wait);
    }
    if dialled && [CLOSED_LEAF_REFUSED, CLOSED_LEAF_WAITS].contains(&code) {
        sleep(REFUSED_PAUSE).await;
    }
    None
}

/// The reason for which the other side has refused this leaf, or this member as a leaf.
pub(crate) fn refusal(context: &Context, connection: &Connection) -> Option<String> {
    let is_leaf = context.config.hub.is_some();
    match connection.close_reason()? {
        ConnectionError::ApplicationClosed(close)
            if is_leaf || close.error_code == CLOSED_LEAF_REFUSED =>
        {
            let why = cluster::reason(&String::from_utf8_lossy(&close.reason));
            Some(format!("refused at {}: {why}", connection.remote_address()))
        }
        _ => None,
    }
}

/// Describes a frame that links handle themselves, unless a peer with this role may send it. The frames for the node
/// are listed in [`outpost_membership::leaf::crosses`].
pub(crate) fn forbidden(role: &Role, kind: u8) -> Option<&'static str> {
    match (role, kind) {
        (Role::Leaf(_) | Role::Hub(_), SIGNAL | GOSSIP) => Some("a route"),
        (Role::Leaf(_), EVICTION) => Some("an eviction"),
        (Role::Leaf(_), DUPLICATE) => Some("a notice of a second node with this name"),
        _ => None,
    }
}

/// Counts something that the peer has sent and the link does not carry.
pub(crate) fn note_dropped(context: &Context, link: &LinkHandle, what: &str) {
    let peer = link.peer();
    if matches!(peer.role, Role::Leaf(_)) {
        context.sink.dropped_from_leaf(peer.id, what);
    } else {
        bump(&context.counters.bad_frames);
        tracing::debug!(hub = %peer.name, "dropped {what}");
    }
}

impl Turn {
    /// Keeps the turn until the first exchange is over. Dropping the result ends the turn too.
    pub(crate) fn hold_while_busy(self, link: &LinkHandle) -> JoinSet<()> {
        let link = link.clone();
        let mut task = JoinSet::new();
        task.spawn(async move {
            let began = Instant::now();
            let mut before = u64::MAX;
            while let Some(left) = TURN_TIME.checked_sub(began.elapsed()) {
                sleep((link.quality().rtt * 3).max(QUIET).min(left)).await;
                let sync = &link.counters().lanes()[Lane::Sync.index()];
                let frames = sync.frames_in + sync.frames_out;
                if std::mem::replace(&mut before, frames) == frames {
                    break;
                }
            }
            drop(self.0);
        });
        task
    }
}

/// The hub's side.
async fn welcome(
    context: &Context,
    peer: &Identity,
    connection: &Connection,
) -> Result<Admitted, Refused> {
    // Each leaf has at most one place in the queue.
    let _place = context.leaves.table.answered(tls::node_id(peer)).ok_or_else(|| {
        format!("an earlier connection of leaf {} still waits for its turn", peer.name)
    })?;
    let greeting = greeting(peer, connection).await?;
    if greeting.things.is_none() {
        return Err(context.older_peers.note(&peer.name, None).into());
    }
    let taken = context.sink.take_leaf(tls::node_id(peer), greeting.clone()).await;
    taken.map_err(|why| Refused(CLOSED_LEAF_WAITS, why))?;
    own_leaf(context, peer)?;
    let turn = wait_for_turn(context, connection).await?;
    // Read again, because the row may have changed during the wait.
    let row = own_leaf(context, peer)?;
    if context.leaves.table.peer(row.id(), &row.name).is_none() {
        let hub = &row.hub;
        let max = context.config.limits.leaves_max;
        return Err(format!("hub {hub} is full with {max} leaves (cluster.leaves_max)").into());
    }
    connection.set_send_window(SEND_WINDOW_BYTES);
    let welcome = Welcome::new(&row, &greeting, context.sink.time_for_leaves_ms());
    let answer = serde_json::to_vec(&welcome).expect("texts and numbers");
    let is_large = welcome.row.share.is_large();
    let send = async {
        let to = transfer::send(connection, &answer).await?;
        if is_large {
            // The leaf opens its lanes only when it has the row, so their time-outs must not begin earlier.
            to.stopped().await?;
        }
        Ok(())
    };
    let sent =
        within(on_line_of(connection, if is_large { SHARE_WAIT } else { ROW_WAIT }), send).await;
    sent.map_err(|why| format!("leaf {} does not take its share: {why}", peer.name))?;
    Ok(Admitted { role: Role::Leaf(row), turn: Some(turn), claim: None })
}

async fn greeting(peer: &Identity, connection: &Connection) -> Result<Greeting, String> {
    let receive = async {
        let (_, mut from) = connection.accept_bi().await?;
        Ok(serde_json::from_slice(&read_all(&mut from, GREETING_BYTES).await?)?)
    };
    let greeting = within(on_line_of(connection, ROW_WAIT), receive).await;
    greeting.map_err(|why| format!("leaf {} has sent no valid greeting: {why}", peer.name))
}

fn own_leaf(context: &Context, peer: &Identity) -> Result<Arc<Leaf>, String> {
    let name = &peer.name;
    let me = &context.config.name;
    match context.sink.leaf(tls::node_id(peer)).filter(|row| row.name == *name) {
        None => Err(format!("{me} has no leaf {name}; `outpost leaf add {name}` there adds it")),
        Some(row) if row.hub != *me => Err(format!(
            "the hub of {name} is {}, not {me}; run the join command that `outpost leaf line {name}` prints",
            row.hub
        )),
        Some(row) => Ok(row),
    }
}

async fn wait_for_turn(context: &Context, connection: &Connection) -> Result<Turn, String> {
    let leaves = &context.leaves;
    leaves.waiting.fetch_add(1, Relaxed);
    let permit = tokio::select! {
        permit = timeout(TURN_WAIT, Arc::clone(&leaves.turns).acquire_owned()) => permit.ok().and_then(Result::ok),
        _ = connection.closed() => None,
    };
    leaves.waiting.fetch_sub(1, Relaxed);
    permit.map(Turn).ok_or_else(|| {
        "the hub is busy with other leaves that have returned (cluster.leaf_syncs_max)".to_owned()
    })
}
