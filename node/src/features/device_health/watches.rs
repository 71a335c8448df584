//! The sections `[fleet]` and `[[watch]]`, checked and ready for use.

use outpost_actors::ports::Identity;
use outpost_health::{Settings, TopicPattern, glob_matches, watch_key};
use serde_json::Value;

use super::query::Query;
use crate::config::sections::fleet;
use crate::config::{Checks, Config};

/// A key below `watch[N]`, what is wrong with it, and the advice.
type Mistake = (String, String, &'static str);

pub(super) struct Watches {
    pub all: Vec<Watch>,
    /// As configured.
    source: Vec<fleet::Watch>,
}

pub(super) struct Watch {
    pub key: u32,
    pub selector: Selector,
    pub silent_after_s: Option<u32>,
    checks: Vec<(String, Query)>,
}

pub(super) enum Selector {
    Topic(TopicPattern),
    Role(String),
    Client(String),
}

pub(super) fn settings(config: &Config) -> Settings {
    let (keys, ms) = (&config.fleet, |seconds: u32| i64::from(seconds) * 1_000);
    Settings {
        lost_after_ms: ms(keys.lost_after_s),
        steady_after_ms: ms(keys.steady_after_s),
        silent_after_ms_min: ms(keys.silent_after_s_min),
        stuck_after_ms: ms(keys.stuck_after_s),
        flapping_calm_ms: ms(keys.flapping_calm_s),
        repeat_after_ms: ms(keys.repeat_after_s),
        repeats: keys.repeats,
        give_up_after_ms: ms(keys.give_up_after_s),
        watched_max: keys.watched_max,
    }
}

pub(super) fn check(config: &Config, checks: &mut Checks<'_>) {
    for (index, watch) in config.watch.iter().enumerate() {
        if let Err((key, why, advice)) = Watch::new(watch) {
            checks.wrong(&format!("watch[{index}]{key}"), why, advice);
        }
    }
}

impl Watches {
    pub fn new(config: &Config) -> Self {
        let all = config.watch.iter().filter_map(|watch| Watch::new(watch).ok()).collect();
        Self { all, source: config.watch.clone() }
    }

    pub fn is_of(&self, config: &Config) -> bool {
        self.source == config.watch
    }

    /// The topic filters of sensors.
    pub fn filters(&self) -> Vec<String> {
        self.patterns().map(|(_, pattern)| pattern.filter().to_owned()).collect()
    }

    pub fn patterns(&self) -> impl Iterator<Item = (u32, &TopicPattern)> {
        self.all.iter().filter_map(|watch| match &watch.selector {
            Selector::Topic(pattern) => Some((watch.key, pattern)),
            _ => None,
        })
    }

    /// The key of the first watch that makes this client a device.
    pub fn naming(&self, client: &Identity, config: &Config) -> Option<u32> {
        let has_role = |role: &str| {
            let users = config.security.user.iter();
            let mut own = users.filter(|user| Some(&*user.name) == client.user.as_deref());
            client.roles.iter().any(|own| **own == *role)
                || own.any(|user| user.roles.iter().any(|own| own == role))
        };
        let names = |watch: &&Watch| match &watch.selector {
            Selector::Topic(_) => false,
            Selector::Role(role) => has_role(role),
            Selector::Client(pattern) => glob_matches(pattern, &client.client_id),
        };
        self.all.iter().find(names).map(|watch| watch.key)
    }

    /// The first check that is false for this state of a shadow, with the values that it has read.
    pub fn failed_check(&self, watches: &[usize], state: &Value) -> Option<String> {
        let mut checks =
            watches.iter().filter_map(|at| self.all.get(*at)).flat_map(|watch| &watch.checks);
        checks.find_map(|(name, query)| Some(format!("{name}: {}", query.failure(state)?)))
    }
}

impl Watch {
    pub fn has_checks(&self) -> bool {
        !self.checks.is_empty()
    }

    fn new(keys: &fleet::Watch) -> Result<Self, Mistake> {
        let (selector, text) = match (&keys.topic, &keys.role, &keys.client) {
            (Some(topic), None, None) => {
                let wrong =
                    |why| (".topic".to_owned(), why, "write it like \"zigbee2mqtt/{name}\"");
                (
                    Selector::Topic(TopicPattern::new(topic).map_err(wrong)?),
                    format!("topic {topic}"),
                )
            }
            (None, Some(role), None) => (Selector::Role(role.clone()), format!("role {role}")),
            (None, None, Some(client)) => {
                (Selector::Client(client.clone()), format!("client {client}"))
            }
            _ => {
                let why = "a watch needs exactly one of topic, role and client".to_owned();
                return Err((String::new(), why, "write a [[watch]] for each of them"));
            }
        };
        let check = |(name, condition): (&String, &Value)| {
            let text = condition.as_str().ok_or_else(|| "a check is a text".to_owned());
            let query = text.and_then(Query::of_check).map_err(|why| {
                (
                    ".checks".to_owned(),
                    format!("{name}: {why}"),
                    "write it like \"reported.battery >= 15\"",
                )
            });
            Ok((name.clone(), query?))
        };
        let checks = keys.checks.iter().map(check).collect::<Result<_, Mistake>>()?;
        Ok(Self { key: watch_key(&text), selector, silent_after_s: keys.silent_after_s, checks })
    }
}
