//! The keys of `[cluster]`.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use super::schema::Rule::Range;
use super::schema::section;

section! {
    /// The node's peers.
    pub struct Cluster {
        /// The cluster's name. Nodes connect only to nodes with the same cluster name.
        pub name: String = "outpost".into();
        /// UDP address and port for QUIC between nodes. On loopback only nodes of this machine can connect.
        pub bind: SocketAddr = SocketAddr::from((Ipv4Addr::LOCALHOST, 17447));
        /// Address and port at which other nodes dial this one, when they differ from `bind`. Leave it out at a site
        /// behind NAT: a node bound to 0.0.0.0 is then dialled only by nodes that have it as a seed.
        pub advertise: Option<SocketAddr> = None;
        /// TCP address and port for links over TLS, from sites whose UDP is blocked; usually "0.0.0.0:443". Left out:
        /// no TCP port is opened.
        pub tls_bind: Option<SocketAddr> = None;
        /// TCP port that is tried when a node does not answer over UDP. Left out: 443, except for loopback addresses.
        /// 0: UDP only.
        pub tls_port: Option<u16> = None;
        /// `none` for a direct connection to other nodes, or the address of another proxy. Left out: as in `[proxy]`.
        pub proxy: Option<String> = None;
        /// Seconds between pings on an idle link. Left out: the other node's setting, or 20; of two settings the
        /// dialling node's applies. Lower: more bytes; higher: a NAT may drop the flow, and messages to the site then
        /// wait for its next packet.
        pub keep_alive_s: Option<u32> = None, if Range(1, 3_600);
        /// `host:port` of nodes to contact first. One reachable node is enough. Without seeds the node waits for others
        /// to connect.
        pub seeds: Vec<String> = Vec::new();
        /// Name of the first hub. It makes this node a leaf, which links to one member at a time and holds only its share.
        /// `outpost leaf join` sets it.
        pub hub: Option<String> = None;
        /// At a leaf: QoS 0 messages for the hub wait on disk while the link is down. They may fill fifteen sixteenths of
        /// the outbox, or half of a configured limit.
        /// `false`: such messages are lost.
        pub keep_qos0: bool = true;
        /// At a leaf: the node uses the time of its hub when the machine's clock differs by more than 10 s, unless
        /// systemd-timesyncd has set that clock. Turn it off where another service keeps the clock right.
        pub hub_time: bool = true;
        /// At a leaf: further sections that `outpost config push --site` may set, of `hardware`, `sink`, `watch` and `history`.
        /// With `hardware` the cloud drives the pins of this machine, and with `sink` it can read the node's files.
        pub allow_push: Vec<String> = Vec::new();
        /// The clients with one of these roles have the mount point `NAME/`, with the name of this node. So many sites can use the
        /// same topics, and one push of `[security]`. The mount point of a `[[security.role]]` goes first.
        pub mount_roles: Vec<String> = Vec::new();
        /// At a leaf: a push is taken back when the link is down for this long in sum, before it has worked for this long
        /// without a break. Lower: a short outage takes a good push back; higher: a bad push cuts the site off for longer.
        pub push_trial_s: u32 = 300, if Range(5, 86_400);
        /// `host:port` at which leaves dial this member. It may be a host name or a load balancer. Left out: `advertise`, or
        /// `bind` if that is one address. A member without any of them takes over no leaves.
        pub leaf_address: Option<String> = None;
        /// Work that this hub takes from one leaf in a second. A message counts 1, any other frame 10, and each further 1,000
        /// bytes 1 more. Above the limit the hub reads that leaf's link more slowly, and drops nothing. Metric:
        /// `outpost_cluster_leaves_slowed_total`.
        pub leaf_work_per_s: u64 = 100_000, if Range(100, 100_000_000);
        /// Links to other members at once. Further members are reached over relays. Leaves do not count.
        /// Metric: `outpost_cluster_handshakes_refused_total`.
        pub links_max: usize = 256, if Range(1, 1_024);
        /// Leaves that this node accepts as their hub; 0: none. Higher: more memory, and a longer return of the fleet
        /// after an outage. Metrics: `outpost_cluster_leaves`, `outpost_cluster_leaves_refused_total`.
        pub leaves_max: usize = 2_000, if Range(0, 10_000);
        /// Leaves that compare their share with this hub at once, after their link has come up. Others wait.
        /// Lower: a fleet returns more slowly; higher: its return delays this node's clients. Metric:
        /// `outpost_cluster_leaves_waiting`.
        pub leaf_syncs_max: usize = 32, if Range(1, 1_024);
        /// States that `node.data_dir` survives the loss of this machine. It ends the warning that a hub has the only
        /// copy of the messages that wait for its leaves.
        pub replicated_disk: bool = false;
        /// Client ids that belong to this node alone, such as `["homeassistant", "zigbee2mqtt-*"]`. A final `*` stands for
        /// any rest. The session of such a client never moves, and the same id at another node is another client.
        pub local_clients: Vec<String> = Vec::new();
        /// Hands the persistent sessions to another member at an orderly stop, so that clients find them there. Turn it off
        /// where devices reach only this node and must find their sessions after a start without a link. A site never hands over.
        pub handover: bool = true;
        /// A node that has finished `outpost drain --leave` joins the cluster again at its next start. For platforms that keep the disk of
        /// a removed member, and start a member on that disk when the cluster grows. `false`: the node stays out until `outpost drain --stop`.
        pub rejoin: bool = false;
        /// The cluster's CA certificate (PEM).
        pub ca: Option<PathBuf> = None;
        /// This node's certificate (PEM), issued by that CA.
        pub cert: Option<PathBuf> = None;
        /// Key of that certificate (PEM). Only the node's user should be able to read it.
        pub key: Option<PathBuf> = None;
        /// Key of the CA (PEM), only on nodes that admit new nodes and renew certificates. Read access to this key is enough to create nodes.
        pub ca_key: Option<PathBuf> = None;
        /// Renews this node's certificate from half of its life, with a new key, at a node that has `ca_key`. The result is
        /// `cluster-certificate.pem` in the data directory. `false`: for certificates that another program renews.
        pub renew: bool = true;
        /// On a node with `ca_key`: days after its end in which a certificate is still renewed. Lower: a gateway that was
        /// switched off for longer needs a new token; higher: an old key that has leaked is useful for longer.
        pub renew_expired_days: u32 = 365, if Range(0, 3_650);
        /// Links detect moderate random loss by themselves. Set this for heavier loss: the speed then follows only the
        /// arrival of packets (BBR instead of CUBIC). On a shared link such traffic takes more than its share.
        pub lossy_links: bool = false;
        /// Keeps a second copy of this member's store at another member, and the copy of another member here. A member that
        /// starts with an empty disk fetches its copy. Turn it off on a metered link or a small disk. Sites, leaves and nodes
        /// with `durability = "memory"` take no part. Metrics: `outpost_copy_behind_seconds`, `outpost_copy_sent_bytes_total`.
        pub copy: bool = true;
        /// Forwards the traffic of nodes that have no link to each other. Turn it off at a site with a metered link and
        /// several links; the site still uses other nodes as relays.
        pub relay: bool = true;
        /// Bytes of other nodes that wait in memory for one lane of one link. Beyond this the busiest origin has to send
        /// again, and its QoS 0 is dropped. Metrics: `outpost_cluster_relay_queued_bytes`,
        /// `outpost_cluster_relay_overflows_total`, `outpost_cluster_relay_dropped_total`.
        pub relay_queue_bytes_max: usize = 32 << 20, if Range(16 << 20, 1 << 30);
        /// Milliseconds that a SUBACK waits until the linked nodes have the filter. A node that misses this time is not
        /// waited for until it answers in time again. Lower: a subscriber can miss the first messages from a distant
        /// site; higher: a cut delays subscribers longer. 0: no wait. Metrics: `outpost_peers_late`,
        /// `outpost_peers_subacks_unconfirmed_total`.
        pub subscribe_wait_ms: u32 = 1_000, if Range(0, 8_000);
        /// Fixed interest: messages that this node keeps for other nodes, even before its first link and for
        /// subscriptions that are made during a cut.
        pub interest: Vec<ClusterInterest> = Vec::new();
    }
}

section! {
    /// Topics that other nodes always get, as if each had a persistent subscriber.
    pub struct ClusterInterest {
        /// Names of the nodes that subscribers connect to. Each of them is sent every matching message.
        pub nodes: Vec<String> = Vec::new();
        /// Topic filters. A share group needs its whole filter, such as `$share/workers/jobs/#`.
        pub filters: Vec<String> = Vec::new();
    }
}
