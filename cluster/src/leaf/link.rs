//! The admission of a link between a hub and a leaf, and the frames that such a link does not carry.
//!
//! ```text
//!   leaf ── connects ──► hub: is there a row that names this hub? then the leaf waits for its turn
//!        ◄── the leaf's row, on a stream of its own
//!        ◄── the lanes, as on any link
//! ```

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use outpost_membership::Lane;
use outpost_membership::leaf::{LEAF_ROW_BYTES_MAX, Leaf, Role};
use outpost_membership::wire::{DUPLICATE, EVICTION};
use outpost_mesh::SIGNAL;
use outpost_security::identity::{Identity, IdentityKind};
use quinn::{Connection, ConnectionError, VarInt};
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::cluster::{self, Context};
use crate::sink::LinkHandle;
use crate::stats::bump;
use crate::tls;

/// The reason of this close is shown at the leaf.
const CLOSED_LEAF_REFUSED: VarInt = VarInt::from_u32(20);
/// Longest wait of a leaf for its turn. Then the hub closes the connection, and the leaf dials again.
const TURN_WAIT: Duration = Duration::from_mins(1);
/// Time for the row to reach the leaf.
const ROW_WAIT: Duration = Duration::from_secs(10);
/// A turn ends after this time, also when the leaf has more to exchange. A slow line thus delays the others only briefly.
const TURN_TIME: Duration = Duration::from_secs(5);
/// A turn ends when the lane of shadows and retained messages was silent for this long, or for three round trips.
const QUIET: Duration = Duration::from_millis(100);
/// Pause of a refused leaf before its next dial, which costs the hub a handshake.
const REFUSED_PAUSE: Duration = Duration::from_secs(3);
/// Unacknowledged bytes that the hub keeps for one leaf: 5 MB a second at a round trip of 100 ms.
const SEND_WINDOW_BYTES: u64 = 512 << 10;

/// The place of one leaf among those in their first exchange.
pub(crate) struct Turn(OwnedSemaphorePermit);

/// The role of the peer, and the turn of a leaf. `None`: the connection is closed.
pub(crate) async fn admit(
    context: &Context,
    peer: &Identity,
    connection: &Connection,
    dialled: bool,
) -> Option<(Role, Option<Turn>)> {
    let (name, is_leaf) = (&peer.name, peer.kind == IdentityKind::Leaf);
    let admitted = match &context.config.hub {
        Some(hub) if is_leaf || name != hub => Err(format!(
            "{name} answers at this address, but the hub of this leaf is {hub} (cluster.hub, cluster.seeds)"
        )),
        Some(_) => receive_row(context, connection).await.map(|row| (Role::Hub(row), None)),
        None if is_leaf && dialled => Err(format!("{name} is a leaf, and only dials its hub")),
        None if is_leaf => welcome(context, peer, connection).await,
        None if context.sink.leaf(tls::node_id(peer)).is_some() => Err(format!(
            "{name} is a leaf now; paste the line that `outpost leaf line {name}` prints at its hub"
        )),
        None => Ok((Role::Member, None)),
    };
    let why = match admitted {
        Ok(admitted) => return Some(admitted),
        Err(why) => why,
    };
    if connection.close_reason().is_none() {
        context.leaves.refused.fetch_add(u64::from(is_leaf), Relaxed);
        context.refuse(connection.remote_address(), &why);
        connection.close(CLOSED_LEAF_REFUSED, why.as_bytes());
        if dialled {
            sleep(REFUSED_PAUSE).await;
        }
    } else if dialled && is_refused(connection) {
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
        (Role::Leaf(_) | Role::Hub(_), SIGNAL) => Some("a route"),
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
        let (link, mut task) = (link.clone(), JoinSet::new());
        task.spawn(async move {
            let (began, mut before) = (Instant::now(), u64::MAX);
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

fn is_refused(connection: &Connection) -> bool {
    let reason = connection.close_reason();
    matches!(reason, Some(ConnectionError::ApplicationClosed(close)) if close.error_code == CLOSED_LEAF_REFUSED)
}

/// The hub's side.
async fn welcome(
    context: &Context,
    peer: &Identity,
    connection: &Connection,
) -> Result<(Role, Option<Turn>), String> {
    if tls::protocol(connection).as_deref() != Some(tls::ALPN_LINK) {
        return Err(format!("leaf {} uses link protocol 1", peer.name));
    }
    own_leaf(context, peer)?;
    let turn = wait_for_turn(context, peer, connection).await?;
    // Read again, because the row may have changed during the wait.
    let row = own_leaf(context, peer)?;
    if context.leaves.table.peer(row.id(), &row.name).is_none() {
        let (hub, max) = (&row.hub, context.config.limits.leaves_max);
        return Err(format!("hub {hub} is full with {max} leaves (cluster.leaves_max)"));
    }
    connection.set_send_window(SEND_WINDOW_BYTES);
    let send = async {
        let (mut to, _) = connection.open_bi().await.ok()?;
        to.write_all(&row.encode()).await.ok()?;
        to.finish().ok()
    };
    let sent = timeout(ROW_WAIT, send).await.ok().flatten();
    sent.ok_or_else(|| format!("leaf {} does not take its share", peer.name))?;
    Ok((Role::Leaf(row), Some(turn)))
}

fn own_leaf(context: &Context, peer: &Identity) -> Result<Arc<Leaf>, String> {
    let (name, me) = (&peer.name, &context.config.name);
    match context.sink.leaf(tls::node_id(peer)).filter(|row| row.name == *name) {
        None => Err(format!("{me} has no leaf {name}; `outpost leaf add {name}` there adds it")),
        Some(row) if row.hub != *me => Err(format!(
            "the hub of {name} is {}, not {me}; paste the line that `outpost leaf line {name}` prints",
            row.hub
        )),
        Some(row) => Ok(row),
    }
}

/// Each leaf has at most one place in the queue.
async fn wait_for_turn(
    context: &Context,
    peer: &Identity,
    connection: &Connection,
) -> Result<Turn, String> {
    let leaves = &context.leaves;
    let _place = leaves.table.answered(tls::node_id(peer)).ok_or_else(|| {
        format!("an earlier connection of leaf {} still waits for its turn", peer.name)
    })?;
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

/// The leaf's side.
async fn receive_row(context: &Context, connection: &Connection) -> Result<Arc<Leaf>, String> {
    let receive = async {
        let (_, mut from) = connection.accept_bi().await.ok()?;
        from.read_to_end(LEAF_ROW_BYTES_MAX).await.ok()
    };
    let (mut receive, began) = (std::pin::pin!(receive), Instant::now());
    let bytes = loop {
        if let Ok(bytes) = timeout(REFUSED_PAUSE, &mut receive).await {
            break bytes;
        }
        // A hub that has restarted answers this ping with a reset. A hub that is gone acknowledges nothing.
        let received = || connection.stats().udp_rx.datagrams;
        let before = received();
        let _ = connection.send_datagram(bytes::Bytes::new());
        if let Ok(bytes) = timeout(REFUSED_PAUSE, &mut receive).await {
            break bytes;
        }
        if received() == before || began.elapsed() > TURN_WAIT + ROW_WAIT {
            break None;
        }
    };
    let row = Leaf::decode(&bytes.ok_or("the hub has sent no share")?)
        .map_err(|why| format!("the share from the hub cannot be used: {why}"))?;
    if row.name != context.config.name || Some(&row.hub) != context.config.hub.as_ref() {
        return Err(format!("the hub has sent the share of {} at {}", row.name, row.hub));
    }
    let row = Arc::new(row);
    let is_taken = context.sink.take_own_row(Arc::clone(&row)).await;
    is_taken.then_some(row).ok_or_else(|| "a part of this node is restarting".to_owned())
}
