//! The keys of `[[source]]`.

use std::path::PathBuf;

use super::sink::Sasl;
use crate::config::schema::Rule::{Range, Required};
use crate::config::schema::{choice, section};

section! {
    /// A server whose records become messages.
    pub struct Source {
        /// Name of the source: 1 to 63 of a-z, 0-9 and -. The stored offsets belong to the name, so a source with a new
        /// name begins at `start`.
        pub name: String = String::new(), if Required;
        /// Kind of the server.
        pub kind: SourceKind = SourceKind::Kafka, if Required;
        /// Brokers to ask first, such as `kafka://localhost:9092`, or `kafkas://a.example.org:9093,b.example.org:9093`
        /// for TLS.
        pub url: String = String::new(), if Required;
        /// The Kafka topics to read, with all their partitions.
        pub kafka_topics: Vec<String> = Vec::new(), if Required;
        /// The MQTT topic of each message. It can have the parts `${kafka_topic}`, `${partition}`, `${key}`,
        /// `${header.NAME}` and `${payload.KEY}`.
        pub topic: String = "kafka/${kafka_topic}".into();
        /// Name of the one node that reads. Required in a cluster, where all nodes can then have the same section. Left
        /// out: this node.
        pub node: Option<String> = None;
        /// The first record in a topic that this node has never read under this name.
        pub start: SourceStart = SourceStart::Earliest;
        /// The consumer group to which the source commits its offsets, for lag monitors. No other consumer may use the
        /// group. Empty: no commits. Left out: `outpost-NODE-NAME`.
        pub group: Option<String> = None;
        /// Publishes retained messages. A tombstone then deletes the retained message of its topic.
        pub retain: bool = false;
        /// Waits while any receiver of the next message is full, so that no message is dropped. `false`:
        /// `limits.queue_full` applies, and a device that stays away does not hold up the others.
        pub pause_when_full: bool = true;
        /// User name for SASL.
        pub username: Option<String> = None;
        /// File with the password in its first line. All files are read again after a failure.
        pub password_file: Option<PathBuf> = None;
        /// The mechanism of the login. Left out: `plain`.
        pub sasl: Option<Sasl> = None;
        /// `none` for direct connections although the node has a `[proxy]`, which Kafka cannot use.
        pub proxy: Option<String> = None;
        /// Trusted CA certificates (PEM). Left out: those of the system.
        pub cafile: Option<PathBuf> = None;
        /// Client certificate (PEM).
        pub certfile: Option<PathBuf> = None;
        /// Key of the client certificate (PEM).
        pub keyfile: Option<PathBuf> = None;
        /// Accepts any certificate of the server. Anybody on the path can then publish messages. For tests only.
        pub insecure: bool = false;
        /// Bytes of one batch of records after decompression. A larger batch stops its partition
        /// (`outpost_source_failing`). Higher: a producer can make the node use more memory.
        pub batch_bytes_max: usize = 16 << 20, if Range(1_024, 1 << 30);
        /// Seconds for connecting, and for which a broker may be silent. Lower: a congested link counts as an outage;
        /// higher: a dead connection is noticed later.
        pub timeout_s: u16 = 15, if Range(1, 3_600);
        /// Longest pause in seconds between attempts. Lower: more useless attempts; higher: reading resumes later after
        /// an outage.
        pub retry_max_s: u16 = 30, if Range(1, 3_600);
    }
}

choice! {
    /// The kind of a source's server.
    pub enum SourceKind {
        /// Topics of Apache Kafka.
        #[default]
        Kafka = "kafka",
    }
}

choice! {
    /// Where a source begins.
    pub enum SourceStart {
        /// The oldest record that the server has.
        #[default]
        Earliest = "earliest",
        /// The first record after the source has connected.
        Latest = "latest",
        /// The offsets of `group`, or else the oldest record. This moves a source to another node.
        Committed = "committed",
    }
}
