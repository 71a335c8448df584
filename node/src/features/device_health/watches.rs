//! The sections `[fleet]` and `[[watch]]`, checked and ready for use.

use outpost_actors::ports::Identity;
use outpost_discovery::{Preset, TopicWatch};
use outpost_health::{
    Bound, CheckResult, Guard, GuardCheck, Health, Id, Kind, Outcome, Protocol, Settings, Severity,
    Thing, ValueRule, glob_matches, watch_key,
};
use serde_json::Value;

use super::query::Query;
use crate::config::sections::fleet;
use crate::config::{Checks, Config};

/// Ten years. A longer hold time never ends either.
const HOLD_MS: u64 = 315_360_000_000;

/// A check with such a word in its name, or in that of a value, is critical and outlasts a pause. `gas_meter` is no such name.
const VITAL_WORDS: [&str; 4] = ["smoke", "monoxide", "leak", "flood"];

/// A key below `watch[N]`, what is wrong with it, and the advice.
type Mistake = (String, String, &'static str);

pub(super) struct Watches {
    pub all: Vec<Watch>,
    fleeting_keys: Vec<String>,
    checked_values: Vec<Vec<u32>>,
    /// As configured.
    source: Vec<fleet::Watch>,
    stored: Vec<(String, fleet::Watch)>,
}

pub(super) struct Watch {
    /// `None` for a watch of the configuration.
    pub name: Option<String>,
    pub keys: fleet::Watch,
    pub key: u32,
    pub selector: Selector,
    pub severities: Vec<(String, Severity)>,
    /// Such as `title Freezer*`.
    text: String,
    checks: Vec<Check>,
    value_rules: Vec<ValueRule>,
}

struct Check {
    key: u32,
    name: String,
    /// `None`: the check is `off`.
    query: Option<Query>,
    hold_ms: u64,
    /// The time for which the condition must be true to end the alarm. `None`: that depends on the distance from the limit.
    clear_ms: Option<u64>,
}

/// Why the checks of a device run.
#[derive(Clone, Copy)]
pub(super) enum Occasion<'a> {
    /// Its shadow has changed.
    Shadow,
    /// `keys` are those of the watches whose topic matches.
    Message { keys: &'a [u32] },
    /// The watches have changed.
    Edit,
    /// The device has got its checks. None of them has values yet.
    Begin,
}

pub(super) enum Selector {
    Topic(TopicWatch),
    Role(String),
    Client(String),
    Title(String),
}

pub(super) fn settings(config: &Config, watches: &Watches) -> Settings {
    let keys = &config.fleet;
    let ms = |seconds: u32| i64::from(seconds) * 1_000;
    Settings {
        lost_after_ms: ms(keys.lost_after_s),
        site_alarm_after_ms: ms(keys.site_alarm_after()),
        steady_after_ms: ms(keys.steady_after_s),
        silent_after_ms: ms(keys.silent_after_s),
        silent_after_ms_min: ms(keys.silent_after_s_min),
        stuck_after_ms: ms(keys.stuck_after_s),
        flapping_calm_ms: ms(keys.flapping_calm_s),
        repeat_after_ms: ms(keys.repeat_after_s),
        repeats: keys.repeats,
        give_up_after_ms: ms(keys.give_up_after_s),
        watched_max: keys.watched_max,
        values_bytes_max: keys.values_bytes_max.unwrap_or_else(|| usual_values_bytes(config)),
        check_keys: watches.all.iter().flat_map(|it| &it.checks).map(|check| check.key).collect(),
        fleeting_keys: watches.fleeting_keys.clone(),
        checked_values: watches.checked_values.clone(),
        value_rules: watches.all.iter().map(|watch| watch.value_rules.clone()).collect(),
    }
}

fn usual_values_bytes(config: &Config) -> usize {
    let share = usize::try_from(config.limits.memory_budget() / 8).unwrap_or(usize::MAX);
    share.max(Settings::default().values_bytes_max)
}

pub(super) fn check(config: &Config, checks: &mut Checks<'_>) {
    for (index, watch) in config.watch.iter().enumerate() {
        if let Err((key, why, advice)) = Watch::new(None, watch) {
            checks.wrong(&format!("watch[{index}]{key}"), why, advice);
        }
    }
}

impl Watches {
    /// `stored` has the watches of the registry with their names.
    pub fn new(config: &Config, stored: Vec<(String, fleet::Watch)>) -> Self {
        // The cloud may have pushed a watch that it has itself too.
        let further = stored
            .iter()
            .filter(|(name, keys)| !(name.starts_with('@') && config.watch.contains(keys)));
        let named = further.map(|(name, keys)| (Some(name.clone()), keys));
        let all = config.watch.iter().map(|keys| (None, keys)).chain(named);
        let mut all: Vec<Watch> =
            all.filter_map(|(name, keys)| Watch::new(name, keys).ok()).collect();
        let is_alike = config.site_names().is_some();
        for watch in all.iter_mut().filter(|_| is_alike) {
            if let Selector::Topic(watch) = &mut watch.selector {
                watch.set_alike();
            }
        }
        let checks = all.iter().flat_map(|watch| &watch.checks).flat_map(|check| &check.query);
        let fleeting_keys = checks.flat_map(Query::fleeting_keys).collect();
        let checked_values = all.iter().map(Watch::checked_values).collect();
        Self { all, fleeting_keys, checked_values, source: config.watch.clone(), stored }
    }

    pub fn is_of(&self, config: &Config, stored: &[(String, fleet::Watch)]) -> bool {
        self.source == config.watch && self.stored == stored
    }

    pub fn of_topics(&self) -> Vec<TopicWatch> {
        self.all.iter().filter_map(Watch::of_topic).cloned().collect()
    }

    /// The watches whose topics have named this device.
    pub fn of_thing<'a>(&'a self, thing: Thing<'a>) -> impl Iterator<Item = &'a TopicWatch> {
        self.all.iter().filter_map(Watch::of_topic).filter(move |watch| thing.has_watch(watch.key))
    }

    /// The key of the first watch that makes this client a device.
    pub fn naming(&self, client: &Identity, config: &Config) -> Option<u32> {
        self.all.iter().find(|watch| watch.names(client, config)).map(|watch| watch.key)
    }

    /// Whether any check reads the messages of clients.
    pub fn checks_clients(&self) -> bool {
        self.all.iter().any(|it| {
            it.has_checks() && matches!(it.selector, Selector::Role(_) | Selector::Client(_))
        })
    }

    /// Whether a check reads the messages of this client. `roles` are those of its credential.
    pub fn checks_client(&self, client: &Identity, roles: &[String], config: &Config) -> bool {
        let names_login = |watch: &Watch| match &watch.selector {
            Selector::Topic(_) | Selector::Title(_) => false,
            Selector::Role(role) => roles.contains(role),
            Selector::Client(pattern) => {
                client.user.as_deref().is_some_and(|user| glob_matches(pattern, user))
            }
        };
        self.all.iter().any(|it| it.has_checks() && (it.names(client, config) || names_login(it)))
    }

    /// Runs the checks of a device on its values, which have the form of a shadow's state.
    pub fn run_checks(&self, health: &mut Health, id: Id, state: &Value, occasion: Occasion<'_>) {
        let Some(thing) = health.thing(id) else { return };
        let result = |(watch, check): (&Watch, &'_ Check)| {
            let Some(query) = &check.query else { return Outcome::Off };
            // Each topic of a device may have a single value, and all of them are called `value`.
            let has_value = match occasion {
                Occasion::Shadow => true,
                Occasion::Message { keys } => {
                    keys.contains(&watch.key) || !matches!(watch.selector, Selector::Topic(_))
                }
                Occasion::Edit => !health.has_several_topics(id),
                Occasion::Begin => return query.unread(),
            };
            let paths = query.shadow_paths();
            let is_blind = |path: &&[String]| match path {
                [section, ..] if section == "desired" => !matches!(occasion, Occasion::Shadow),
                [_, name] => name == outpost_health::readings::SINGLE && !has_value,
                _ => false,
            };
            // An LwM2M device has two shadows, and a look at one of them is no look at all values.
            let is_whole =
                matches!(occasion, Occasion::Shadow) && thing.protocol() != Some(Protocol::Lwm2m);
            let judge = || health.judge(id, state, &|state| query.outcome(state));
            match if paths.iter().any(is_blind) { query.unread() } else { judge() } {
                Outcome::Unread(paths) if is_whole => Outcome::Gone(paths),
                outcome @ (Outcome::Passes | Outcome::Recovers(_)) => {
                    check.clear_ms.map_or(outcome, Outcome::Recovers)
                }
                outcome => outcome,
            }
        };
        let results = self.checks_of(thing).map(|(watch, check)| CheckResult {
            key: check.key,
            name: (*check.name).into(),
            hold_ms: check.hold_ms,
            outcome: result((watch, check)),
        });
        let results = results.collect();
        health.handle_checks(id, results);
    }

    fn checks_of<'a>(&'a self, thing: Thing<'_>) -> impl Iterator<Item = (&'a Watch, &'a Check)> {
        let watches = thing.profile().checks.iter().filter_map(|at| self.all.get(*at));
        watches.flat_map(|watch| watch.checks.iter().map(move |check| (watch, check)))
    }
}

impl Watch {
    pub fn has_checks(&self) -> bool {
        !self.checks.is_empty() || !self.value_rules.is_empty()
    }

    pub fn check_names(&self) -> impl Iterator<Item = &String> {
        self.keys.checks.keys()
    }

    /// `None`: the watch only turns things off.
    pub fn guard(&self, health: &Health) -> Option<Guard> {
        let of_condition = |Check { key, name, query, .. }: &Check| {
            let paths = query.as_ref()?.shadow_paths().into_iter();
            let paths = paths.filter(|path| path[0] == "reported").map(|path| path[1..].join("."));
            Some(GuardCheck { key: *key, name: name.clone(), paths: paths.collect() })
        };
        let of_rule = |rule: &ValueRule| {
            let paths = vec![rule.path()?.to_owned()];
            Some(GuardCheck { key: rule.key, name: rule.name.clone(), paths })
        };
        let checks = self.checks.iter().filter_map(of_condition);
        let checks: Vec<_> = checks.chain(self.value_rules.iter().filter_map(of_rule)).collect();
        let is_seen = |thing: &Thing<'_>| thing.node().is_some() || thing.about().is_described;
        let only_turns_off = checks.is_empty()
            && self.keys.silent_after_s.map_or(self.has_checks(), |limit_s| limit_s == 0);
        (!only_turns_off).then(|| Guard {
            key: self.key,
            selector: self.text.clone(),
            is_of_cloud: self.name.as_ref().is_some_and(|name| name.starts_with('@')),
            is_selective: match &self.selector {
                Selector::Topic(_) => false,
                Selector::Role(_) => true,
                Selector::Client(pattern) | Selector::Title(pattern) => pattern != "*",
            },
            has_match: health
                .things()
                .filter(is_seen)
                .any(|thing| self.applies(thing, &thing.profile().roles)),
            checks,
        })
    }

    /// `roles` are those of the device's credential.
    pub fn applies(&self, thing: Thing<'_>, roles: &[String]) -> bool {
        match &self.selector {
            _ if thing.kind() != Kind::Device => false,
            _ if thing.has_watch(self.key) => true,
            Selector::Topic(_) => false,
            Selector::Role(role) => roles.contains(role),
            Selector::Client(pattern) => {
                !thing.about().has_own_name && glob_matches(pattern, thing.name())
            }
            Selector::Title(pattern) => {
                thing.title().is_some_and(|title| glob_matches(pattern, title))
            }
        }
    }

    fn checked_values(&self) -> Vec<u32> {
        self.checks.iter().flat_map(|check| &check.query).flat_map(Query::checked_values).collect()
    }

    fn of_topic(&self) -> Option<&TopicWatch> {
        if let Selector::Topic(watch) = &self.selector { Some(watch) } else { None }
    }

    fn names(&self, client: &Identity, config: &Config) -> bool {
        match &self.selector {
            Selector::Topic(_) | Selector::Title(_) => false,
            Selector::Role(role) => {
                let users = config.security.user.iter();
                let mut own = users.filter(|user| Some(&*user.name) == client.user.as_deref());
                client.roles.iter().any(|own| **own == **role)
                    || own.any(|user| user.roles.contains(role))
            }
            Selector::Client(pattern) => glob_matches(pattern, &client.client_id),
        }
    }

    pub fn new(name: Option<String>, keys: &fleet::Watch) -> Result<Self, Mistake> {
        let preset = keys.preset.map(|preset| Preset::ALL[preset as usize]);
        let of_topic = [
            preset.map(|it| format!("preset {}", it.word())),
            keys.topic.as_ref().map(|it| format!("topic {it}")),
        ];
        let of_topic = Some(of_topic.into_iter().flatten().collect::<Vec<_>>().join(" "))
            .filter(|it| !it.is_empty());
        let (selector, text) = match (of_topic, &keys.role, &keys.client, &keys.title) {
            (Some(text), None, None, None) => {
                let wrong =
                    |why| (".topic".to_owned(), why, "write it like \"zigbee2mqtt/{name}\"");
                let watch = TopicWatch::new(watch_key(&text), keys.topic.as_deref(), preset);
                (Selector::Topic(watch.map_err(wrong)?), text)
            }
            (None, Some(role), None, None) => {
                (Selector::Role(role.clone()), format!("role {role}"))
            }
            (None, None, Some(client), None) => {
                (Selector::Client(client.clone()), format!("client {client}"))
            }
            (None, None, None, Some(title)) => {
                (Selector::Title(title.clone()), format!("title {title}"))
            }
            _ => {
                let why =
                    "a watch needs exactly one of topic, preset, role, client and title".to_owned();
                return Err((String::new(), why, "write a watch for each of them"));
            }
        };
        let mut checks = Vec::new();
        let mut value_rules = Vec::new();
        for (name, condition) in &keys.checks {
            let key = watch_key(&format!("{text} {name} {condition}"));
            let wrong =
                |why: String, advice| (".checks".to_owned(), format!("{name}: {why}"), advice);
            let advice = if cfg!(feature = "rules") {
                "write it like \"reported.battery >= 15\" or \"reported.t < -15 HOLD 10m\""
            } else {
                "use a build with the feature `rules`, or remove the check"
            };
            let condition = condition.as_str();
            let condition =
                condition.ok_or_else(|| wrong("a check is a text".to_owned(), advice))?;
            let rule = |bound| ValueRule { key, name: name.clone(), bound };
            if let Some(bound) = Bound::read(name, condition) {
                let advice = "correct the name or the text of the check";
                value_rules.push(rule(bound.map_err(|why| wrong(why, advice))?));
                continue;
            }
            let check = Check::read(key, name, condition).map_err(|why| wrong(why, advice))?;
            value_rules.extend(check.query.is_none().then(|| rule(Bound::Off)));
            checks.push(check);
        }
        let key = watch_key(&text);
        let severities = severities(keys, &checks)?;
        Ok(Self { name, keys: keys.clone(), key, selector, severities, text, checks, value_rules })
    }

    pub fn vital_checks(&self) -> impl Iterator<Item = String> {
        self.checks.iter().filter(|check| check.is_vital()).map(|check| check.name.clone())
    }
}

impl Check {
    fn is_vital(&self) -> bool {
        let paths = self.query.iter().flat_map(Query::shadow_paths);
        paths.filter_map(<[String]>::last).chain([&self.name]).any(|name| {
            let name = name.to_ascii_lowercase();
            name == "gas" || name.split(['_', '-', '.']).any(|word| VITAL_WORDS.contains(&word))
        })
    }

    /// Reads `off`, or a condition with `HOLD` and `CLEAR` at its end.
    fn read(key: u32, name: &str, text: &str) -> Result<Self, String> {
        let (text, clear_ms) = split_time(text, "clear")?;
        let (text, hold_ms) = split_time(text, "hold")?;
        let is_off = text.trim().eq_ignore_ascii_case("off");
        let query = if is_off { None } else { Some(Query::of_check(text)?) };
        Ok(Self { key, name: name.to_owned(), query, hold_ms: hold_ms.unwrap_or(0), clear_ms })
    }
}

/// Takes this word and its time from the end of a check.
fn split_time<'a>(text: &'a str, word: &str) -> Result<(&'a str, Option<u64>), String> {
    let words = text.to_ascii_lowercase().replace(['\n', '\t'], " ");
    // A path has a dot before the word, and a text has a quote after it.
    let is_outside = |at: &usize| !text[*at..].contains(['\'', '"']);
    let Some(at) = words.rfind(&format!(" {word} ")).filter(is_outside) else {
        return Ok((text, None));
    };
    let time = text[at + word.len() + 2..].trim();
    let ms = outpost_model::duration::parse_ms(time).ok_or_else(|| {
        format!("the {word} time {time:.32} is no duration such as 90s, 10m or 2h")
    })?;
    Ok((&text[..at], Some(ms.min(HOLD_MS))))
}

/// Whole names come before patterns, and the settings before the defaults.
fn severities(keys: &fleet::Watch, checks: &[Check]) -> Result<Vec<(String, Severity)>, Mistake> {
    let read = |(name, word): (&String, &Value)| {
        let why = || format!("{name}: {word} is no severity");
        let wrong = || (".severity".to_owned(), why(), "write critical, warning or info");
        Ok((name.clone(), word.as_str().and_then(Severity::of).ok_or_else(wrong)?))
    };
    let mut all = keys.severity.iter().flatten().map(read).collect::<Result<Vec<_>, Mistake>>()?;
    all.sort_by_key(|(name, _)| (name.contains('*'), std::cmp::Reverse(name.len())));
    let vital = checks.iter().filter(|check| check.is_vital());
    all.extend(vital.map(|check| (check.name.clone(), Severity::Critical)));
    Ok(all)
}
