//! The target of a dial task, a seed or a member: its current address, and the need for a link to it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};

use outpost_model::NodeId;

use super::seed_table::SeedTable;
use crate::cluster::Context;
use crate::proxy::Proxied;
use crate::usage::Transport;

/// Shared by the dial tasks of a node.
#[derive(Default)]
pub(crate) struct Targets {
    pub(crate) seeds: SeedTable,
    /// Members that are being dialled.
    absent: AtomicU64,
    /// At a leaf: held by a dial that is slow, and makes progress.
    pub(super) line: tokio::sync::Mutex<()>,
}

pub(super) enum Target {
    /// One address of a configured `host:port`.
    Seed {
        name: String,
        addr: SocketAddr,
    },
    Member(NodeId),
}

/// The results of the last attempts with a target.
#[derive(Default)]
pub(super) struct Findings {
    /// The node that answered.
    pub(super) node: Option<NodeId>,
    pub(super) is_udp_silent: bool,
    /// This node itself answered.
    pub(super) is_own: bool,
    /// Successive connections that the target closed because this node is evicted.
    pub(super) evicted_closes: u32,
    pub(super) failures: BTreeMap<Transport, super::DialFailure>,
}

/// Counts a member as absent until dropped.
pub(super) struct Absence<'a>(&'a Targets);

impl Target {
    pub(super) fn seed(&self) -> Option<&str> {
        match self {
            Self::Seed { name, .. } => Some(name),
            Self::Member(_) => None,
        }
    }

    /// The last known UDP address. A member has none when it cannot be dialled, or when a seed's task dials it.
    pub(super) fn addr(&self, context: &Context) -> Option<SocketAddr> {
        match self {
            Self::Seed { addr, .. } => Some(*addr),
            Self::Member(id) if context.is_no_member(*id) => None,
            Self::Member(id) => {
                let addr = context.members.get(*id)?.member.addr;
                let is_seed = context.targets.seeds.contains(addr);
                (!is_seed && !addr.ip().is_unspecified() && addr != context.advertised)
                    .then_some(addr)
            }
        }
    }

    /// The way through a proxy. `None`: the target is dialled directly.
    pub(super) fn proxied<'a>(&self, context: &'a Context) -> Option<Proxied<'a>> {
        let dialer = &context.config.dialer;
        let tls_port = context.config.tls_port;
        match self {
            Self::Seed { name, .. } => Proxied::to(dialer, name, tls_port),
            Self::Member(_) => Proxied::to(dialer, &self.addr(context)?.to_string(), tls_port),
        }
    }

    /// Whether this is an address of a seed that also has addresses in the IP version of `cluster.bind`.
    pub(super) fn is_of_second_version(&self, context: &Context) -> bool {
        let Self::Seed { name, addr } = self else { return false };
        let is_first = |addr: &SocketAddr| addr.is_ipv4() == context.bound.is_ipv4();
        !is_first(addr) && context.targets.seeds.addresses(name).iter().any(is_first)
    }

    /// Whether this is an address that only a tunnel could reach, of a seed that has a link already. The address
    /// probably belongs to the linked node, unless a member advertises it.
    pub(super) fn is_spare(&self, context: &Context) -> bool {
        let Self::Seed { name, addr } = self else { return false };
        !context.udp.reaches(*addr)
            && self.proxied(context).is_none()
            && context.targets.seeds.standing(name).linked > 0
            && self.member(context).is_none()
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
            Self::Seed { .. } if self.is_spare(context) => return false,
            Self::Seed { .. } => findings.node.and_then(link_to),
        };
        let link = answered.or_else(|| self.member(context).and_then(link_to));
        if link.is_none() && context.has_uplink() {
            return false;
        }
        if self.proxied(context).is_some() {
            return transport == Transport::Tls && link.is_none();
        }
        match transport {
            Transport::Udp => link.is_none_or(|link| {
                link.peer().dialled
                    && context.tunnels.transport(&link.shared().connection) == Transport::Tls
            }),
            Transport::Tls => link.is_none() && findings.is_udp_silent,
        }
    }

    /// Each address of a seed has a budget of its own, and all members share one. A node that relays reach gets half its share.
    pub(super) fn sharers(&self, context: &Context) -> u64 {
        let sharers = match self {
            Self::Seed { .. } => 1,
            Self::Member(_) => context.targets.absent.load(Ordering::Relaxed),
        };
        let is_relayed = self.member(context).is_some_and(|id| context.mesh.is_relayed(id));
        if is_relayed { 2 * sharers } else { sharers }
    }
}

impl Targets {
    pub(super) fn begin_absence(&self) -> Absence<'_> {
        self.absent.fetch_add(1, Ordering::Relaxed);
        Absence(self)
    }
}

impl Drop for Absence<'_> {
    fn drop(&mut self) {
        self.0.absent.fetch_sub(1, Ordering::Relaxed);
    }
}
