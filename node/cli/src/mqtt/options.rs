//! The flags that `outpost pub` and `outpost sub` share with mosquitto_pub and mosquitto_sub.

use std::path::PathBuf;

use bytes::Bytes;
use clap::Args;
use outpost_model::ServerUrl;

use super::dial::{Dialer, Layers, Secure};
use super::properties::Properties;
use crate::duration::{Times, seconds};
use crate::failure::Failure;

/// Options of the connection.
#[derive(Debug, Clone, Args)]
pub struct Connection {
    /// Host to connect to
    #[arg(
        short = 'h',
        long,
        value_name = "HOST",
        default_value = "127.0.0.1",
        env = "OUTPOST_MQTT_HOST",
        hide_env_values = true
    )]
    pub host: String,
    /// Port to connect to; left out: 1883, 8883 with TLS, 8083 with WebSocket, 8084 with both
    #[arg(
        short = 'p',
        long,
        value_name = "PORT",
        env = "OUTPOST_MQTT_PORT",
        hide_env_values = true
    )]
    pub port: Option<u16>,
    /// The connection as URL: mqtt://[user[:password]@]host[:port][/topic], or mqtts://, ws://, wss://; takes
    /// precedence over -h and -p
    #[arg(short = 'L', long, value_name = "URL")]
    pub url: Option<String>,
    /// Client id; left out: a generated one
    #[arg(short = 'i', long, value_name = "ID")]
    pub id: Option<String>,
    /// Client id made of this prefix and the process id
    #[arg(short = 'I', long, value_name = "PREFIX", conflicts_with = "id")]
    pub id_prefix: Option<String>,
    /// User name
    #[arg(short = 'u', long, value_name = "NAME")]
    pub username: Option<String>,
    /// Password; OUTPOST_MQTT_PASSWORD is safer, because `ps` shows flags
    #[arg(
        short = 'P',
        long,
        value_name = "PASSWORD",
        allow_hyphen_values = true,
        env = "OUTPOST_MQTT_PASSWORD",
        hide_env_values = true
    )]
    pub pw: Option<String>,
    /// Print sent and received packets on standard error
    #[arg(short = 'd', long)]
    pub debug: bool,
    /// Print nothing on standard error, not even errors
    #[arg(long)]
    pub quiet: bool,
    /// Keep the session: no clean session (3.1.1), no clean start (5); needs -i
    #[arg(short = 'c', long, requires = "id")]
    pub disable_clean_session: bool,
    /// Time between pings, such as 60 (seconds) or 5m
    #[arg(short = 'k', long, value_name = "TIME", default_value_t = 60, value_parser = Times::new("s", "5s", "65535s").in_s::<u16>())]
    pub keepalive: u16,
    /// mqttv5 (or 5), mqttv311 (or 311)
    #[arg(short = 'V', long, value_name = "VERSION", default_value = "mqttv5", value_parser = Version::parse)]
    pub protocol_version: Version,
    /// Session expiry interval (MQTT 5), such as 3600 (seconds) or 7d; -1: never
    #[arg(short = 'x', long, value_name = "TIME", allow_negative_numbers = true, value_parser = expiry_s)]
    pub session_expiry_interval: Option<u32>,
    /// Unacknowledged QoS 1 and 2 messages at a time
    #[arg(short = 'M', long, value_name = "COUNT", default_value_t = 20, value_parser = clap::value_parser!(u16).range(1..))]
    pub max_inflight: u16,
    /// MQTT 5 property: -D COMMAND NAME VALUE, or -D COMMAND user-property NAME VALUE
    #[arg(short = 'D', long, num_args = 3..=4, value_names = ["COMMAND", "NAME", "VALUE"], allow_negative_numbers = true)]
    pub property: Vec<String>,
    /// Topic of the will
    #[arg(long, value_name = "TOPIC")]
    pub will_topic: Option<String>,
    /// Payload of the will
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true, requires = "will_topic")]
    pub will_payload: Option<String>,
    /// QoS of the will
    #[arg(long, value_name = "QOS", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=2))]
    pub will_qos: u8,
    /// Retain the will
    #[arg(long, requires = "will_topic")]
    pub will_retain: bool,
    /// Accepted for compatibility with mosquitto; TCP_NODELAY is always on
    #[arg(long, hide = true)]
    pub nodelay: bool,
    /// Trust the system's CA certificates; turns on TLS
    #[arg(long, conflicts_with_all = ["cafile", "capath"])]
    pub tls_use_os_certs: bool,
    #[command(flatten)]
    pub secure: Secure,
    #[command(flatten)]
    pub absent: Absent,
}

/// Flags of mosquitto's clients without support here. They are refused, because ignoring them would change the
/// connection.
#[derive(Debug, Clone, Default, Args)]
#[command(next_help_heading = "Not supported; these flags are refused")]
pub struct Absent {
    /// Pre-shared key
    #[arg(long, value_name = "HEX")]
    pub psk: Option<String>,
    /// Identity of the pre-shared key
    #[arg(long, value_name = "ID")]
    pub psk_identity: Option<String>,
    /// OpenSSL's list of ciphers
    #[arg(long, value_name = "LIST")]
    pub ciphers: Option<String>,
    /// Unix socket
    #[arg(long, value_name = "PATH")]
    pub unix: Option<PathBuf>,
    /// SOCKS proxy
    #[arg(long, value_name = "URL")]
    pub proxy: Option<String>,
    /// Local address to connect from
    #[arg(short = 'A', value_name = "ADDRESS")]
    pub bind: Option<String>,
}

impl Absent {
    fn first(&self) -> Option<&'static str> {
        let flags = [
            (self.psk.is_some(), "--psk"),
            (self.psk_identity.is_some(), "--psk-identity"),
            (self.ciphers.is_some(), "--ciphers"),
            (self.unix.is_some(), "--unix"),
            (self.proxy.is_some(), "--proxy"),
            (self.bind.is_some(), "-A"),
        ];
        flags.into_iter().find(|(given, _)| *given).map(|(_, name)| name)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Version {
    V311,
    V5,
}

impl Version {
    fn parse(text: &str) -> Result<Self, String> {
        match text {
            "mqttv5" | "5" => Ok(Self::V5),
            "mqttv311" | "311" => Ok(Self::V311),
            "mqttv31" | "31" => Err("MQTT 3.1 is not supported; use mqttv311 or mqttv5".into()),
            _ => Err("known are mqttv5 (or 5) and mqttv311 (or 311)".into()),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Will {
    pub topic: String,
    pub payload: Bytes,
    pub qos: u8,
    pub retain: bool,
}

/// The connection that the flags describe.
#[derive(Debug, Clone)]
pub struct Target {
    pub host: String,
    pub port: u16,
    /// Connects by TLS or WebSocket. Absent for plain TCP.
    pub dialer: Option<Dialer>,
    pub client_id: String,
    pub username: Option<String>,
    pub password: Option<String>,
    pub clean: bool,
    pub keep_alive_s: u16,
    pub version: Version,
    pub session_expiry_s: Option<u32>,
    /// Unacknowledged QoS 1 and 2 messages. Lower: each round trip on a slow link causes a pause; higher: more memory,
    /// and more repeated messages after a lost connection.
    pub inflight_max: u16,
    pub will: Option<Will>,
    pub properties: Properties,
    /// The topic in the URL.
    pub topic: Option<String>,
}

impl Connection {
    /// Combines URL and flags and checks them. `verb` becomes part of a generated client id.
    pub fn target(&self, verb: &str) -> Result<Target, Failure> {
        if let Some(flag) = self.absent.first() {
            return Err(Failure::usage(format!("{flag}: not supported; nothing was sent")));
        }
        if self.host.matches(':').count() == 1 || self.host.contains('/') {
            return Err(Failure::usage("-h takes only the host; a port follows -p, and a URL -L"));
        }
        let properties = Properties::parse(&self.property)?;
        if self.protocol_version == Version::V311
            && (!self.property.is_empty() || self.session_expiry_interval.is_some())
        {
            return Err(Failure::usage("-D and -x need MQTT 5; leave out -V mqttv311"));
        }
        if let Some(topic) = &self.will_topic {
            outpost_model::topic::check_name(topic)
                .map_err(|why| Failure::usage(format!("--will-topic {topic:?} {why}")))?;
        }
        let mut target = Target {
            host: self.host.clone(),
            port: 0,
            dialer: None,
            client_id: self.client_id(verb),
            username: self.username.clone(),
            password: self.pw.clone(),
            clean: !self.disable_clean_session,
            keep_alive_s: self.keepalive,
            version: self.protocol_version,
            session_expiry_s: self.session_expiry_s(&properties),
            inflight_max: self.max_inflight,
            will: self.will(),
            properties,
            topic: None,
        };
        let mut layers = self.secure.layers();
        let mut port = self.port;
        layers.tls |= self.tls_use_os_certs;
        if let Some(url) = &self.url {
            let of_url = apply_url(url, &mut target)
                .map_err(|why| Failure::usage(format!("the URL after -L: {why}")))?;
            port = of_url.port;
            layers =
                Layers { tls: layers.tls || of_url.layers.tls, ws: layers.ws || of_url.layers.ws };
        }
        target.port = port.unwrap_or(layers.port());
        target.dialer = self.secure.dialer(layers, &target.host, target.port)?;
        Ok(target)
    }

    fn client_id(&self, verb: &str) -> String {
        match (&self.id, &self.id_prefix) {
            (Some(id), _) => id.clone(),
            (None, Some(prefix)) => format!("{prefix}{}", std::process::id()),
            (None, None) => {
                let now_us = outpost_system::clock::wall_us();
                format!("outpost-{verb}-{:x}-{:x}", std::process::id(), now_us & 0xffff_ffff)
            }
        }
    }

    /// As in mosquitto, -c without -x keeps the session for as long as the server allows.
    fn session_expiry_s(&self, properties: &Properties) -> Option<u32> {
        let kept = (self.disable_clean_session && self.protocol_version == Version::V5)
            .then_some(u32::MAX);
        self.session_expiry_interval.or(properties.connect.session_expiry_interval).or(kept)
    }

    fn will(&self) -> Option<Will> {
        self.will_topic.as_ref().map(|topic| Will {
            topic: topic.clone(),
            payload: self.will_payload.clone().unwrap_or_default().into(),
            qos: self.will_qos,
            retain: self.will_retain,
        })
    }
}

fn expiry_s(text: &str) -> Result<u32, String> {
    if matches!(text, "-1" | "∞") { Ok(u32::MAX) } else { seconds(text) }
}

/// The connection's address in a URL.
struct OfUrl {
    layers: Layers,
    port: Option<u16>,
}

fn apply_url(url: &str, target: &mut Target) -> Result<OfUrl, String> {
    let form = "write mqtt://host[:port]/topic";
    let url = with_escaped_login(url);
    let ServerUrl { scheme, login, host, port, rest, .. } =
        ServerUrl::parse(&url).map_err(|why| format!("it {why}; {form}"))?;
    let known = "mqtt://, mqtts://, ws:// and wss://";
    let layers = Layers::of_scheme(&scheme)
        .ok_or_else(|| format!("{scheme}:// is not supported; use {known}"))?;
    if let Some((user, password)) = login {
        target.username = Some(percent_decoded(&user)?);
        let password = password.as_deref().map(percent_decoded).transpose()?;
        target.password = password.or(target.password.take());
    }
    target.host = host;
    // All behind the first slash is the topic, also a `#` or a `?`.
    let topic = rest.strip_prefix('/').filter(|topic| !topic.is_empty());
    target.topic = topic.map(percent_decoded).transpose()?;
    Ok(OfUrl { layers, port })
}

/// Escapes each `#` and `?` before the topic. As for mosquitto's clients, a password may have them as they are.
fn with_escaped_login(url: &str) -> String {
    let topic_at = url.match_indices('/').nth(2).map_or(url.len(), |(at, _)| at);
    let (head, topic) = url.split_at(topic_at);
    head.replace('#', "%23").replace('?', "%3F") + topic
}

fn percent_decoded(text: &str) -> Result<String, String> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !text.split('%').skip(1).all(is_escape) {
        return Err("a % without two hex digits after it".into());
    }
    let decoded = percent_encoding::percent_decode_str(text).decode_utf8();
    decoded.map(Into::into).map_err(|_| "it is no UTF-8 after decoding %".into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Parser)]
    #[command(disable_help_flag = true)]
    struct Only {
        #[command(flatten)]
        connection: Connection,
    }

    fn target(flags: &[&str]) -> Result<Target, Failure> {
        let only = Only::try_parse_from([&["x"], flags].concat())
            .map_err(|error| Failure::usage(error.to_string()))?;
        only.connection.target("test")
    }

    #[test]
    fn a_url_carries_everything() {
        let found = target(&["-L", "mqtt://an%40n:pw@gateway:1884/a/%2Bb"]).expect("valid");
        assert_eq!((found.host.as_str(), found.port), ("gateway", 1884));
        assert_eq!(
            (found.username.as_deref(), found.password.as_deref()),
            (Some("an@n"), Some("pw"))
        );
        assert_eq!(found.topic.as_deref(), Some("a/+b"));
        let found = target(&["-L", "mqtt://[::1]/t"]).expect("valid");
        assert_eq!((found.host.as_str(), found.port), ("::1", 1883));
        let found = target(&["-L", "ws://ann:a#b?@h:80/plant/../#"]).expect("valid");
        assert_eq!((found.port, found.topic.as_deref()), (80, Some("plant/../#")));
        assert_eq!(found.password.as_deref(), Some("a#b?"));
        for bad in ["quic://h/t", "h/t", "mqtt:///t", "mqtt://h:x/t", "mqtt://h/%4"] {
            assert!(target(&["-L", bad]).is_err(), "{bad}");
        }
    }

    #[test]
    fn the_port_follows_from_what_is_spoken() {
        let port = |flags: &[&str]| target(flags).expect("valid").port;
        assert_eq!(port(&[]), 1883);
        assert_eq!(port(&["--ws"]), 8083);
        assert_eq!(port(&["-L", "ws://h/t"]), 8083);
        assert_eq!(port(&["-L", "ws://h:9001/t"]), 9001);
        assert_eq!(port(&["--ws", "-p", "9001"]), 9001);
        assert!(target(&[]).expect("valid").dialer.is_none(), "plain TCP is the library's own");
    }

    #[test]
    fn an_unsupported_option_is_refused_by_name() {
        for (flags, name) in [
            (&["--psk", "00"][..], "--psk"),
            (&["--insecure"], "--insecure"),
            (&["--tls-version", "tlsv1.2"], "--tls-version"),
            (
                &["--cafile", "/nowhere/ca.pem"],
                "--cafile: cannot read /nowhere/ca.pem: No such file",
            ),
        ] {
            let refused = target(flags).expect_err("refused");
            assert!(refused.to_string().contains(name), "{refused}");
            assert_eq!(refused.code(), 2);
        }
    }

    #[test]
    fn a_kept_session_needs_an_id_and_does_not_expire_in_mqtt_5() {
        assert!(target(&["-c"]).is_err());
        let kept = target(&["-c", "-i", "x"]).expect("valid");
        assert_eq!((kept.clean, kept.session_expiry_s), (false, Some(u32::MAX)));
        assert_eq!(
            target(&["-c", "-i", "x", "-x", "60"]).expect("valid").session_expiry_s,
            Some(60)
        );
        assert_eq!(target(&["-c", "-i", "x", "-V", "311"]).expect("valid").session_expiry_s, None);
    }

    #[test]
    fn made_up_client_ids_say_who_made_them() {
        assert!(target(&[]).expect("valid").client_id.starts_with("outpost-test-"));
        assert_eq!(
            target(&["-I", "line-"]).expect("valid").client_id,
            format!("line-{}", std::process::id())
        );
    }
}
