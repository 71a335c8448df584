//! The sinks that can use a proxy.

use outpost_sinks::{Settings, Target};

use crate::config::sections::sink::Sink;
use crate::config::{Checks, Config};

/// The settings with the dialer of this sink.
pub(super) fn with_dialer(settings: Settings, sink: &Sink, config: &Config) -> Settings {
    Settings { dialer: config.dialer(sink.proxy.as_deref()), ..settings }
}

/// Refuses a proxy for the kinds whose client opens its own connections, which would go past the proxy.
pub(super) fn check(config: &Config, checks: &mut Checks<'_>) {
    for (index, sink) in config.sink.iter().enumerate() {
        let settings = sink.settings(&config.node.name, &Default::default());
        let Ok(Settings { target, address, .. }) = settings else { continue };
        let can_use =
            matches!(target, Target::Webhook(_) | Target::Influx(_) | Target::Postgres(..));
        let dialer = config.dialer(sink.proxy.as_deref());
        if !can_use && dialer.proxy_for(&address.host, address.port).is_some() {
            let why = format!(
                "a sink of the kind {:?} cannot use a proxy, because its client opens its own connections to all servers",
                target.kind().name()
            );
            let help = "set proxy = \"none\" in this sink, or add the host to proxy.no_proxy";
            checks.wrong(&format!("sink[{index}].url"), why, help);
        }
    }
}
