//! Counts the connections that a listener refuses, and reports them to the shard for the log and `outpost why`.

use std::net::SocketAddr;
use std::sync::Arc;

use outpost_actors::shard::{Incident, IncidentKind};

use super::Listening;
use super::connection_limits::{ConnectionLimits, Refusal};
use super::handshake::Refused;

const CONNECT_BYTES_KEY: &str = "limits.connect_bytes_max";

/// Words in a TLS error, the reason in the log, and its cause. The first match applies.
const TLS_CAUSES: [(&str, &str, &str); 7] = [
    ("UnknownIssuer", "unknown_ca", "its certificate is from an unknown CA, not from client_ca"),
    ("BadSignature", "unknown_ca", "its certificate is not signed by client_ca"),
    ("Revoked", "certificate_revoked", "its certificate is in client_crl"),
    ("no certificates", "no_certificate", "the listener requires a client certificate"),
    (
        "alert: UnknownCA",
        "server_not_trusted",
        "unknown CA: the client lacks the CA of this listener",
    ),
    (
        "fatal alert",
        "tls_alert",
        "the client has ended the handshake; check its CA, host name and clock",
    ),
    ("certificate", "bad_certificate", "its certificate is not accepted"),
];

/// Counts a refusal.
pub fn counted(
    limits: &ConnectionLimits,
    address: Option<SocketAddr>,
    why: Refusal,
    text: &str,
) -> Incident {
    limits.refused(why);
    let limit = match why {
        Refusal::Pending => Some("limits.pending_connect_max"),
        Refusal::Connections => Some("limits.connections_max,listener.connections_max"),
        Refusal::Address => Some("limits.connect_rate_per_address_max"),
        Refusal::Rate => Some("limits.connect_rate_max"),
        Refusal::Descriptors => Some("LimitNOFILE"),
        Refusal::Timeout => Some("limits.connect_timeout_s"),
        _ => text.contains(CONNECT_BYTES_KEY).then_some(CONNECT_BYTES_KEY),
    };
    let kind = match why {
        Refusal::Timeout
        | Refusal::Abandoned
        | Refusal::Proxy
        | Refusal::Tls
        | Refusal::WebSocket => IncidentKind::HandshakeFailed,
        _ => IncidentKind::ConnectionRefused,
    };
    Incident {
        kind,
        address,
        listener: Arc::clone(&limits.name),
        client_id: "".into(),
        user: "".into(),
        reason: why.name().into(),
        detail: text.to_owned(),
        limit,
    }
}

/// Counts a failed handshake. Errors about certificates get a reason of their own, so that garbage does not hide them.
pub fn counted_handshake(listening: &Listening, remote: SocketAddr, refused: &Refused) -> Incident {
    let Refused { why, text } = refused;
    let mut incident = counted(&listening.limits, Some(remote), *why, text);
    // A QUIC client chooses the text of its own close, and may not have proved its address.
    let is_own_error = *why == Refusal::Tls && !text.contains("by peer");
    let Some(tls) = listening.tls.as_ref().filter(|_| is_own_error) else { return incident };
    if let Some((_, reason, cause)) = TLS_CAUSES.iter().find(|(words, ..)| text.contains(words)) {
        incident.kind = IncidentKind::ConnectionRefused;
        incident.reason = (*reason).into();
        incident.detail = format!("{cause}: {text}");
    }
    if text.contains("InvalidContentType") {
        incident.detail = format!("the client sends no TLS, and this listener needs it: {text}");
    }
    if let Some(rejected) = tls.rejected().take(text) {
        incident.kind = IncidentKind::LoginRefused;
        if rejected.is_expired() {
            incident.kind = IncidentKind::CertificateExpired;
            incident.reason = "certificate_expired".into();
        }
        incident.user = rejected.name.into();
    }
    incident
}
