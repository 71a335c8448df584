//! The events of a client's connection and subscriptions, in the forms of EMQX and of AWS IoT.

use std::net::SocketAddr;

use bytestring::ByteString;
use outpost_model::QoS;
use outpost_mqtt::packet::{Connect, ReasonCode};
use serde_json::{Map, Value, json};

use super::events::{
    AUTHENTICATED, AUTHORIZED, AWS_EVENTS, CONNACK, CONNECTED, DISCONNECTED, SUBSCRIBED,
    UNSUBSCRIBED,
};
use crate::session::SessionId;
use crate::shard::bridge::Kind;
use crate::shard::diagnostics::refusals::name;
use crate::shard::{ConnId, Connections, Feeds, NAME_BYTES_MAX, Sessions, Shard};

/// The reason of a disconnect, in the words of EMQX and of AWS IoT.
pub(super) type Departure = [&'static str; 2];

const UNEXPLAINED: Departure = ["internal_error", "SERVER_ERROR"];

/// The facts of a connect that the event of the disconnect repeats.
#[derive(Debug, Clone, Copy)]
pub(super) struct Connected {
    wall_ms: Option<u64>,
    remote: SocketAddr,
    version: u8,
}

impl Feeds {
    /// Keeps the reason for the event of the connection that ends next.
    pub(crate) fn expect_disconnect(&mut self, reason: &str) {
        self.departure = Some(match reason {
            "Success" => ["normal", "CLIENT_INITIATED_DISCONNECT"],
            "ConnectionLost" => ["tcp_closed", "CONNECTION_LOST"],
            "KeepAliveTimeout" => ["keepalive_timeout", "MQTT_KEEP_ALIVE_TIMEOUT"],
            "SessionTakenOver" => ["takenover", "DUPLICATE_CLIENTID"],
            "NotAuthorized" => ["not_authorized", "AUTH_ERROR"],
            "MalformedPacket" | "ProtocolError" => ["protocol_error", "CLIENT_ERROR"],
            _ => ["kicked", "SERVER_INITIATED_DISCONNECT"],
        });
    }

    /// `None` also on a node without feeds.
    fn connected(&self, conn: ConnId, connections: &Connections) -> Option<Connected> {
        let found = connections.get(conn).filter(|_| !self.by_session.is_empty())?;
        Some(Connected { wall_ms: None, remote: found.remote(), version: found.version() as u8 })
    }
}

impl Sessions {
    pub(super) fn remote_of(
        &self,
        session: SessionId,
        connections: &Connections,
    ) -> Option<SocketAddr> {
        Some(connections.get(self.get(session)?.conn?)?.remote())
    }
}

impl Shard {
    pub(crate) fn raise_connected(
        &mut self,
        (session, conn): (SessionId, ConnId),
        connect: &Connect,
        kind: Kind,
        expiry_s: u32,
    ) {
        let Some(found) = self.feeds.connected(conn, &self.connections) else { return };
        let found = Connected { wall_ms: Some(self.clocks.date(self.now).unix_ms()), ..found };
        if self.feeds.watched.disconnects {
            self.feeds.connects.insert(session, found);
        }
        self.raise(AUTHENTICATED, Some(session), |parts| {
            authentication(found, "success", parts.sessions[session].user.is_none())
        });
        self.raise(CONNECTED, Some(session), |parts| {
            let mut event = connection("client.connected", found, connect, expiry_s);
            event["is_bridge"] = (kind != Kind::Client).into();
            event["mountpoint"] =
                json!(parts.sessions[session].mount().map(|mount| &*mount.prefix));
            event["receive_maximum"] = connect
                .receive_max
                .unwrap_or(u16::MAX)
                .min(parts.config.session.in_flight_max)
                .into();
            event["client_attrs"] = json!({});
            event
        });
        self.raise_for_aws(
            session,
            "presence",
            "connected",
            || json!({ "ipAddress": found.remote.ip().to_canonical() }),
        );
        self.raise(CONNACK, Some(session), |_| {
            let mut event = connection("client.connack", found, connect, expiry_s);
            event["reason_code"] = "success".into();
            event
        });
    }

    /// A CONNECT is refused. The names in the events are those that the client has claimed.
    pub(crate) fn raise_rejected(&mut self, conn: ConnId, connect: &Connect, reason: ReasonCode) {
        let Some(found) = self.feeds.connected(conn, &self.connections) else { return };
        let code = reason_code(reason);
        let claimed = |mut event: Value| {
            let cut = |text: &str| text[..text.floor_char_boundary(NAME_BYTES_MAX)].to_owned();
            event["clientid"] = cut(&connect.client_id).into();
            event["username"] = connect.username.as_deref().map(cut).into();
            event["reason_code"] = code.as_str().into();
            event
        };
        if matches!(&*code, "bad_username_or_password" | "not_authorized") {
            self.raise(AUTHENTICATED, None, |_| claimed(authentication(found, &code, false)));
        }
        let expiry_s = connect.session_expiry_s.unwrap_or(0);
        self.raise(CONNACK, None, |_| {
            claimed(connection("client.connack", found, connect, expiry_s))
        });
    }

    pub(crate) fn raise_disconnected(&mut self, session: SessionId, conn: ConnId) {
        let [emqx, aws] = self.feeds.departure.take().unwrap_or(UNEXPLAINED);
        let found = self
            .feeds
            .connects
            .remove(&session)
            .or_else(|| self.feeds.connected(conn, &self.connections));
        if self.feeds.by_session.is_empty() {
            return;
        }
        self.raise(DISCONNECTED, Some(session), |parts| {
            json!({
                "event": "client.disconnected",
                "reason": emqx,
                "disconnected_at": parts.clocks.date(parts.now).unix_ms(),
                "connected_at": found.and_then(|found| found.wall_ms),
                "peername": found.map(|found| found.remote),
                "proto_name": found.map(|found| protocol_name(found.version)),
                "proto_ver": found.map(|found| found.version),
                "client_attrs": {},
            })
        });
        self.raise_for_aws(
            session,
            "presence",
            "disconnected",
            || json!({ "clientInitiatedDisconnect": emqx == "normal", "disconnectReason": aws }),
        );
        let of_aws =
            || format!("{AWS_EVENTS}presence/disconnected/{}", self.sessions[session].client_id);
        if emqx != "normal"
            && (self.feeds.watched.disconnects || !self.readers_of(&of_aws()).is_empty())
        {
            self.cluster().note_raised_end(session);
        }
    }

    /// Repeats the connect of a client at another node. This node knows only its user and its time.
    pub(crate) fn raise_still_connected(
        &mut self,
        client_id: &str,
        user: Option<&str>,
        since_ms: u64,
    ) {
        self.raise(CONNECTED, None, |_| {
            json!({
                "event": "client.connected", "clientid": client_id, "username": user, "connected_at": since_ms, "repeated": true,
            })
        });
        self.raise(&format!("{AWS_EVENTS}presence/connected/{client_id}"), None, |_| {
            json!({ "clientId": client_id, "eventType": "connected", "principalIdentifier": user, "repeated": true })
        });
    }

    /// The filters of one SUBSCRIBE that were granted, or those that one UNSUBSCRIBE has removed.
    pub(crate) fn raise_subscriptions(
        &mut self,
        session: SessionId,
        filters: &[(ByteString, QoS)],
        is_subscribed: bool,
    ) {
        if filters.is_empty() || self.sessions.get(session).is_none() {
            return;
        }
        let (topic, what) =
            if is_subscribed { (SUBSCRIBED, "subscribed") } else { (UNSUBSCRIBED, "unsubscribed") };
        for (filter, qos) in filters {
            self.raise(topic, Some(session), |parts| {
                let event = json!({
                    "event": format!("session.{what}"), "topic": &**filter, "qos": *qos as u8, "client_attrs": {},
                });
                with_peer(event, parts.sessions.remote_of(session, &parts.connections))
            });
        }
        self.raise_for_aws(
            session,
            "subscriptions",
            what,
            || json!({ "topics": filters.iter().map(|(filter, _)| &**filter).collect::<Value>() }),
        );
    }

    /// The access rules have judged a `publish` or a `subscribe`.
    #[inline]
    pub(crate) fn raise_authorized(
        &mut self,
        session: SessionId,
        action: &str,
        topic: &str,
        is_allowed: bool,
    ) {
        if !self.feeds.watches_messages() || self.sessions.get(session).is_none() {
            return;
        }
        self.raise(AUTHORIZED, Some(session), |parts| {
            let event = json!({
                "event": "client.check_authz_complete",
                "action": action,
                "topic": topic,
                "result": if is_allowed { "allow" } else { "deny" },
                "authz_source": if parts.access.is_open() { "default" } else { "access_rules" },
                "client_attrs": {},
            });
            with_peer(event, parts.sessions.remote_of(session, &parts.connections))
        });
    }

    fn raise_for_aws(
        &mut self,
        session: SessionId,
        kind: &str,
        what: &str,
        fields: impl FnOnce() -> Value,
    ) {
        let topic = format!("{AWS_EVENTS}{kind}/{what}/{}", self.sessions[session].client_id);
        self.raise(&topic, Some(session), |parts| {
            let mut event = fields();
            let slot = &parts.sessions[session];
            event["clientId"] = (&*slot.client_id).into();
            event["eventType"] = what.into();
            event["principalIdentifier"] = slot.user.as_deref().into();
            event["sessionIdentifier"] =
                format!("{:x}-{:x}", parts.config.node.0, slot.number).into();
            event
        });
    }
}

pub(super) fn with_peer(mut event: Value, remote: Option<SocketAddr>) -> Value {
    event["peername"] = json!(remote);
    event["peerhost"] = json!(remote.map(|remote| remote.ip().to_canonical()));
    event
}

fn connection(event: &str, found: Connected, connect: &Connect, expiry_s: u32) -> Value {
    let pairs = connect.user.iter().map(|(key, value)| (key.to_string(), Value::from(&**value)));
    let mut properties = json!({ "User-Property": pairs.collect::<Map<_, _>>() });
    let numbers = [
        ("Session-Expiry-Interval", connect.session_expiry_s),
        ("Receive-Maximum", connect.receive_max.map(u32::from)),
        ("Maximum-Packet-Size", connect.packet_max),
        ("Topic-Alias-Maximum", connect.topic_alias_max.map(u32::from)),
    ];
    for (name, number) in numbers.into_iter().filter(|(_, number)| number.is_some()) {
        properties[name] = number.into();
    }
    json!({
        "event": event,
        "peername": found.remote,
        "proto_name": protocol_name(found.version),
        "proto_ver": found.version,
        "keepalive": connect.keep_alive_s,
        "clean_start": connect.clean_start,
        "expiry_interval": expiry_s,
        "connected_at": found.wall_ms,
        "conn_props": properties,
    })
}

fn authentication(found: Connected, code: &str, is_anonymous: bool) -> Value {
    json!({
        "event": "client.check_authn_complete",
        "peername": found.remote,
        "reason_code": code,
        "is_anonymous": is_anonymous,
        "is_superuser": false,
        "client_attrs": {},
    })
}

fn protocol_name(version: u8) -> &'static str {
    if version == 3 { "MQIsdp" } else { "MQTT" }
}

/// `NotAuthorized` is `not_authorized` in EMQX.
fn reason_code(reason: ReasonCode) -> String {
    let mut code = String::new();
    for letter in name(reason).replace("UserName", "Username").chars() {
        code.extend((letter.is_ascii_uppercase() && !code.is_empty()).then_some('_'));
        code.push(letter.to_ascii_lowercase());
    }
    code
}
