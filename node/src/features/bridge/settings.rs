//! A bridge's checked configuration: the other broker, the session there, and the topics.

use std::sync::Arc;

use bytestring::ByteString;
use outpost_actors::ports::{Action, BRIDGE_CLIENTS};
use outpost_actors::reserved::refusal;
use outpost_bridge::{Direction, Rule, RuleError, Rules};
use outpost_model::QoS;
use outpost_mqtt::packet::Version;
use outpost_store::disk::DiskStore;

use super::remote_id;
use crate::config::{self, BridgeDirection, BridgeProtocol, BridgeSide};
use crate::health::certificates::Validity;
use crate::outbound::broker::{RemoteBroker, SettingsError};
use crate::system::random;

/// Session expiry at the other broker for client ids that belong to this store: 30 days. Lower: a long outage loses
/// messages; higher: each lost store leaves a queue there for longer.
const OWN_SESSION_S: u32 = 30 * 24 * 3_600;

#[derive(Clone)]
pub struct Settings {
    /// The name, for the actor, metrics and topics.
    pub name: String,
    /// The session on this node.
    pub client_id: String,
    pub(crate) broker: RemoteBroker,
    pub(crate) version: Version,
    pub(crate) try_private: bool,
    pub(crate) remote_client_id: ByteString,
    pub(crate) clean_session: bool,
    /// Session expiry at the other broker.
    pub(crate) session_expiry_s: u32,
    pub(crate) keep_alive_s: u16,
    pub(crate) restart_ms: (u64, u64),
    pub(crate) link_timeout_ms: u64,
    pub(crate) inflight_max: u16,
    pub(crate) rate_bytes_max: u64,
    pub(crate) packet_max_bytes: u32,
    pub(crate) outgoing_retain: bool,
    pub(crate) notifications: bool,
    pub(crate) notifications_local_only: bool,
    /// This node's retained message stays when both sides have changed it while the link was down.
    pub(crate) local_wins: bool,
    /// Part of the client id that reads retained messages. It is new at each start.
    pub(crate) reader_number: u32,
    pub(crate) rules: Arc<Rules>,
}

impl Settings {
    /// Checks the configuration. Reads no file, because a missing file may exist at the next attempt to connect.
    ///
    /// # Errors
    /// All mistakes.
    pub fn new(
        bridge: &config::Bridge,
        node: &str,
        packet_max_bytes: u32,
    ) -> Result<Self, Vec<SettingsError>> {
        let mut wrong = Vec::new();
        let mut bad = |key: &str, why: String, help| {
            wrong.push(SettingsError { key: key.to_owned(), why, help });
        };
        if !is_name(&bridge.name) {
            bad(
                "name",
                format!("{:?} is no bridge name", bridge.name),
                "1 to 63 of a-z, 0-9 and -",
            );
        }
        let broker = RemoteBroker::new(bridge, packet_max_bytes).map_err(|mistakes| {
            mistakes.into_iter().for_each(|one| bad(&one.key, one.why, one.help));
        });
        if bridge.restart_timeout_min_s > bridge.restart_timeout_max_s {
            let why =
                format!("is less than restart_timeout_min_s = {}", bridge.restart_timeout_min_s);
            bad("restart_timeout_max_s", why, "");
        }
        if bridge.topic.is_empty() {
            bad("topic", "is missing: nothing would cross".into(), "add [[bridge.topic]]");
        }
        let rules: Vec<Rule> = bridge.topic.iter().map(rule).collect();
        let rules = Rules::new(&rules).unwrap_or_else(|(index, why)| {
            let place = match why {
                RuleError::Wildcard(_) => "",
                _ => ".pattern",
            };
            bad(&format!("topic[{index}]{place}"), format!("cannot be used: {why}"), "");
            Rules::default()
        });
        for (index, topic) in bridge.topic.iter().enumerate() {
            let local = format!("{}{}", topic.local_prefix, topic.pattern);
            let reads = topic.direction != BridgeDirection::In;
            let writes = topic.direction != BridgeDirection::Out;
            let refused = [(writes, Action::Publish), (reads, Action::Subscribe)];
            let mut refused = refused.into_iter().filter(|(does, _)| *does);
            if let Some(why) = refused.find_map(|(_, action)| refusal(action, &local)) {
                let why = format!("makes {local:?} a topic of this node, which {why}");
                bad(&format!("topic[{index}].local_prefix"), why, "give it a local_prefix");
            }
        }
        let Some(broker) = broker.ok().filter(|_| wrong.is_empty()) else { return Err(wrong) };
        let remote_client_id = bridge.remote_clientid.clone();
        Ok(Self {
            name: bridge.name.clone(),
            client_id: format!("{BRIDGE_CLIENTS}{}", bridge.name),
            broker,
            version: match bridge.protocol_version {
                BridgeProtocol::Mqttv50 => Version::V5,
                BridgeProtocol::Mqttv311 => Version::V4,
            },
            try_private: bridge.try_private,
            remote_client_id: remote_client_id
                .unwrap_or_else(|| format!("{node}.{}", bridge.name))
                .into(),
            clean_session: bridge.cleansession,
            session_expiry_s: u32::MAX,
            keep_alive_s: bridge.keepalive_interval_s,
            restart_ms: (
                u64::from(bridge.restart_timeout_min_s) * 1000,
                u64::from(bridge.restart_timeout_max_s) * 1000,
            ),
            link_timeout_ms: u64::from(bridge.link_timeout_s) * 1000,
            inflight_max: bridge.inflight_max,
            rate_bytes_max: bridge.rate_bytes_max as u64,
            packet_max_bytes,
            outgoing_retain: bridge.outgoing_retain,
            notifications: bridge.notifications,
            notifications_local_only: bridge.notifications_local_only,
            local_wins: bridge.retained_winner == BridgeSide::Local,
            reader_number: random::random_u64() as u32,
            rules: Arc::new(rules),
        })
    }

    /// Uses a client id that belongs to this store. For bridges without `remote_clientid`.
    pub(crate) fn with_own_id(mut self, store: &DiskStore) -> Self {
        let plain = self.remote_client_id;
        self.remote_client_id = remote_id::of(store, &self.name, &self.client_id, &plain);
        if self.remote_client_id != plain {
            self.session_expiry_s = OWN_SESSION_S;
        }
        self
    }

    /// The validity of the client certificate.
    pub(crate) fn validity(&self) -> Option<Validity> {
        let (from_s, until_s) = self.broker.validity_s()?;
        Some(Validity { part: format!("bridge {}", self.name), from_s, until_s })
    }

    pub fn address(&self) -> String {
        self.broker.address()
    }
}

pub(crate) fn state_topic(of: &str) -> ByteString {
    format!("$SYS/broker/connection/{of}/state").into()
}

fn rule(topic: &config::BridgeTopic) -> Rule {
    Rule {
        pattern: topic.pattern.clone(),
        direction: match topic.direction {
            BridgeDirection::Out => Direction::Out,
            BridgeDirection::In => Direction::In,
            BridgeDirection::Both => Direction::Both,
        },
        qos: QoS::from_bits(topic.qos as u8).unwrap_or(QoS::ExactlyOnce),
        local_prefix: topic.local_prefix.clone(),
        remote_prefix: topic.remote_prefix.clone(),
    }
}

fn is_name(name: &str) -> bool {
    (1..=63).contains(&name.len())
        && name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_mistakes_of_a_bridge_are_reported_at_once() {
        let bridge = config::Bridge {
            name: "Cloud".into(),
            address: "ws://broker".into(),
            insecure: true,
            topic: vec![config::BridgeTopic { pattern: "a/#/b".into(), ..Default::default() }],
            ..Default::default()
        };
        let Err(wrong) = Settings::new(&bridge, "edge-1", 1024) else { panic!("it is wrong") };
        let keys: Vec<&str> = wrong.iter().map(|one| one.key.as_str()).collect();
        assert_eq!(keys, ["name", "address", "address", "topic[0].pattern"]);
    }
}
