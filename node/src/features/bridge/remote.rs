//! The other broker's side of a bridge: CONNECT, the session and its subscriptions.

use std::net::SocketAddr;

use bytes::Bytes;
use bytestring::ByteString;
use outpost_actors::wire::WireError;
use outpost_bridge::Remote;
use outpost_bridge::path::BRIDGE_PROPERTY;
use outpost_bridge::subscriptions::Subscriptions;
use outpost_model::{MessageProperties, QoS};
use outpost_mqtt::packet::{
    Connack, Connect, Disconnect, Packet, Publish, ReasonCode, RetainHandling, Subscribe,
    SubscribeOptions, Version, Will,
};

use super::settings::{Settings, state_topic};
use crate::outbound::broker::{RemoteWire, SIDE};
use crate::outbound::link::LinkError;

#[derive(Debug, Clone, Copy)]
pub(super) struct ConnectOptions {
    pub(super) clean_start: bool,
    /// Mark the client as a bridge, as mosquitto does (3.1.1).
    pub(super) private: bool,
    /// Unacknowledged messages that this node accepts.
    pub(super) receive_max: u16,
}

/// Connects up to CONNACK. Also returns the broker's address.
///
/// # Errors
/// [`LinkError`].
pub(super) async fn connect(
    settings: &Settings,
    options: ConnectOptions,
) -> Result<(RemoteWire, SocketAddr, Remote, Connack), LinkError> {
    let kept = ConnectOptions { clean_start: false, ..options };
    let (mut far, mut peer, mut connack) =
        settings.broker.handshake(request(settings, kept)).await?;
    if options.clean_start && connack.session_present {
        // A separate clean start ends the old session. The bridge's own connection must not start clean: in 3.1.1 the
        // session would end with the connection, and in 5 mosquitto 2.0.11 would not write it to disk.
        leave(far).await?;
        leave(settings.broker.handshake(request(settings, options)).await?.0).await?;
        (far, peer, connack) = settings.broker.handshake(request(settings, kept)).await?;
    }
    let remote = Remote {
        version: settings.version,
        qos_max: connack.qos_max.unwrap_or(QoS::ExactlyOnce),
        retain: settings.outgoing_retain && connack.retain_available.unwrap_or(true),
        no_local: settings.version == Version::V5 || options.private,
        session_present: connack.session_present,
    };
    Ok((far, peer, remote, connack))
}

/// Ends a connection and its session. In 3.1.1 the session ends only after a clean start.
///
/// # Errors
/// [`LinkError`].
pub(super) async fn leave(mut far: RemoteWire) -> Result<(), LinkError> {
    let end = Disconnect { session_expiry_s: Some(0), ..Disconnect::default() };
    let end = far.put(&Packet::Disconnect(Box::new(end)));
    end.map_err(|why| LinkError::Other(why.to_string()))?;
    Ok(far.close().await?)
}

fn request(settings: &Settings, options: ConnectOptions) -> Connect {
    let five = settings.version == Version::V5;
    let mut connect = Connect::new(settings.version, &settings.remote_client_id);
    connect.bridge = options.private;
    connect.clean_start = options.clean_start || settings.clean_session;
    connect.keep_alive_s = settings.keep_alive_s;
    if five {
        connect.session_expiry_s = (!settings.clean_session).then_some(settings.session_expiry_s);
        connect.receive_max = Some(options.receive_max.max(1));
        connect.packet_max = Some(settings.packet_max_bytes);
        connect.user.push((ByteString::from_static(BRIDGE_PROPERTY), "1".into()));
    }
    if settings.notifications && !settings.notifications_local_only {
        connect.will = Some(Box::new(Will {
            topic: state_topic(&settings.remote_client_id),
            payload: Bytes::from_static(b"0"),
            qos: QoS::AtLeastOnce,
            retain: true,
            delay_s: None,
            expiry_s: None,
            properties: MessageProperties::default(),
        }));
    }
    connect
}

/// The bridge's subscriptions at the broker. A kept session needs only those that were refused, as 3.1.1 would send all
/// retained messages again.
pub(super) fn subscribe(
    settings: &Settings,
    remote: &Remote,
    first: bool,
    subscriptions: &mut Subscriptions,
) -> Vec<Subscribe> {
    if settings.version != Version::V5 && remote.session_present && !first {
        return subscriptions.ask_again();
    }
    let filters = settings.rules.remote_filters().into_iter().map(|(filter, qos)| {
        let qos = qos.min(remote.qos_max);
        let options = SubscribeOptions {
            qos,
            no_local: true,
            retain_as_published: true,
            retain_handling: RetainHandling::SendIfNew,
        };
        (filter, options)
    });
    subscriptions.ask(&filters.collect::<Vec<_>>())
}

/// The message that reports the link at the other broker.
pub(super) fn up(settings: &Settings) -> Option<Packet> {
    let wanted = settings.notifications && !settings.notifications_local_only;
    wanted.then(|| {
        Packet::Publish(Box::new(Publish {
            dup: false,
            qos: QoS::AtMostOnce,
            retain: true,
            topic: state_topic(&settings.remote_client_id),
            packet_id: None,
            payload: Bytes::from_static(b"1"),
            topic_alias: None,
            expiry_s: None,
            subscription_ids: Vec::new(),
            properties: None,
        }))
    })
}

/// Whether a broker may have refused the connection because of the bridge mark.
pub(super) fn refuses_bridges(error: &LinkError) -> bool {
    match error {
        LinkError::Wire(WireError::Closed(SIDE) | WireError::Broke { side: SIDE, .. }) => true,
        LinkError::Refused { reason, .. } => *reason == ReasonCode::UnsupportedProtocolVersion,
        _ => false,
    }
}
