//! Reads the retained messages of the other broker with a client of its own, which leaves the bridge's session and
//! subscriptions alone. It uses QoS 0, because mosquitto drops messages of a higher QoS that do not fit into its queue.

use std::time::Duration;

use bytestring::ByteString;
use outpost_bridge::subscriptions::SUBSCRIBE_FILTERS_MAX;
use outpost_model::QoS;
use outpost_mqtt::packet::{
    Connect, Packet, PacketId, Publish, ReasonCode, RetainHandling, Subscribe, SubscribeOptions,
    Version,
};

use super::remote::leave;
use super::settings::Settings;
use crate::outbound::broker::{RemoteWire, SIDE};
use crate::outbound::link::LinkError;

/// Delay after the answers, because some brokers send retained messages a moment later. Lower: those messages are
/// missed; higher: a link comes up later.
const SETTLE: Duration = Duration::from_millis(100);

/// Expiry of the session that tests whether the broker distinguishes client ids.
const TRIAL_S: u32 = 3_600;

/// Sessions of interrupted tests that are ended at an MQTT 3.1.1 broker. Lower: empty sessions stay there after a very bad line;
/// higher: the first good link comes up later.
const TRIALS_ENDED_MAX: u32 = 8;

/// Whether the broker accepts a second client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reads {
    /// Not known yet, after so many tests that the link interrupted. Each test has a client id of its own, because an
    /// interrupted one may leave a session at the broker.
    Untried(u32),
    Yes,
    /// The broker refuses it, or takes it for the bridge itself.
    No,
}

/// Passes every retained message on these filters to `each`. Returns filters with messages that could not be shown:
/// this node does not accept them, or the bridge may not read them.
///
/// # Errors
/// [`LinkError`]; some messages may be missing. `reads` says whether to try again.
pub(super) async fn read(
    settings: &Settings,
    reads: &mut Reads,
    filters: &[ByteString],
    mut each: impl FnMut(Box<Publish>),
) -> Result<Vec<ByteString>, LinkError> {
    if filters.is_empty() {
        return Ok(Vec::new());
    }
    if *reads == Reads::No {
        return Err(LinkError::Other("the broker refuses a second client".into()));
    }
    let mut far = enter(settings, reads).await?;
    let client = Silence(Duration::from_millis(settings.link_timeout_ms));
    let mut hidden = Vec::new();
    for filters in filters.chunks(SUBSCRIBE_FILTERS_MAX) {
        put(&mut far, &Packet::Subscribe(subscribe(filters)))?;
        loop {
            match client.next(&mut far).await? {
                Packet::Suback(suback) => {
                    let answers = filters.iter().zip(&suback.reasons);
                    let refused = answers.filter(|(_, reason)| reason.is_error());
                    hidden.extend(refused.map(|(filter, _)| filter.clone()));
                    break;
                }
                packet => show(packet, &mut each),
            }
        }
    }
    put(&mut far, &Packet::Pingreq)?;
    let mut is_answered = false;
    loop {
        let next = client.next(&mut far);
        let packet = if is_answered {
            let Ok(packet) = tokio::time::timeout(SETTLE, next).await else { break };
            packet?
        } else {
            next.await?
        };
        is_answered |= matches!(packet, Packet::Pingresp);
        show(packet, &mut each);
    }
    hidden.extend(far.take_unreadable().into_iter().map(|one| one.publish.topic));
    leave(far).await?;
    Ok(hidden)
}

/// Whether the broker has kept its sessions since the last link, for bridges that start each link with a new one. An
/// empty session of another client shows this. A missing session is created.
///
/// # Errors
/// [`LinkError`]; the answer is unknown.
pub(super) async fn remembers(settings: &Settings, reads: &mut Reads) -> Result<bool, LinkError> {
    if matches!(reads, Reads::Untried(_)) {
        leave(enter(settings, reads).await?).await?;
    }
    if *reads == Reads::No {
        return Ok(false);
    }
    let id = format!("{}-memory", settings.remote_client_id);
    let (mut far, is_known) = connect(settings, id, Some(settings.session_expiry_s)).await?;
    put(&mut far, &Packet::Disconnect(Box::default()))?;
    far.close().await?;
    Ok(is_known)
}

/// Connects. The first connection is a test with a kept session. A broker that ignores client ids would disconnect the
/// bridge, and with a clean start drop its queue.
async fn enter(settings: &Settings, reads: &mut Reads) -> Result<RemoteWire, LinkError> {
    let trials = if let Reads::Untried(trials) = reads {
        *trials += 1;
        *trials
    } else {
        0
    };
    let id = |trial: u32| {
        let number = settings.reader_number.wrapping_add(trial);
        format!("{}-{number:08x}", settings.remote_client_id)
    };
    let greeted = connect(settings, id(trials), (trials > 0).then_some(TRIAL_S)).await;
    if let Err(LinkError::Refused { reason, .. }) = &greeted
        && !is_passing(*reason)
    {
        *reads = Reads::No;
    }
    let (far, is_known) = greeted?;
    if is_known {
        *reads = Reads::No;
        return Err(LinkError::Other("the broker mistakes a second client for the bridge".into()));
    }
    *reads = Reads::Yes;
    if trials > 0 && settings.version != Version::V5 {
        // In MQTT 3.1.1 only a clean start ends a session.
        leave(far).await?;
        for trial in trials.saturating_sub(TRIALS_ENDED_MAX) + 1..=trials {
            leave(connect(settings, id(trial), None).await?.0).await?;
        }
        return Ok(connect(settings, id(0), None).await?.0);
    }
    Ok(far)
}

/// Connects with a session of this expiry, or with a clean start. Also returns whether there was a session.
async fn connect(
    settings: &Settings,
    id: String,
    kept_s: Option<u32>,
) -> Result<(RemoteWire, bool), LinkError> {
    let mut connect = Connect::new(settings.version, id.as_str());
    connect.clean_start = kept_s.is_none();
    connect.keep_alive_s = settings.keep_alive_s;
    if settings.version == Version::V5 {
        connect.packet_max = Some(settings.packet_max_bytes);
        connect.session_expiry_s = kept_s;
    }
    let patience = Duration::from_millis(settings.link_timeout_ms);
    let silent = LinkError::Silent { side: SIDE, ms: settings.link_timeout_ms };
    let greeting = tokio::time::timeout(patience, settings.broker.handshake(connect)).await;
    let (far, _, connack) = greeting.unwrap_or(Err(silent))?;
    Ok((far, connack.session_present))
}

/// Whether a refusal may be temporary.
fn is_passing(reason: ReasonCode) -> bool {
    matches!(
        reason,
        ReasonCode::ServerUnavailable
            | ReasonCode::ServerBusy
            | ReasonCode::QuotaExceeded
            | ReasonCode::ConnectionRateExceeded
    )
}

fn subscribe(filters: &[ByteString]) -> Subscribe {
    let options = SubscribeOptions {
        qos: QoS::AtMostOnce,
        no_local: false,
        // Messages published meanwhile come without the retain flag and are ignored.
        retain_as_published: false,
        retain_handling: RetainHandling::Send,
    };
    Subscribe {
        packet_id: PacketId::MIN,
        subscription_id: None,
        filters: filters.iter().map(|filter| (filter.clone(), options)).collect(),
        user: Vec::new(),
    }
}

fn show(packet: Packet, each: &mut impl FnMut(Box<Publish>)) {
    if let Packet::Publish(publish) = packet
        && publish.retain
    {
        each(publish);
    }
}

fn put(far: &mut RemoteWire, packet: &Packet) -> Result<(), LinkError> {
    far.put(packet).map_err(|why| LinkError::Other(why.to_string()))
}

/// The longest silence of the broker.
struct Silence(Duration);

impl Silence {
    async fn next(&self, far: &mut RemoteWire) -> Result<Packet, LinkError> {
        let silent = LinkError::Silent { side: SIDE, ms: self.0.as_millis() as u64 };
        Ok(tokio::time::timeout(self.0, far.next()).await.map_err(|_| silent)??)
    }
}
