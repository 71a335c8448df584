//! Checks a `[[sink]]` and turns it into settings.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use outpost_actors::shard::{FeedSpec, NAME_BYTES_MAX};
use outpost_model::TopicFilter;
use outpost_security::identity::is_node_name;
use outpost_sink_formats::{Address, Kind, influx, nats, postgres, webhook};
use outpost_sinks::{Credentials, Settings, Target};

use super::SINKS_MAX;
use crate::config::sections::sink::{Sink, SinkBody, SinkKind};
use crate::config::{Checks, Config, first_line};
use crate::outbound::headers::read_headers;
use crate::outbound::tls::Files;
use crate::system::clock::CertificateClock;

/// A key of the section, and its mistake.
pub(super) type Wrong = (&'static str, String);

pub(super) fn check(config: &Config, checks: &mut Checks<'_>) {
    let (mut names, clock) = (BTreeSet::new(), CertificateClock::default());
    for (index, sink) in config.sink.iter().enumerate() {
        let section = format!("sink[{index}]");
        if checks.has_issue(&section) {
            continue;
        }
        let key = |key: &str| format!("{section}.{key}");
        if !names.insert(&sink.name) {
            checks.wrong(&key("name"), format!("{:?} is there twice", sink.name), "");
        }
        match sink.settings(&config.node.name, &clock) {
            Err((wrong, why)) => checks.wrong(&key(wrong), why, ""),
            Ok(Settings { address, .. }) => {
                if let Err((file, why)) = sink.credentials(address.has_tls, &clock) {
                    checks.warn(&key(file), format!("{why}; the sink's messages wait"));
                }
                let has_secret = sink.password_file.is_some() || sink.token_file.is_some();
                if has_secret && !address.has_tls && !address.is_loopback() {
                    checks.warn(
                        &key("url"),
                        "is without TLS, so the login crosses the network unencrypted",
                    );
                }
            }
        }
        let pair = sink.certfile.as_deref().zip(sink.keyfile.as_deref());
        checks.client_files(&section, sink.cafile.as_deref(), pair);
    }
    if config.sink.len() > SINKS_MAX {
        let text = format!("there are {} sinks, the limit is {SINKS_MAX}", config.sink.len());
        checks.wrong("sink", text, "");
    }
}

/// Removes the parts of the URLs in which services have their secret.
pub(super) fn hide_secrets(config: &mut Config) {
    for sink in &mut config.sink {
        let shown = |kind| Some(Address::parse(kind, &sink.url).ok()?.without_secrets(kind));
        sink.url = sink.target().ok().and_then(|target| shown(target.kind())).unwrap_or_default();
    }
}

impl Sink {
    /// Reads no file, because a missing file may exist at the next attempt.
    pub(super) fn settings(&self, node: &str, clock: &CertificateClock) -> Result<Settings, Wrong> {
        if !is_node_name(&self.name) {
            return Err((
                "name",
                format!("{:?} is no sink name; use 1 to 63 of a-z, 0-9 and -", self.name),
            ));
        }
        let target = self.target()?;
        let kind = target.kind();
        if !target.is_built_in() {
            return Err(("kind", "is not in the gateway build; use the full build".into()));
        }
        let address = Address::parse(kind, &self.url)
            .map_err(|why| ("url", format!("{why}; like {:?}", kind.example())))?;
        self.check_keys(kind)?;
        self.check_login(kind, address.has_tls)?;
        let filters = self.topics.iter().map(|text| filter(text)).collect::<Result<_, _>>()?;
        let (sink, has_tls, clock) = (self.clone(), address.has_tls, clock.clone());
        let read =
            move || sink.credentials(has_tls, &clock).map_err(|(key, why)| format!("{key}: {why}"));
        let is_single = matches!(target, Target::Webhook(webhook::Body::Payload));
        Ok(Settings {
            node: node.to_owned(),
            feed: FeedSpec { filters, cluster: self.all_nodes, stores_qos0: self.store_qos0 },
            address,
            target,
            credentials: Arc::new(read),
            confirming_status: self.confirming_status,
            timeout: Duration::from_secs(self.timeout_s.into()),
            longest_pause: Duration::from_secs(self.retry_max_s.into()),
            batch_messages_max: if is_single { 1 } else { self.batch_messages_max },
            dead_letters_max: self.dead_letters_max,
            dead_letter_bytes_max: self.dead_letter_bytes_max,
        })
    }

    pub(super) fn tls_files(&self) -> Files {
        let pair = self.certfile.clone().zip(self.keyfile.clone());
        Files { ca: self.cafile.clone(), pair, insecure: self.insecure }
    }

    fn target(&self) -> Result<Target, Wrong> {
        match self.kind {
            SinkKind::Webhook => Ok(Target::Webhook(match self.body.unwrap_or_default() {
                SinkBody::Payload => webhook::Body::Payload,
                SinkBody::Lines => webhook::Body::Lines,
            })),
            SinkKind::Influx => {
                let measurement = self.measurement.as_deref().unwrap_or("mqtt");
                let points =
                    influx::Points::new(measurement, self.tags.clone(), self.time_key.clone());
                points.map(Target::Influx).map_err(|why| ("measurement", why))
            }
            SinkKind::Postgres => {
                let name = self.table.as_deref().unwrap_or("messages");
                let wrong =
                    || ("table", format!("{name:?} is no table name; like \"plant.messages\""));
                postgres::Table::parse(name).map(Target::Postgres).ok_or_else(wrong)
            }
            SinkKind::Nats => match self.subject_prefix.as_deref().unwrap_or("mqtt") {
                prefix if nats::is_prefix(prefix) => Ok(Target::Nats(prefix.to_owned())),
                prefix => {
                    Err(("subject_prefix", format!("{prefix:?} is no subject; like \"site.7\"")))
                }
            },
        }
    }

    /// A key of another kind is a mistake, because it would have no effect.
    fn check_keys(&self, kind: Kind) -> Result<(), Wrong> {
        let keys: [(_, _, &[Kind]); 9] = [
            ("token_file", self.token_file.is_some(), &[Kind::Webhook, Kind::Influx, Kind::Nats]),
            ("headers_file", self.headers_file.is_some(), &[Kind::Webhook, Kind::Influx]),
            ("body", self.body.is_some(), &[Kind::Webhook]),
            ("confirming_status", self.confirming_status.is_some(), &[Kind::Webhook]),
            ("measurement", self.measurement.is_some(), &[Kind::Influx]),
            ("tags", !self.tags.is_empty(), &[Kind::Influx]),
            ("time_key", self.time_key.is_some(), &[Kind::Influx]),
            ("table", self.table.is_some(), &[Kind::Postgres]),
            ("subject_prefix", self.subject_prefix.is_some(), &[Kind::Nats]),
        ];
        match keys.iter().find(|(_, is_set, kinds)| *is_set && !kinds.contains(&kind)) {
            Some((key, ..)) => {
                Err((key, format!("has no effect with kind = {:?}; remove it", kind.name())))
            }
            None => Ok(()),
        }
    }

    fn check_login(&self, kind: Kind, has_tls: bool) -> Result<(), Wrong> {
        let (user, cert, key) =
            (self.username.is_some(), self.certfile.is_some(), self.keyfile.is_some());
        let needs_tls = cert || self.cafile.is_some() || self.insecure;
        let mistakes = [
            (kind == Kind::Postgres && !user, "username", "is missing; PostgreSQL needs a user"),
            (self.password_file.is_some() && !user, "username", "is missing beside password_file"),
            (self.token_file.is_some() && user, "token_file", "stands beside username; remove one"),
            (cert && !key, "keyfile", "is missing beside certfile"),
            (key && !cert, "certfile", "is missing beside keyfile"),
            (
                needs_tls && !has_tls,
                "url",
                "is without TLS, but there are TLS files or insecure; use https://, tls:// or ?sslmode=require",
            ),
        ];
        let found = mistakes.into_iter().find(|(is_made, ..)| *is_made);
        found.map_or(Ok(()), |(_, key, why)| Err((key, why.to_owned())))
    }

    fn credentials(&self, has_tls: bool, clock: &CertificateClock) -> Result<Credentials, Wrong> {
        let headers = self.headers_file.as_deref().map(read_headers).transpose();
        Ok(Credentials {
            tls: has_tls.then(|| self.tls_files().load(clock)).transpose()?.map(|tls| tls.config),
            username: self.username.clone(),
            password: secret("password_file", self.password_file.as_deref())?.unwrap_or_default(),
            token: secret("token_file", self.token_file.as_deref())?,
            headers: headers.map_err(|why| ("headers_file", why))?.unwrap_or_default(),
        })
    }
}

fn filter(text: &str) -> Result<TopicFilter, Wrong> {
    let wrong = |why: String| ("topics", format!("the filter {text:?} {why}"));
    let filter = TopicFilter::new(text.to_owned()).map_err(|why| wrong(why.to_string()))?;
    if filter.share_group().is_some() {
        return Err(wrong("has a share group, which a sink cannot join".into()));
    }
    if text.len() > NAME_BYTES_MAX {
        return Err(wrong(format!("has more than {NAME_BYTES_MAX} bytes")));
    }
    Ok(filter)
}

fn secret(key: &'static str, file: Option<&Path>) -> Result<Option<String>, Wrong> {
    let Some(file) = file else { return Ok(None) };
    match first_line(file) {
        Ok(line) if line.is_empty() => Err((key, format!("{} is empty", file.display()))),
        Ok(line) => Ok(Some(line)),
        Err(why) => Err((key, format!("cannot read {}: {why}", file.display()))),
    }
}
