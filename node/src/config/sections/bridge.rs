//! The keys of `[[bridge]]`.

use std::path::PathBuf;

use crate::config::schema::Rule::{Range, Required};
use crate::config::schema::{choice, section};

section! {
    /// A bridge to another MQTT broker.
    pub struct Bridge {
        /// Name of the bridge: 1 to 63 of a-z, 0-9 and -. The bridge's queue belongs to this name. After a change, the
        /// old queue stays on disk until you drop it.
        pub name: String = String::new(), if Required;
        /// Address of the other broker: `mqtt://host:1883` or, with TLS, `mqtts://host:8883`. The port may be left out.
        pub address: String = String::new(), if Required;
        /// Topics that cross the bridge.
        pub topic: Vec<BridgeTopic> = Vec::new();
        /// Protocol of the other broker. With 3.1.1 messages lose their properties, and loops are harder to detect.
        pub protocol_version: BridgeProtocol = BridgeProtocol::Mqttv50;
        /// Client id at the other broker. It must be unique there, because two clients with one id disconnect each
        /// other. Left out: `<node.name>.<name>` and a number that this node's store keeps, see `outpost bridge show`.
        /// Bridges from before these numbers have none.
        pub remote_clientid: Option<String> = None;
        /// User name at the other broker.
        pub remote_username: Option<String> = None;
        /// File with the password in its first line. It is read at each attempt to connect.
        pub remote_password_file: Option<PathBuf> = None;
        /// `none` for a direct connection to the broker, or the address of another proxy. Left out: as in `[proxy]`.
        pub proxy: Option<String> = None;
        /// Trusted CA certificates (PEM). Left out, with `mqtts://`: those of the system.
        pub cafile: Option<PathBuf> = None;
        /// Client certificate (PEM).
        pub certfile: Option<PathBuf> = None;
        /// Key of the client certificate (PEM).
        pub keyfile: Option<PathBuf> = None;
        /// Accepts any certificate of the other broker. Anybody on the path can then read and change all messages. For
        /// tests only.
        pub insecure: bool = false;
        /// Starts each link with a new session at the other broker. Messages that waited there while the link was down
        /// are lost.
        pub cleansession: bool = false;
        /// Keep-alive in seconds that the other broker is given.
        pub keepalive_interval_s: u16 = 60, if Range(5, 65_535);
        /// Seconds without any packet from the other broker, pings included, after which the link is closed. Lower:
        /// slow links are cut; higher: messages are sent into a dead link for longer. A silent link is pinged at each
        /// third of this time.
        pub link_timeout_s: u16 = 3, if Range(1, 3_600);
        /// Seconds to wait after the first failure. The time doubles with each further failure and varies at random.
        pub restart_timeout_min_s: u16 = 1, if Range(1, 3_600);
        /// Longest time in seconds between attempts. Lower: more useless attempts; higher: the bridge is back later
        /// after an outage.
        pub restart_timeout_max_s: u16 = 30, if Range(1, 3_600);
        /// Marks the connection as a bridge for 3.1.1 brokers, as mosquitto does. The broker then does not return our
        /// own messages. When the broker refuses the mark, the next attempt goes without it.
        pub try_private: bool = true;
        /// Messages sent and not acknowledged. Lower: each round trip causes a pause; higher: more messages are sent
        /// again after a lost link.
        pub inflight_max: u16 = 64, if Range(1, 65_535);
        /// Bytes a second on a good link; a slow link gets fewer. 0: no limit. A backlog after an outage is sent at
        /// this rate.
        pub rate_bytes_max: usize = 10_000_000, if Range(0, 1 << 40);
        /// Keeps the retain flag of outgoing messages.
        pub outgoing_retain: bool = true;
        /// The side whose retained message stays when both have changed while the link was down.
        pub retained_winner: BridgeSide = BridgeSide::Remote;
        /// Publishes `$SYS/broker/connection/<name>/state`, retained: 1 while the link is up, else 0.
        pub notifications: bool = true;
        /// Publishes that state on this node only, and not at the other broker under the client id there. Many brokers
        /// forbid clients to write below $SYS.
        pub notifications_local_only: bool = true;
    }
}

section! {
    /// Topics that cross a bridge. The first entry that matches a topic applies.
    pub struct BridgeTopic {
        /// Topic filter without the prefixes. Empty: the prefixes are whole topics.
        pub pattern: String = String::new(), if Required;
        /// Direction of the messages.
        pub direction: BridgeDirection = BridgeDirection::Out;
        /// Highest QoS of crossing messages. At 0, messages are lost while the link is down.
        pub qos: u16 = 1, if Range(0, 2);
        /// Prefix of the topics on this node.
        pub local_prefix: String = String::new();
        /// Prefix of the topics at the other broker.
        pub remote_prefix: String = String::new();
    }
}

choice! {
    /// The direction of messages over a bridge.
    pub enum BridgeDirection {
        /// From this node to the other broker.
        #[default]
        Out = "out",
        /// From the other broker to this node.
        In = "in",
        /// Both directions.
        Both = "both",
    }
}

choice! {
    /// A side of a bridge.
    pub enum BridgeSide {
        /// The other broker.
        #[default]
        Remote = "remote",
        /// This node.
        Local = "local",
    }
}

choice! {
    /// The protocol of a bridge's other broker.
    pub enum BridgeProtocol {
        /// MQTT 5.
        #[default]
        Mqttv50 = "mqttv50",
        /// MQTT 3.1.1.
        Mqttv311 = "mqttv311",
    }
}
