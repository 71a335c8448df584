//! A rule from a file and flags, and messages from lines of JSON.

use std::path::PathBuf;

use clap::Args;
use outpost_rule_sql::pasted::{self, Wanted};
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::input;
use crate::sites::Selectors;

#[derive(Debug, Args)]
pub struct Source {
    /// A file with the SQL, or with the whole rule: as JSON, as an export of AWS IoT or EMQX, or in a CloudFormation template
    #[arg(conflicts_with = "sql")]
    file: Option<PathBuf>,
    /// The SQL
    #[arg(long)]
    sql: Option<String>,
    /// The dialect, if the SQL does not show it
    #[arg(long, value_parser = ["aws", "emqx"], ignore_case = true)]
    dialect: Option<String>,
    /// Action: publish each result on this topic, which may have ${expressions}
    #[arg(long, value_name = "TOPIC")]
    publish: Vec<String>,
    /// Publish this text instead of the result; it may have ${expressions}
    #[arg(long, value_name = "TEXT", requires = "publish")]
    payload: Option<String>,
    /// Publish with the retain flag
    #[arg(long, requires = "publish")]
    retain: bool,
    /// Action: write each result to `desired` in the shadow of this thing
    #[arg(long, value_name = "THING")]
    desired: Vec<String>,
    /// Action: write each result to `reported` in the shadow of this thing
    #[arg(long, value_name = "THING")]
    reported: Vec<String>,
    /// Action: hand each result to this [[sink]] of the configuration, such as a webhook
    #[arg(long, value_name = "NAME")]
    sink: Vec<String>,
    /// Action: close the connections of this device or client id, on any node, such as '${device}'
    #[arg(long, value_name = "DEVICE")]
    disconnect: Vec<String>,
    /// Action: send the delta of this thing's shadow again, such as '${device}'
    #[arg(long, value_name = "THING")]
    resend_delta: Vec<String>,
    /// Action: keep this wired output at the result, and at its safe value while an input fails
    #[arg(long, value_name = "DEVICE/RESOURCE")]
    hold: Vec<String>,
    /// The time for which a result holds the output, such as 2m [default on a timer: three periods]
    #[arg(long = "for", value_name = "TIME", requires = "hold")]
    lease: Option<String>,
    /// Write a held value again whenever the unit leaves it; only for a machine with its own hand switch
    #[arg(long, requires = "hold")]
    insist: bool,
    /// Run only on these nodes; with --once, on one of them
    #[arg(long, value_name = "NODE,...", value_delimiter = ',', conflicts_with = "sites")]
    on: Vec<String>,
    #[command(flatten)]
    selectors: Selectors,
    /// Take the rule from its sites, and run it on the members
    #[arg(long, conflicts_with = "sites")]
    no_sites: bool,
    /// Also read the messages of other nodes; needs --on with one node, or --site
    #[arg(long)]
    cluster: bool,
    /// Run on one node for the messages of all members, also without a state, and on each side of a cut
    #[arg(long, conflicts_with = "cluster", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    once: Option<bool>,
    /// Give each node its own state and timers, for the messages that it accepts
    #[arg(long, conflicts_with_all = ["cluster", "once", "on", "sites"], value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    each_node: Option<bool>,
}

impl Source {
    /// A JSON file replaces the stored rule. SQL and flags replace their parts of it.
    /// `name` chooses the rule in a file with several.
    pub fn definition(&self, name: Option<&str>, stored: Option<&Value>) -> Result<Value, Failure> {
        let mut rule = stored.filter(|rule| rule.is_object()).cloned().unwrap_or_else(|| json!({}));
        if self.file.is_some() || self.sql.is_some() {
            // The node reads it from the new text, or keeps it.
            rule["dialect"] = Value::Null;
        }
        match (&self.file, &self.sql) {
            (Some(path), _) => {
                let text = input::file_text(path)?;
                match pasted::read(&text, Wanted { name, has_actions: !self.actions().is_empty() })
                {
                    Some(read) => {
                        rule = read
                            .map_err(|why| Failure::usage(format!("{}: {why}", path.display())))?
                    }
                    None => rule["sql"] = text.into(),
                }
            }
            (None, Some(sql)) => rule["sql"] = sql.as_str().into(),
            (None, None) if rule["sql"].is_null() => {
                return Err(Failure::usage("give the rule as FILE or with --sql"));
            }
            (None, None) => {}
        }
        let actions = self.actions();
        let sites = &self.selectors.sites;
        // A rule runs on members or on sites, so each flag replaces the other choice.
        if let Some(members) = rule.as_object_mut() {
            let leaves_sites = self.no_sites || !self.on.is_empty();
            if leaves_sites && members.remove("sites").is_some() {
                members.remove("cluster");
            } else if !sites.is_empty() {
                members.remove("nodes");
            }
        }
        let flags = [
            ("sites", (!sites.is_empty()).then(|| sites.clone().into())),
            ("dialect", self.dialect.as_ref().map(|name| name.to_lowercase().into())),
            ("actions", (!actions.is_empty()).then(|| actions.into())),
            ("nodes", (!self.on.is_empty()).then(|| self.on.clone().into())),
            ("cluster", self.cluster.then_some(true.into())),
            ("once", self.once.map(Value::from)),
            ("each_node", self.each_node.map(Value::from)),
        ];
        for (member, value) in flags {
            value.into_iter().for_each(|value: Value| rule[member] = value);
        }
        // Each of these flags replaces the place of the stored rule.
        let replaced: &[&str] = match (self.cluster, self.once, self.each_node) {
            (true, ..) => &["once", "each_node"],
            (_, Some(true), _) => &["each_node"],
            (.., Some(true)) => &["once", "nodes", "cluster"],
            _ => &[],
        };
        if let Some(members) = rule.as_object_mut() {
            members.retain(|name, _| !replaced.contains(&name.as_str()));
        }
        Ok(rule)
    }

    /// Adds the file to a mistake in the SQL, and the flag to the question for its dialect. A node's answer has both only as text.
    pub fn locate(&self, failure: Failure) -> Failure {
        let message = failure.to_string();
        let mistake = message.split_once("): line ").map(|(_, mistake)| mistake);
        let failure = match self.file.as_ref().zip(mistake) {
            Some((path, mistake)) => Failure::new(format!("{}: line {mistake}", path.display())),
            _ => failure,
        };
        if message.contains("which dialect") {
            failure.and("add --dialect aws or --dialect emqx")
        } else {
            failure
        }
    }

    fn actions(&self) -> Vec<Value> {
        let publish = |topic| json!({ "publish": { "topic": topic, "payload": self.payload, "retain": self.retain } });
        let shadow =
            |section| move |thing| json!({ "shadow": { "thing": thing, "section": section } });
        let mut actions: Vec<_> = self.publish.iter().map(publish).collect();
        actions.extend(self.desired.iter().map(shadow("desired")));
        actions.extend(self.reported.iter().map(shadow("reported")));
        actions.extend(self.sink.iter().map(|name| json!({ "sink": name })));
        actions.extend(self.disconnect.iter().map(|device| json!({ "disconnect": device })));
        actions.extend(
            self.resend_delta.iter().map(|thing| json!({ "resend_delta": { "thing": thing } })),
        );
        let hold = |output| json!({ "hold": { "output": output, "for": self.lease, "insist": self.insist } });
        actions.extend(self.hold.iter().map(hold));
        actions
    }
}

/// One message for each line that is not blank.
pub fn messages<'t>(text: &'t str) -> Result<Vec<&'t str>, Failure> {
    let lines = text.lines().zip(1..).filter(|(line, _)| !line.trim().is_empty());
    let message = |(line, number): (&'t str, u32)| {
        serde_json::from_str::<IgnoredAny>(line).map(|_| line).map_err(|why: serde_json::Error| {
            let example = r#"{"topic":"a/b","payload":{"t":21}}"#;
            let column = why.column();
            Failure::usage(format!("standard input, line {number}, column {column}: not JSON; each line is like {example}"))
        })
    };
    lines.map(message).collect()
}
