//! Rules: their definitions, states, tests and traces.

use std::collections::BTreeMap;

use serde::Deserialize as _;
use serde_json::Value;

use super::devices::Removal;

routes! {
    "Rules";
    /// List the rules with their state on this node.
    ListRules = GET "/api/v1/rules" for Viewer {
        answer: RuleList,
    }
    /// Show a rule with its versions.
    ShowRule = GET "/api/v1/rules/{name}" for Viewer {
        answer: RuleDetails,
        errors: [404],
    }
    /// Add a rule on all nodes, or a new version of the rule.
    PutRule = PUT "/api/v1/rules/{name}" for Admin {
        query: PutRuleQuery,
        headers: ["If-None-Match"],
        body: RuleDefinition,
        answer: ChangedRule,
        errors: [404, 409, 412],
    }
    /// Remove a rule with its state and its queue.
    RemoveRule = DELETE "/api/v1/rules/{name}" for Admin {
        answer: Removal,
        errors: [404, 409],
    }
    /// Let a disabled rule take messages again.
    EnableRule = POST "/api/v1/rules/{name}/enable" for Admin {
        answer: RuleDetails,
        errors: [404, 409],
    }
    /// Stop a rule. The rule keeps its state and its queue.
    DisableRule = POST "/api/v1/rules/{name}/disable" for Admin {
        answer: RuleDetails,
        errors: [404, 409],
    }
    /// Return to an earlier version of a rule.
    RollBackRule = POST "/api/v1/rules/{name}/rollback" for Admin {
        query: RollBackRuleQuery,
        answer: ChangedRule,
        errors: [404, 409],
    }
    /// End the quarantine of a rule on this node.
    ResumeRule = POST "/api/v1/rules/{name}/resume" for Operator {
        answer: RuleDetails,
        errors: [404],
    }
    /// Run a rule over given messages, without carrying out its actions.
    TestRule = POST "/api/v1/rules/{name}/test" for Operator {
        body: RuleTest,
        answer: RuleVerdicts,
        errors: [404, 409],
    }
    /// Show the last evaluations of a rule on this node.
    TraceRule = GET "/api/v1/rules/{name}/trace" for Operator {
        answer: RuleTrace,
        errors: [404],
    }
    /// Explain why a rule does not fire for a message.
    ExplainRule = GET "/api/v1/rules/{name}/why" for Operator {
        query: ExplainRuleQuery,
        answer: RuleExplanation,
        errors: [404],
    }
    /// List the messages on which a rule has failed.
    ListAside = GET "/api/v1/rules/{name}/aside" for Operator {
        query: AsidePage,
        answer: AsideMessages,
        errors: [404],
    }
    /// Put the failed messages into the rule's queue again.
    RetryAside = POST "/api/v1/rules/{name}/aside" for Operator {
        answer: AsideRetried,
        errors: [404],
    }
    /// Delete the failed messages of a rule.
    DropAside = DELETE "/api/v1/rules/{name}/aside" for Operator {
        answer: AsideDropped,
        errors: [404],
    }
}

queries! {
    pub struct PutRuleQuery {
        /// The version that must be in force. 0: the rule must be new.
        pub version: Option<u64>,
    }

    pub struct RollBackRuleQuery {
        /// The version. Left out: the one before the last.
        pub to: Option<u64>,
    }

    pub struct AsidePage {
        /// The `next` of the page before.
        pub after: Option<String>,
        /// 1 to 1,024, which is the default. A page also ends after about 4 MiB.
        pub limit: Option<usize>,
    }

    pub struct ExplainRuleQuery {
        /// The topic of a message. Left out: the last message that the rule has rejected.
        pub topic: Option<String>,
        pub payload: Option<String>,
        /// The client id of the publisher.
        pub clientid: Option<String>,
    }
}

// The rule engine parses and stores definitions. These types describe them, and read what a command displays.
foreign! {
    /// A rule as its author writes it. The node refuses an unknown field.
    pub struct RuleDefinition {
        pub sql: String,
        /// `aws` or `emqx`. Without it, the SQL must show its dialect.
        pub dialect: Option<String>,
        #[serde(default)]
        #[cfg_attr(feature = "openapi", schema(value_type = Vec<RuleAction>))]
        pub actions: Vec<Value>,
        #[serde(default)]
        pub description: String,
        /// The members that run the rule. Empty: all.
        #[serde(default)]
        pub nodes: Vec<String>,
        /// Selectors of the leaves that run the rule instead of the members, such as `site-7` or `region=north`.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        pub sites: Vec<String>,
        /// The rule also reads the messages that other nodes have accepted.
        #[serde(default)]
        pub cluster: bool,
        /// One node runs the rule for the messages of all nodes.
        #[serde(default)]
        pub once: bool,
        /// Each node has its own state and timers, for the messages that it accepts.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub each_node: bool,
    }

    /// An action has exactly one of these fields.
    pub struct RuleAction {
        #[serde(skip_serializing_if = "Option::is_none")]
        pub publish: Option<PublishAction>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub shadow: Option<ShadowAction>,
        /// The name of a `[[sink]]` in the configuration.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub sink: Option<String>,
        /// The name of a device or a client id, such as `${device}`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub disconnect: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub resend_delta: Option<ResendDeltaAction>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub hold: Option<HoldAction>,
    }

    pub struct HoldAction {
        /// A wired output of the rule's node, such as `pump/run`.
        pub output: String,
        /// The time for which a result counts, such as `30s`. A rule on a timer needs none.
        #[serde(rename = "for")]
        pub lease: Option<String>,
        /// The node writes the value again whenever the unit leaves it.
        pub insist: Option<bool>,
    }

    pub struct PublishAction {
        /// May contain `${expressions}`, like the payload.
        pub topic: String,
        /// Left out: the rule's result.
        pub payload: Option<String>,
        /// 0, 1, 2, or a template such as `${qos}`. Left out: 1.
        pub qos: Option<Value>,
        /// A Boolean, or a template. Left out: false.
        pub retain: Option<Value>,
        /// Templates for `content_type`, `response_topic`, `correlation_data`, `payload_format`, `expiry_s` and `user`.
        pub properties: Option<Value>,
    }

    pub struct ResendDeltaAction {
        /// Such as `${device}`.
        pub thing: String,
        /// A named shadow of the thing.
        pub name: Option<String>,
    }

    pub struct ShadowAction {
        pub thing: String,
        /// A named shadow of the thing.
        pub name: Option<String>,
        /// `desired` or `reported`.
        pub section: String,
    }
}

requests! {
    pub struct RuleTest {
        /// Left out: the stored rule.
        #[cfg_attr(feature = "openapi", schema(value_type = Option<RuleDefinition>))]
        pub rule: Option<Value>,
        /// Objects like `{"topic":"a/b","payload":{"t":21}}`, or lines of `mosquitto_sub -F %j`.
        pub messages: Vec<Value>,
    }
}

answers! {
    pub struct RuleList {
        pub rules: Vec<RuleStatus>,
    }

    /// A rule on one node. Counts begin at the node's start.
    pub struct RuleStatus {
        pub name: String,
        pub version: u64,
        pub enabled: bool,
        /// Null if this node cannot read the rule.
        #[cfg_attr(feature = "openapi", schema(value_type = Option<RuleDefinition>))]
        pub rule: Option<Value>,
        /// `running`, `disabled`, `elsewhere`, `invalid`, `waiting` or `quarantined`.
        pub state: String,
        /// The reason why the rule does not run.
        pub cause: Option<String>,
        /// One node runs the rule for this node and others.
        #[serde(default)]
        pub shared: bool,
        /// The node that runs such a rule now.
        pub runner: Option<String>,
        /// The rule's nodes that cannot be reached.
        pub absent_nodes: Vec<String>,
        pub last_error: Option<String>,
        /// Evaluations by verdict, such as `fired` and `failed`, and incidents, such as `quarantines`.
        pub counts: BTreeMap<String, u64>,
        /// Messages that wait for the rule.
        pub queued: u64,
        /// Messages that the full queue has dropped.
        pub queue_dropped: u64,
        /// Failed messages that are kept.
        pub aside: u64,
        pub state_keys: u64,
        pub state_bytes: u64,
    }

    pub struct RuleDetails {
        #[serde(flatten)]
        pub status: RuleStatus,
        /// The last one is in force.
        pub versions: Vec<RuleVersion>,
    }

    pub struct ChangedRule {
        #[serde(flatten)]
        pub details: RuleDetails,
        /// A hint for the author.
        pub advice: Option<String>,
        /// One sentence for each selector that matches no site.
        pub warnings: Vec<String>,
    }

    pub struct RuleVersion {
        pub version: u64,
        /// Milliseconds since 1970.
        pub changed_ms: u64,
        pub changed_by: String,
        /// The definition as it is stored.
        pub rule: Value,
    }

    /// A payload is either text or hexadecimal digits.
    pub struct RulePayload {
        /// The payload, if it is UTF-8.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub payload: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub payload_hex: Option<String>,
        /// The whole size. Only a trace has it, because a trace keeps only the beginning of a payload.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub payload_bytes: Option<u64>,
    }

    /// The input of a rule. A test takes the same form.
    pub struct RuleMessage {
        /// Milliseconds since 1970.
        pub timestamp: u64,
        pub topic: String,
        pub clientid: String,
        pub username: Option<String>,
        pub qos: u8,
        pub retain: bool,
        #[serde(flatten)]
        pub content: RulePayload,
        /// The failure, for a message that is kept aside.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub cause: Option<String>,
    }

    pub struct RuleTrace {
        /// The oldest first.
        pub trace: Vec<RuleEvaluation>,
    }

    pub struct RuleEvaluation {
        pub message: RuleMessage,
        pub version: u64,
        /// `fired`, `filtered`, `collected`, `not_json`, `empty` or `failed`.
        pub verdict: String,
        pub error: Option<String>,
        /// The first results.
        pub results: Vec<RulePayload>,
        /// Lines that modules have logged.
        pub log: Vec<String>,
        pub cpu_us: u64,
    }

    pub struct RuleVerdicts {
        pub verdicts: Vec<RuleVerdict>,
    }

    /// The outcome for a message or for a window. With `no_match` there are no results, outputs, log and time.
    pub struct RuleVerdict {
        /// The number of the message, from 1.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub message: Option<u64>,
        /// The end of the window, in milliseconds since 1970.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub window_end: Option<u64>,
        pub topic: String,
        /// `no_match`, or a verdict as in a trace.
        pub verdict: String,
        pub reasons: Vec<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub results: Option<Vec<RulePayload>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub outputs: Option<Vec<RuleOutput>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub log: Option<Vec<String>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub cpu_us: Option<u64>,
    }

    /// The message that an action would send.
    pub struct RuleOutput {
        /// `publish`, `shadow`, `sink`, `disconnect` or `resend_delta`.
        pub action: String,
        /// The topic, or the name of the sink or the device.
        pub to: String,
        #[serde(flatten)]
        pub content: RulePayload,
    }

    pub struct RuleExplanation {
        pub message: Option<RuleMessage>,
        pub reasons: Vec<String>,
        pub last_error: Option<String>,
    }

    pub struct AsideMessages {
        /// The oldest first.
        pub messages: Vec<RuleMessage>,
        /// The value of `after` for the next page. Null on the last page.
        #[serde(default)]
        pub next: Option<String>,
    }

    pub struct AsideRetried {
        pub retried: u64,
    }

    pub struct AsideDropped {
        pub dropped: u64,
    }
}

impl RuleDefinition {
    /// Reads a definition for display. One that cannot be read is empty.
    pub fn of(rule: Option<&Value>) -> Self {
        rule.and_then(|rule| Self::deserialize(rule).ok()).unwrap_or_default()
    }
}

impl RuleStatus {
    /// One of the `counts`. A count that the node does not have is 0.
    pub fn count(&self, name: &str) -> u64 {
        self.counts.get(name).copied().unwrap_or(0)
    }
}
