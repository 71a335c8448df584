//! The connection to a Kafka cluster that sinks and sources share, and the words for its errors.

use std::time::Duration;

use krafka::admin::{AdminClient, DescribeTopicsOptions, TopicDescription};
use krafka::auth::{AuthConfig, TlsConfig};
use krafka::error::ErrorCode;
use krafka::{Kafka, KrafkaError, ProtocolErrorKind};
use outpost_sink_formats::Failure;
use outpost_sink_formats::kafka::Mechanism;

use crate::{Credentials, Settings};

/// A topic, or the words for its absence, such as `does not exist; create it`.
pub(crate) type Described = Result<TopicDescription, &'static str>;

pub(crate) const MISSING: &str = "does not exist; create it";

pub(crate) async fn connect(settings: &Settings, login: Credentials) -> Result<Kafka, Failure> {
    let mut security = match (login.username, login.mechanism) {
        (None, _) => AuthConfig::plaintext(),
        (Some(user), Mechanism::Plain) => AuthConfig::sasl_plain(user, login.password),
        (Some(user), Mechanism::ScramSha256) => AuthConfig::sasl_scram_sha256(user, login.password),
        (Some(user), Mechanism::ScramSha512) => AuthConfig::sasl_scram_sha512(user, login.password),
    };
    if let Some(pem) = login.pem {
        // With a list of CAs, the library does not use its built-in list.
        let trusting = |cas: String| TlsConfig::new().with_ca_cert_pem(cas);
        let mut tls = pem.cas.map_or_else(TlsConfig::insecure, trusting);
        if let Some((chain, key)) = pem.pair {
            tls = tls.with_client_cert_pem(chain, key.into_bytes());
        }
        security = security.with_tls(tls);
    }
    let builder = Kafka::builder(&settings.address.brokers)
        .client_id(format!("outpost-{}", settings.node))
        .security(security)
        .connect_timeout(request_timeout(settings))
        .request_timeout(request_timeout(settings));
    builder.connect().await.map_err(|error| {
        // A listener that expects TLS or a login closes the connection without a word.
        let text = words(&error);
        let is_closed = ["closed", "reset", "eof"].iter().any(|word| text.contains(word));
        let hint = "; check whether the port needs kafka:// or kafkas://, and a login";
        Failure::unavailable(text + if is_closed { hint } else { "" })
    })
}

/// Shorter than `timeout_s`, so that the library reports the cause of a request that has failed.
pub(crate) fn request_timeout(settings: &Settings) -> Duration {
    settings.timeout * 4 / 5
}

/// Asks for these topics, which are different from each other. The answers have their order.
pub(crate) async fn describe(
    admin: &AdminClient,
    names: &[&str],
) -> Result<Vec<Described>, Failure> {
    let answers = admin.describe_topics(names, DescribeTopicsOptions::default()).await;
    let mut answers = answers.map_err(|error| outage(&error))?;
    let described = |name: &&str| match answers.remove(*name) {
        Some(Ok(topic)) => Ok(Ok(topic)),
        None => Ok(Err(MISSING)),
        Some(Err(error)) => match code(&error) {
            Some(ErrorCode::UnknownTopicOrPartition) => Ok(Err(MISSING)),
            Some(ErrorCode::InvalidTopic) => Ok(Err("has a name that the server refuses")),
            Some(ErrorCode::TopicAuthorizationFailed) => {
                Ok(Err("is not allowed for this user; check the server's ACLs"))
            }
            _ => Err(outage(&error)),
        },
    };
    names.iter().map(described).collect()
}

pub(crate) fn code(error: &KrafkaError) -> Option<ErrorCode> {
    match error {
        KrafkaError::Broker { code, .. } => Some(*code),
        _ => None,
    }
}

pub(crate) fn is_unsupported(error: &KrafkaError) -> bool {
    error.protocol_error_kind() == Some(ProtocolErrorKind::UnknownApiVersion)
        || code(error) == Some(ErrorCode::UnsupportedVersion)
}

pub(crate) fn outage(error: &KrafkaError) -> Failure {
    Failure::unavailable(words(error))
}

pub(crate) fn words(error: &KrafkaError) -> String {
    let mut text = error.to_string();
    // The library lists the brokers in a random order, which would make each attempt a new cause in the log.
    if let Some((before, list)) = text.split_once("any of [")
        && let Some((_, after)) = list.split_once(']')
    {
        text = format!("{before}any broker{after}");
    }
    let hint = match code(error) {
        _ if is_unsupported(error) => "; the server is too old, use Kafka 3.9 or later",
        Some(ErrorCode::TopicAuthorizationFailed) => "; check the server's ACLs for this user",
        Some(ErrorCode::InvalidTimestamp) => "; check the clocks of the node and the server",
        _ => "",
    };
    text + hint
}
