//! A rule as its author writes it.

use std::collections::BTreeMap;

use outpost_rule_sql::{Dialect, Plan};
use serde::{Deserialize, Serialize};

/// Characters of a rule's name.
const NAME_CHARS: usize = 64;

/// A stored rule that runs once has this before each of its nodes, or alone. No node has such a name.
const ONCE: &str = "once:";

/// A stored rule has its sites among its nodes, each behind this prefix.
const SITE: &str = "site:";

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Definition {
    pub sql: String,
    /// Without it, the SQL must show its dialect. A stored rule always has one.
    #[serde(default)]
    pub dialect: Option<Dialect>,
    #[serde(default)]
    pub actions: Vec<Action>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// The members that run the rule. Empty: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// Selectors of the leaves that run the rule. No member runs such a rule.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sites: Vec<String>,
    /// The rule also reads the messages that other nodes have accepted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cluster: bool,
    /// One of the nodes runs the rule for the messages of all nodes. Another one takes over when that node is lost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub once: bool,
    /// Each node has its own state and timers, for the messages that it accepts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub each_node: bool,
    /// The rule is disabled when this definition is put in force, as its export says. The flag is not part of the version.
    #[serde(default, skip_serializing)]
    pub disabled: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Publish(Publish),
    Shadow(ShadowUpdate),
    /// The name of a `[[sink]]`. A rule never names an address.
    Sink(String),
    /// Closes the connections of a device, on any node. The template gives its name or its client id.
    Disconnect(String),
    ResendDelta(ShadowName),
    Hold(Hold),
}

/// Keeps a wired output of the rule's node at the rule's result.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with `output`, such as pump/run")]
pub struct Hold {
    pub output: String,
    /// The time for which a result counts, such as `30s`. A rule on a timer needs none.
    #[serde(default, rename = "for", skip_serializing_if = "Option::is_none")]
    pub lease: Option<String>,
    /// The node writes the value again whenever the unit leaves it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub insist: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Publish {
    pub topic: String,
    /// Without it, the payload is the rule's result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload: Option<String>,
    #[serde(default = "at_least_once")]
    pub qos: Setting<u8>,
    #[serde(default, skip_serializing_if = "is_off")]
    pub retain: Setting<bool>,
    /// A template for each property of MQTT 5. A property whose template has no value is left out.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub properties: BTreeMap<Property, String>,
}

/// A value, or a template such as `${qos}`. A template without a value gives 0 or false.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(
    untagged,
    expecting = "qos is 0, 1 or 2, and retain is true or false, or each is a template"
)]
pub enum Setting<T> {
    Fixed(T),
    Template(String),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Property {
    ContentType,
    ResponseTopic,
    CorrelationData,
    /// `1` or `UTF8_DATA` for a text.
    PayloadFormat,
    ExpiryS,
    /// A JSON object. An array as the value repeats its key.
    User,
}

impl<T: Default> Default for Setting<T> {
    fn default() -> Self {
        Self::Fixed(T::default())
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object with `thing`, and `name` for a named shadow")]
pub struct ShadowName {
    pub thing: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ShadowUpdate {
    pub thing: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    pub section: Section,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Section {
    Desired,
    Reported,
}

impl Definition {
    /// A new text that shows no dialect keeps that of the version before it.
    pub fn following(mut self, earlier: Option<Dialect>) -> Self {
        if self.dialect.is_none() && Plan::compile(&self.sql, None).is_err_and(|why| why.ambiguous)
        {
            self.dialect = earlier;
        }
        self
    }

    pub fn runs_on(&self, node: &str) -> bool {
        self.sites.is_empty()
            && (self.nodes.is_empty() || self.nodes.iter().any(|name| name == node))
    }

    /// The form of the rule in its row.
    pub(crate) fn stored(mut self) -> Self {
        self.nodes.extend(self.sites.drain(..).map(|site| format!("{SITE}{site}")));
        if std::mem::take(&mut self.once) {
            if self.nodes.is_empty() {
                self.nodes.push(String::new());
            }
            self.nodes.iter_mut().for_each(|name| name.insert_str(0, ONCE));
        }
        self
    }

    /// Undoes [`Definition::stored`].
    pub(crate) fn plain(mut self) -> Self {
        if self.nodes.iter().any(|name| name.starts_with(ONCE)) {
            self.once = true;
            let names = self.nodes.iter().map(|name| name.trim_start_matches(ONCE));
            self.nodes = names.filter(|name| !name.is_empty()).map(str::to_owned).collect();
        }
        let sites = self.nodes.extract_if(.., |name| name.starts_with(SITE));
        self.sites.extend(sites.map(|name| name[SITE.len()..].to_owned()));
        // A site is the only runner of its rules, so `once` just adds the messages from its hub.
        if !self.sites.is_empty() {
            self.cluster |= std::mem::take(&mut self.once);
        }
        // A rule that runs once gets the messages of all nodes anyway.
        self.cluster &= !self.once;
        // Named nodes and sites run the rule for themselves anyway.
        self.each_node &= self.once || self.nodes.is_empty() && self.sites.is_empty();
        self
    }
}

pub fn check_name(name: &str) -> Result<(), String> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if is_plain && (1..=NAME_CHARS).contains(&name.len()) {
        return Ok(());
    }
    let shown: String = name.chars().take(2 * NAME_CHARS).collect();
    Err(format!(
        "{shown:?} is not a rule's name; use 1 to {NAME_CHARS} letters, digits, `-` and `_`"
    ))
}

fn at_least_once() -> Setting<u8> {
    Setting::Fixed(1)
}

fn is_off(retain: &Setting<bool>) -> bool {
    *retain == Setting::Fixed(false)
}
