//! The other broker's side of a bridge: TCP, TLS and CONNECT.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use bytestring::ByteString;
use outpost_actors::wire::{Wire, WireError};
use outpost_bridge::Remote;
use outpost_bridge::path::BRIDGE_PROPERTY;
use outpost_bridge::subscriptions::Subscriptions;
use outpost_model::{MessageProperties, QoS};
use outpost_mqtt::packet::{
    Connack, Connect, Disconnect, Packet, Publish, ReasonCode, RetainHandling, Subscribe,
    SubscribeOptions, Version, Will,
};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::gauge::Gauge;
use super::link::LinkError;
use super::settings::{Settings, state_topic};
use crate::config;

/// Time for each step of a connection: resolving, TCP, TLS, CONNACK. Lower: slow links never come up; higher: a dead
/// broker is noticed late.
const STEP_MAX: Duration = Duration::from_secs(10);

/// The broker's name in the log.
pub(super) const SIDE: &str = "the broker";

pub(crate) trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

pub(crate) type RemoteWire = Wire<Box<dyn Stream>>;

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
        mqtt_handshake(settings, request(settings, kept)).await?;
    if options.clean_start && connack.session_present {
        // A separate clean start ends the old session. The bridge's own connection must not start clean: in 3.1.1 the
        // session would end with the connection, and in 5 mosquitto 2.0.11 would not write it to disk.
        leave(far).await?;
        leave(mqtt_handshake(settings, request(settings, options)).await?.0).await?;
        (far, peer, connack) = mqtt_handshake(settings, request(settings, kept)).await?;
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

/// Connects with this CONNECT and the bridge's login.
///
/// # Errors
/// [`LinkError`].
pub(crate) async fn mqtt_handshake(
    settings: &Settings,
    mut connect: Connect,
) -> Result<(RemoteWire, SocketAddr, Connack), LinkError> {
    connect.username.clone_from(&settings.username);
    if let Some(file) = &settings.password_file {
        // The file is read each time, so a new password needs no restart.
        let password = config::first_line(file)
            .map_err(|why| LinkError::Other(super::settings::unreadable(file, &why)))?;
        connect.password = Some(Bytes::from(password));
    }
    let (stream, gauge, peer) = open(settings).await?;
    let far: RemoteWire = Wire::new(SIDE, stream, settings.version, settings.packet_max_bytes);
    let mut far = far.with_gauge(Box::new(move || gauge.waiting()));
    far.put(&Packet::Connect(Box::new(connect)))
        .map_err(|why| LinkError::Other(why.to_string()))?;
    let connack = step(far.next()).await?;
    let Packet::Connack(connack) = connack else {
        return Err(LinkError::Other("the broker answered CONNECT with something else".into()));
    };
    if connack.reason.is_error() {
        let text = connack.reason_string.as_deref().map(|text| format!(": {text}"));
        return Err(LinkError::Refused {
            side: format!("the broker at {}", settings.address()),
            reason: connack.reason,
            text: text.unwrap_or_default(),
        });
    }
    far.set_packet_max(connack.packet_max);
    Ok((far, peer, *connack))
}

async fn open(settings: &Settings) -> Result<(Box<dyn Stream>, Gauge, SocketAddr), LinkError> {
    let tls = match settings.tls.clone() {
        None => None,
        Some(files) => {
            let clock = settings.clock.clone();
            let load = move || files.load(&clock).map_err(|(key, why)| format!("{key} {why}"));
            let loaded = tokio::task::spawn_blocking(load).await;
            let loaded = loaded.unwrap_or_else(|why| Err(why.to_string()));
            Some(loaded.map_err(LinkError::Other)?)
        }
    };
    let address = settings.address();
    let host = settings.host.trim_start_matches('[').trim_end_matches(']');
    let connect = TcpStream::connect((host, settings.port));
    let tcp = match tokio::time::timeout(STEP_MAX, connect).await {
        Ok(Ok(tcp)) => tcp,
        Ok(Err(why)) => return Err(LinkError::Connect { address, why: why.to_string() }),
        Err(_) => return Err(LinkError::Connect { address, why: "no answer".into() }),
    };
    let unusable = |why: std::io::Error| LinkError::Connect {
        address: settings.address(),
        why: why.to_string(),
    };
    tcp.set_nodelay(true).map_err(unusable)?;
    let peer = tcp.peer_addr().map_err(unusable)?;
    let gauge = Gauge::new(&tcp).map_err(unusable)?;
    let Some(tls) = tls else { return Ok((Box::new(tcp), gauge, peer)) };
    match tokio::time::timeout(STEP_MAX, tls.connect(host, tcp)).await {
        Ok(Ok(stream)) => Ok((Box::new(stream), gauge, peer)),
        Ok(Err(source)) => Err(LinkError::Tls { address, source }),
        Err(_) => Err(LinkError::Tls { address, source: std::io::ErrorKind::TimedOut.into() }),
    }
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

async fn step<T>(future: impl Future<Output = Result<T, WireError>>) -> Result<T, LinkError> {
    let silent = LinkError::Silent { side: SIDE, ms: STEP_MAX.as_millis() as u64 };
    Ok(tokio::time::timeout(STEP_MAX, future).await.map_err(|_| silent)??)
}
