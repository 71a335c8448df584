//! The target of a dial task, a seed or a member: its current address, and the need for a link to it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use outpost_model::NodeId;
use tokio::time::timeout;

use crate::cluster::Context;
use crate::stats::SeedStatus;
use crate::usage::Transport;

const RESOLVE_TIME_MAX: Duration = Duration::from_secs(5);

/// Shared by the dial tasks of a node.
#[derive(Default)]
pub(crate) struct Targets {
    /// The address of each seed, and the time of its look-up.
    seeds: Mutex<BTreeMap<String, (SocketAddr, Instant)>>,
    reports: Mutex<BTreeMap<String, SeedStatus>>,
    /// Members that are being dialled.
    absent: AtomicU64,
}

pub(super) enum Target {
    /// A configured `host:port`.
    Seed(String),
    Member(NodeId),
}

/// The results of the last attempts with a target.
#[derive(Default)]
pub(super) struct Findings {
    /// The node that answered.
    pub(super) node: Option<NodeId>,
    /// That node has link protocol 1, and answers no probes.
    pub(super) is_legacy: bool,
    pub(super) is_udp_silent: bool,
    /// Successive connections that the target closed because this node is evicted.
    pub(super) evicted_closes: u32,
    pub(super) failures: BTreeMap<Transport, String>,
}

/// Counts a member as absent until dropped.
pub(super) struct Absence<'a>(&'a Targets);

impl Target {
    pub(super) fn seed(&self) -> Option<&str> {
        match self {
            Self::Seed(seed) => Some(seed),
            Self::Member(_) => None,
        }
    }

    /// The last known UDP address. A member has none when it cannot be dialled, or when a seed's task dials it.
    pub(super) fn addr(&self, context: &Context) -> Option<SocketAddr> {
        match self {
            Self::Seed(seed) => context.targets.seeds().get(seed).map(|(addr, _)| *addr),
            Self::Member(id) if context.members.is_forgotten(*id) => None,
            Self::Member(id) => {
                let addr = context.members.get(*id)?.member.addr;
                let is_seed = context.targets.seeds().values().any(|(seed, _)| *seed == addr);
                (!is_seed && !addr.ip().is_unspecified() && addr != context.advertised)
                    .then_some(addr)
            }
        }
    }

    /// Looks up the name of a seed, unless its address is younger than `age_max`. A failure keeps the old address.
    pub(super) async fn resolve(&self, context: &Context, age_max: Duration) {
        let Self::Seed(seed) = self else { return };
        let old = context.targets.seeds().get(seed).copied();
        if old.is_some_and(|(_, at)| at.elapsed() < age_max) {
            return;
        }
        match (look_up(context, seed).await, old) {
            (Ok(addr), _) | (Err(_), Some((addr, _))) => {
                context.targets.seeds().insert(seed.clone(), (addr, Instant::now()));
            }
            (Err(why), None) => {
                if context.targets.seed_status(seed).error.is_none() {
                    tracing::warn!(%seed, "no link yet: {why}");
                }
                context.targets.report(seed, false, Some(why.clone()));
                context.note_seed(seed, Some((None, why)));
            }
        }
    }

    /// The member that this target stands for. Of several at the address of a seed, a linked one counts.
    pub(super) fn member(&self, context: &Context) -> Option<NodeId> {
        if let Self::Member(id) = self {
            return Some(*id);
        }
        let addr = self.addr(context)?;
        let there =
            context.members.all().into_iter().filter(|(_, known)| known.member.addr == addr);
        there.map(|(id, _)| id).max_by_key(|id| context.links.is_linked(*id))
    }

    /// Whether to dial. UDP also replaces a tunnel that this node opened; TLS is tried only while UDP is silent.
    pub(super) fn needs(
        &self,
        transport: Transport,
        findings: &Findings,
        context: &Context,
    ) -> bool {
        let link_to = |id| context.links.get(id);
        let answered = match self {
            Self::Member(_) if self.addr(context).is_none() => return false,
            Self::Member(_) => None,
            Self::Seed(_) => findings.node.and_then(link_to),
        };
        let link = answered.or_else(|| self.member(context).and_then(link_to));
        match transport {
            Transport::Udp => link.is_none_or(|link| {
                link.peer().dialled
                    && context.tunnels.transport(&link.shared().connection) == Transport::Tls
            }),
            Transport::Tls => link.is_none() && findings.is_udp_silent,
        }
    }

    /// Each seed has a budget of its own, and all members share one. A node that relays reach gets half its share.
    pub(super) fn sharers(&self, context: &Context) -> u64 {
        let sharers = match self {
            Self::Seed(_) => 1,
            Self::Member(_) => context.targets.absent.load(Ordering::Relaxed),
        };
        let is_relayed = self.member(context).is_some_and(|id| context.mesh.is_relayed(id));
        if is_relayed { 2 * sharers } else { sharers }
    }
}

impl Targets {
    pub(crate) fn seed_status(&self, seed: &str) -> SeedStatus {
        let reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        let untried = || SeedStatus { seed: seed.to_owned(), linked: false, error: None };
        reports.get(seed).cloned().unwrap_or_else(untried)
    }

    pub(super) fn report(&self, seed: &str, linked: bool, error: Option<String>) {
        let mut reports = self.reports.lock().unwrap_or_else(PoisonError::into_inner);
        reports.insert(seed.to_owned(), SeedStatus { seed: seed.to_owned(), linked, error });
    }

    pub(super) fn begin_absence(&self) -> Absence<'_> {
        self.absent.fetch_add(1, Ordering::Relaxed);
        Absence(self)
    }

    fn seeds(&self) -> MutexGuard<'_, BTreeMap<String, (SocketAddr, Instant)>> {
        self.seeds.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Absence<'_> {
    fn drop(&mut self) {
        self.0.absent.fetch_sub(1, Ordering::Relaxed);
    }
}

async fn look_up(context: &Context, seed: &str) -> Result<SocketAddr, String> {
    let found = match timeout(RESOLVE_TIME_MAX, tokio::net::lookup_host(seed)).await {
        Ok(Ok(found)) => found.collect::<Vec<_>>(),
        Ok(Err(why)) => return Err(format!("the name cannot be resolved: {why}")),
        Err(_) => return Err("the name cannot be resolved: no answer".to_owned()),
    };
    let same_family = found.iter().find(|addr| addr.is_ipv4() == context.bound.is_ipv4());
    same_family.or(found.first()).copied().ok_or_else(|| "the name has no address".to_owned())
}
