//! A leaf's side of its link: it dials all members that take leaves, and links to one at a time.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use outpost_flow::redial::Search;
use outpost_membership::leaf::placement::Welcome;
use outpost_membership::leaf::{LEAF_ROW_BYTES_MAX, Leaf};
use outpost_model::NodeId;
use outpost_security::identity::Identity;
use outpost_system::beat;
use quinn::Connection;
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{timeout, timeout_at};

use super::link::{REFUSED_PAUSE, ROW_WAIT, SHARE_WAIT, TURN_WAIT};
use super::transfer::{TransferError, read_all, send, within};
use crate::cluster::Context;
use crate::dial::on_line_of;
use crate::{dial, tls};

/// Interval at which a leaf without a link reads the addresses of the members.
const LOOK_AGAIN: Duration = beat::BEAT;

#[derive(Default)]
pub(crate) struct Uplink {
    /// The member that is being greeted or is linked, and the number of such connections. Two of them are a change of the path.
    claimed: watch::Sender<(Option<NodeId>, usize)>,
    search: Mutex<Search>,
}

/// Keeps other members out until it is dropped.
pub(crate) struct Claim(watch::Sender<(Option<NodeId>, usize)>);

impl Drop for Claim {
    fn drop(&mut self) {
        self.0.send_modify(|(_, count)| *count -= 1);
    }
}

impl Context {
    /// Whether time matters more than bytes in the search for a link.
    pub(crate) fn is_searching(&self) -> bool {
        let is_urgent = || self.with_search(|search, now_ms| search.is_urgent(now_ms));
        self.links.is_isolated() && (self.config.hub.is_none() || is_urgent())
    }

    /// Whether this node is a leaf with a link, and so dials no other member.
    pub(crate) fn has_uplink(&self) -> bool {
        self.config.hub.is_some() && !self.links.is_isolated()
    }

    pub(crate) fn with_search<T>(&self, act: impl FnOnce(&mut Search, u64) -> T) -> T {
        let mut search = self.leaves.uplink.search.lock().unwrap_or_else(PoisonError::into_inner);
        act(&mut search, self.started.elapsed().as_millis() as u64)
    }
}

/// Dials the addresses that the last hub has named, beside the seeds.
pub(crate) async fn dial_hubs(context: Arc<Context>) {
    let mut tasks = JoinSet::new();
    let mut running = BTreeMap::<String, AbortHandle>::new();
    let mut link_changes = context.links.changes();
    loop {
        if let Some(Err(error)) = tasks.try_join_next()
            && error.is_panic()
        {
            std::panic::resume_unwind(error.into_panic());
        }
        if context.has_uplink() {
            _ = link_changes.changed().await;
            continue;
        }
        let mut names = context.sink.hub_addresses();
        names.retain(|name| !context.config.seeds.contains(name));
        running.retain(|name, task| {
            if !names.contains(name) {
                task.abort();
                context.targets.seeds.remove(name);
            }
            names.contains(name)
        });
        for name in names {
            let task = || tasks.spawn(dial::seed(Arc::clone(&context), name.clone()));
            running.entry(name.clone()).or_insert_with(task);
        }
        _ = timeout_at(beat::next(LOOK_AGAIN), link_changes.changed()).await;
    }
}

/// Greets a member, and takes the row with which it answers.
pub(super) async fn greet(
    context: &Context,
    member: &Identity,
    connection: &Connection,
) -> Result<(Arc<Leaf>, Claim), String> {
    let claim = claim(context, tls::node_id(member)).await.ok_or("this leaf has another hub")?;
    let share = context.sink.own_share().unwrap_or_default();
    let greeting = context.sink.greeting().with_share(&share);
    let greeting = serde_json::to_vec(&greeting).expect("texts and numbers");
    let sent = within(on_line_of(connection, ROW_WAIT), send(connection, &greeting)).await;
    sent.map_err(|why| format!("the hub takes no greeting: {why}"))?;
    let (bytes, began) =
        receive(connection).await.map_err(|why| format!("the hub has sent no share: {why}"))?;
    let welcome = serde_json::from_slice::<Welcome>(&bytes).map_err(|why| why.to_string());
    let welcome = welcome.and_then(|it| it.row.check().map(|()| it).map_err(|why| why.to_string()));
    let welcome = welcome.map_err(|why| format!("the share from the hub cannot be used: {why}"))?;
    let welcome = welcome.completed(&share, began.elapsed().as_millis() as u64);
    let row = Arc::new(welcome.row.clone());
    if row.name != context.config.name || row.hub != member.name {
        return Err(format!("{} has sent the share of {} at {}", member.name, row.name, row.hub));
    }
    let is_taken = context.sink.take_welcome(welcome).await;
    is_taken.then_some((row, claim)).ok_or_else(|| "a part of this node is restarting".to_owned())
}

/// Waits for a moment while another member is greeted, because that member may refuse.
async fn claim(context: &Context, member: NodeId) -> Option<Claim> {
    let claimed = &context.leaves.uplink.claimed;
    let mut changes = claimed.subscribe();
    let take = |(by, count): &mut (Option<NodeId>, usize)| {
        let is_free = *count == 0 || *by == Some(member);
        if is_free {
            *by = Some(member);
            *count += 1;
        }
        is_free
    };
    let wait = async {
        while !claimed.send_if_modified(take) {
            changes.changed().await.ok()?;
        }
        Some(Claim(claimed.clone()))
    };
    timeout(REFUSED_PAUSE, wait).await.ok()?
}

/// The hub's answer, and the time at which it began to arrive.
async fn receive(connection: &Connection) -> Result<(Vec<u8>, Instant), TransferError> {
    let receive = async {
        let (_, mut from) = connection.accept_bi().await?;
        let first_byte = Instant::now();
        Ok((read_all(&mut from, LEAF_ROW_BYTES_MAX).await?, first_byte))
    };
    let mut receive = std::pin::pin!(receive);
    let began = Instant::now();
    loop {
        if let Ok(bytes) = timeout(on_line_of(connection, REFUSED_PAUSE), &mut receive).await {
            return bytes;
        }
        // A hub that has restarted answers this ping with a reset. A hub that is gone acknowledges nothing.
        let received = || connection.stats().udp_rx.datagrams;
        let before = received();
        let _ = connection.send_datagram(bytes::Bytes::new());
        if let Ok(bytes) = timeout(on_line_of(connection, REFUSED_PAUSE), &mut receive).await {
            return bytes;
        }
        if received() == before {
            return Err(TransferError::Silent);
        }
        if began.elapsed() > TURN_WAIT + SHARE_WAIT {
            return Err(TransferError::TimedOut(TURN_WAIT + SHARE_WAIT));
        }
    }
}
