//! The fixed properties of a simulated client.

use outpost_mqtt::packet::Version;

#[derive(Debug, Clone)]
pub struct Profile {
    /// Index and MQTT client id.
    pub index: usize,
    /// The node it connects to, or is connected to.
    pub node: usize,
    pub version: Version,
    /// Its session outlives its connections.
    pub durable: bool,
    /// 0 for none.
    pub keep_alive_s: u16,
    pub has_will: bool,
    /// It subscribes as a member of this share group only.
    pub group: Option<&'static str>,
    pub role: Role,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// Publishes and subscribes as the workload draws.
    Worker,
    /// Retains "online" after each CONNACK, and has a retained "offline" as its will.
    Device,
    /// Subscribes to all retained topics and wills, and never unsubscribes.
    Watcher,
    /// Publishes and subscribes within the shares of leaves, at a leaf or at a member.
    SiteDevice,
}
