//! The cluster as one node sees it, and the removal of members.

use crate::Text;
use crate::leaves::{LeafInfo, LeafTally};
use crate::node::Problem;

routes! {
    "Cluster";
    /// Shows the cluster as this node sees it.
    /// A node without a cluster answers 404.
    GetCluster = GET "/api/v1/cluster" for Viewer, loopback {
        answer: ClusterStatus,
        errors: [404],
    }
    /// Makes all nodes forget a node that is permanently gone.
    /// The request is refused while a copy of the node's store may have waiting messages.
    ForgetMember = DELETE "/api/v1/cluster/member" for Admin, loopback {
        query: ForgetQuery,
        answer: Forgotten,
        errors: [404],
    }
    /// Deletes the copies of the earlier disks of a member, with their messages.
    /// The copy of its present disk stays.
    DiscardCopies = DELETE "/api/v1/cluster/copies" for Admin {
        query: DiscardQuery,
        answer: DiscardedCopies,
        errors: [404],
    }
    /// Revokes all certificates of a node.
    /// The body is the revocation list as PEM. Without a body, this node signs a list with `cluster.ca_key`.
    EvictMember = POST "/api/v1/cluster/evict" for Admin {
        query: EvictQuery,
        body: Text,
        body_optional: true,
        answer: Evicted,
        errors: [404],
    }
}

queries! {
    pub struct ForgetQuery {
        pub node: String,
        /// Give up the messages in the copy of the node's store.
        #[serde(default)]
        pub discard: bool,
    }

    pub struct DiscardQuery {
        pub node: String,
    }

    pub struct EvictQuery {
        pub node: String,
        /// Accept a name of which this node has no record.
        #[serde(default)]
        pub force: bool,
    }
}

answers! {
    /// The optional fields are left out while this node takes no part in the cluster.
    pub struct ClusterStatus {
        pub cluster: String,
        /// The name of this node.
        pub name: String,
        /// The id of this node, in hexadecimal.
        pub id: String,
        /// The advertised address. Null while this node takes no part.
        pub address: Option<String>,
        /// The other nodes by name, also those that are away.
        pub members: Vec<Member>,
        /// Only at a leaf: its share. The hub is its only member.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub leaf: Option<LeafInfo>,
        /// Only at a hub. Leaves are not among the members.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub leaves: Option<LeafTally>,
        /// As in `/healthz`.
        pub problems: Vec<Problem>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub incarnation: Option<u64>,
        /// The end of this node's certificate, in seconds since 1970.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub certificate_expires_s: Option<i64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub ca_fingerprint: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub seeds: Option<Vec<Seed>>,
        /// The known links, each as the names of its two ends.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub links: Option<Vec<[String; 2]>>,
        /// Names that two live nodes use.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub twins: Option<Vec<Twin>>,
        /// Connections refused because of such a name.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub refused_twins: Option<u64>,
        /// Moves of links that this node dials, from a path that loses packets to another path.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub path_switches: Option<u64>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub counters: Option<ClusterCounters>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub evicted: Option<Vec<Eviction>>,
    }

    pub struct Member {
        pub name: String,
        pub id: String,
        /// The address to dial, if known.
        pub address: Option<String>,
        /// `alive` or `down`.
        pub state: String,
        pub incarnation: u64,
        /// Whether this node has a direct link to the member.
        pub linked: bool,
        /// Whether messages reach the member, over a link or over relays.
        pub reachable: bool,
        /// The relays on the way, the nearest first.
        pub via: Vec<String>,
        /// Bytes of other nodes that wait here for the link.
        pub relay_queued_bytes: usize,
        pub rtt_ms: Option<f64>,
        /// The link loses packets without being full.
        pub lossy: bool,
        /// The last change of `state` or `linked`.
        #[cfg_attr(feature = "openapi", schema(value_type = u64))]
        pub since_wall_ms: Option<u64>,
        pub lanes: Vec<Lane>,
        /// Frames refused because a queue was full.
        pub refused_full: u64,
        /// `udp` or `tls`.
        pub transport: Option<String>,
        pub wire: WireUsage,
        /// The member's outbox on this node.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub owed: Option<Outbox>,
        /// The messages on the member's own disk, at its last count.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub on_its_disk: Option<Waiting>,
        /// Whether the member has the access rules of this node.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub same_rules: Option<bool>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub shadows_quarantined: Option<ShadowsQuarantined>,
    }

    /// The way to a member. The fields are those of `Member`.
    pub struct MemberPath {
        pub name: String,
        pub state: String,
        pub linked: bool,
        pub reachable: bool,
        pub via: Vec<String>,
        pub since_wall_ms: Option<u64>,
        pub owed: Option<Outbox>,
    }

    /// The traffic of one lane of a link since the start.
    pub struct Lane {
        /// `control`, `events`, `sync` or `express`.
        pub lane: String,
        /// Before compression.
        pub bytes_out: u64,
        pub frames_out: u64,
        pub bytes_in: u64,
        pub frames_in: u64,
        pub queued_bytes: usize,
    }

    /// The IP bytes of a member's links.
    pub struct WireUsage {
        pub bytes_out: u64,
        pub bytes_in: u64,
        /// The latest day first.
        pub days: Vec<DayUsage>,
    }

    pub struct DayUsage {
        /// Midnight in UTC.
        pub start_wall_ms: u64,
        pub bytes_out: u64,
        pub bytes_in: u64,
    }

    pub struct Outbox {
        pub messages: u64,
        pub bytes: u64,
        /// Null without messages.
        pub oldest_wall_ms: Option<u64>,
    }

    /// This node ignores the shadows of a member for a while.
    pub struct ShadowsQuarantined {
        pub reason: String,
        pub left_s: u64,
    }

    pub struct Seed {
        /// `host:port`, as configured.
        pub seed: String,
        pub linked: bool,
        /// The failure of the last dial, while there is no link.
        pub error: Option<String>,
    }

    pub struct Twin {
        pub name: String,
        /// The address of the linked node.
        pub linked: Option<String>,
        /// The address of the refused node.
        pub refused: Option<String>,
        pub since_wall_ms: u64,
    }

    /// Counts since the start.
    pub struct ClusterCounters {
        pub refused_handshakes: u64,
        pub links_opened: u64,
        pub links_lost: u64,
        pub links_timed_out: u64,
        pub link_panics: u64,
        pub bad_frames: u64,
        pub joins_granted: u64,
        pub joins_refused: u64,
    }

    pub struct Eviction {
        pub name: String,
        /// The lowest valid generation of certificates with this name.
        pub generation: u32,
        pub since_wall_ms: i64,
        /// A new node has this name now.
        pub replaced: bool,
        /// The revocation list as PEM.
        pub crl: String,
    }

    pub struct DiscardedCopies {
        pub copies: u64,
        /// The members that have not answered. They keep their copies.
        pub unanswered: Vec<String>,
    }

    pub struct Forgotten {
        /// Messages for the node that were dropped here.
        pub dropped: usize,
        /// Messages that are held for the node's clients.
        pub held: u64,
        /// Whether the other nodes get the order too.
        pub spreads: bool,
        /// The messages on the node's own disk, at its last count. They are lost. Null when no count is known.
        #[serde(default)]
        pub on_its_disk: Option<Waiting>,
    }

    /// Messages that wait on the disk of one node, once for each queue.
    #[derive(Copy, Eq)]
    pub struct Waiting {
        /// For persistent sessions and bridges.
        pub sessions: u64,
        /// For rules, sinks and share groups.
        pub feeds: u64,
        /// For other nodes, and for the clients of lost nodes.
        pub nodes: u64,
    }

    pub struct Evicted {
        pub generation: u32,
        /// Messages for the node that were dropped here. Null while the node is still reachable.
        pub dropped: Option<usize>,
    }
}

impl Waiting {
    pub fn messages(self) -> u64 {
        self.sessions.saturating_add(self.feeds).saturating_add(self.nodes)
    }
}

impl std::fmt::Display for Waiting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { sessions, feeds, nodes } = self;
        write!(
            f,
            "waiting messages for sessions: {sessions}, for rules, sinks and share groups: {feeds}, for other nodes: {nodes}"
        )
    }
}

impl Member {
    pub fn path(&self) -> MemberPath {
        MemberPath {
            name: self.name.clone(),
            state: self.state.clone(),
            linked: self.linked,
            reachable: self.reachable,
            via: self.via.clone(),
            since_wall_ms: self.since_wall_ms,
            owed: self.owed.clone(),
        }
    }
}
