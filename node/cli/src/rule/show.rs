//! Rules, their traces and their verdicts as text.

use std::fmt::Write as _;

use outpost_api::features::rules::{
    AsideMessages, ChangedRule, RuleDefinition, RuleDetails, RuleExplanation, RuleList,
    RuleMessage, RulePayload, RuleStatus, RuleTrace, RuleVerdicts,
};
use outpost_api::to_json;
use outpost_node::system::clock::utc;
use serde_json::Value;

use crate::output::{Paint, columns, one_line};

pub fn rules(answer: &RuleList) -> String {
    let mut rows = vec![
        ["NAME", "VERSION", "STATE", "ON", "FIRED", "FAILED", "QUEUED", "ASIDE", "CAUSE"]
            .map(str::to_owned),
    ];
    rows.extend(answer.rules.iter().map(|one| {
        [
            one_line(&one.name),
            one.version.to_string(),
            one_line(&one.state),
            place(one),
            one.count("fired").to_string(),
            one.count("failed").to_string(),
            one.queued.to_string(),
            one.aside.to_string(),
            one_line(one.cause.as_deref().unwrap_or_default()),
        ]
    }));
    if rows.len() == 1 {
        "there is no rule; `outpost rule add` adds one\n".to_owned()
    } else {
        columns(&rows, Paint::for_stdout())
    }
}

pub fn changed(one: &ChangedRule) -> String {
    crate::sites::warn(&one.warnings);
    summary(&one.details.status, one.advice.as_ref())
}

pub fn switched(one: &RuleDetails) -> String {
    summary(&one.status, None)
}

pub fn definition(one: &RuleDetails) -> String {
    format!("{:#}\n", one.status.rule.as_ref().unwrap_or(&Value::Null))
}

pub fn rule(RuleDetails { status: one, versions }: &RuleDetails) -> String {
    let mut out = summary(one, None);
    let rule = RuleDefinition::of(one.rule.as_ref());
    for line in rule.sql.lines() {
        _ = writeln!(out, "    {}", one_line(&line.replace('\t', "    ")));
    }
    rule.actions.iter().for_each(|action| _ = writeln!(out, "  action: {action}"));
    labelled(&mut out, if rule.once { "may run on node" } else { "on node" }, &rule.nodes);
    let counts = one.counts.iter().map(|(name, count)| (name.as_str(), *count));
    let sizes = [
        ("queued", one.queued),
        ("queue dropped", one.queue_dropped),
        ("aside", one.aside),
        ("state keys", one.state_keys),
        ("state bytes", one.state_bytes),
    ];
    for (name, count) in counts.chain(sizes).filter(|(_, count)| *count != 0) {
        _ = writeln!(out, "  {}: {count}", name.replace('_', " "));
    }
    labelled(&mut out, "last error", &one.last_error);
    let mut rows = vec![["VERSION", "CHANGED", "BY", "SQL"].map(str::to_owned)];
    rows.extend(versions.iter().map(|version| {
        let sql = RuleDefinition::of(Some(&version.rule)).sql;
        let words: Vec<_> = sql.split_whitespace().collect();
        [
            version.version.to_string(),
            utc(version.changed_ms),
            one_line(&version.changed_by),
            format!("{:.100}", one_line(&words.join(" "))),
        ]
    }));
    format!("{out}\n{}", columns(&rows, Paint::for_stdout()))
}

pub fn trace(answer: &RuleTrace) -> String {
    let mut out = String::new();
    for record in &answer.trace {
        let at = utc(record.message.timestamp);
        let verdict = &record.verdict;
        _ = writeln!(out, "{at}  {verdict}  {} µs, version {}", record.cpu_us, record.version);
        _ = writeln!(out, "  input: {}", message(&record.message));
        results(&mut out, &record.results);
        labelled(&mut out, "log", &record.log);
        labelled(&mut out, "error", &record.error);
    }
    if out.is_empty() {
        "the rule has evaluated nothing on this node since its start\n".to_owned()
    } else {
        out
    }
}

pub fn verdicts(answer: &RuleVerdicts) -> String {
    let mut out = String::new();
    for one in &answer.verdicts {
        let subject = match one.message {
            Some(number) => format!("message {number}"),
            None => format!("window to {}", utc(one.window_end.unwrap_or(0))),
        };
        _ = writeln!(out, "{subject}, {}: {}", one_line(&one.topic), one.verdict);
        results(&mut out, one.results.as_deref().unwrap_or_default());
        for output in one.outputs.iter().flatten() {
            _ = writeln!(
                out,
                "  {} {}: {}",
                output.action,
                one_line(&output.to),
                payload(&output.content)
            );
        }
        labelled(&mut out, "log", one.log.iter().flatten());
        one.reasons.iter().for_each(|reason| _ = writeln!(out, "  {}", one_line(reason)));
    }
    out
}

pub fn why(answer: &RuleExplanation) -> String {
    let mut out = String::new();
    if let Some(one) = &answer.message {
        _ = writeln!(out, "{}  {}", utc(one.timestamp), message(one));
    }
    answer.reasons.iter().for_each(|reason| _ = writeln!(out, "  {}", one_line(reason)));
    labelled(&mut out, "last error", &answer.last_error);
    out
}

/// One line of JSON for each message, as `outpost rule test` reads them.
pub fn aside(answer: &AsideMessages) -> String {
    let mut out = String::new();
    answer.messages.iter().for_each(|message| _ = writeln!(out, "{}", to_json(message)));
    out
}

fn summary(one: &RuleStatus, advice: Option<&String>) -> String {
    let rule = RuleDefinition::of(one.rule.as_ref());
    let name = one_line(&one.name);
    let state = one_line(&one.state);
    let dialect = rule.dialect.as_deref().unwrap_or("–");
    let mut out = format!("rule {name}, version {}, dialect {dialect}: {state}\n", one.version);
    if let Some(runner) = &one.runner {
        _ = writeln!(out, "  it runs once in the cluster, now on {}", one_line(runner));
    }
    if !rule.sites.is_empty() {
        let sites = one_line(&rule.sites.join(" or "));
        _ = writeln!(
            out,
            "  it is for the sites {sites}; `outpost leaf ls` shows those that lack it"
        );
    }
    labelled(&mut out, "cause", &one.cause);
    labelled(&mut out, "note", advice);
    if rule.actions.is_empty() {
        out.push_str("  it has no action, so only `outpost rule trace` shows its results\n");
    }
    out
}

/// The nodes that run a rule.
fn place(one: &RuleStatus) -> String {
    let rule = RuleDefinition::of(one.rule.as_ref());
    match (rule.once || one.shared, &one.runner) {
        (true, Some(runner)) => format!("{} (once)", one_line(runner)),
        (true, None) if one.state == "elsewhere" => "its device's node".to_owned(),
        (true, None) => "none (once)".to_owned(),
        _ if !rule.sites.is_empty() => format!("sites {}", one_line(&rule.sites.join(" "))),
        _ if rule.nodes.is_empty() => "all".to_owned(),
        _ => one_line(&rule.nodes.join(",")),
    }
}

fn message(message: &RuleMessage) -> String {
    let from = Some(one_line(&message.clientid)).filter(|id| !id.is_empty());
    let from = from.map_or_default(|id| format!(" (from {id})"));
    format!("{} {}{from}", one_line(&message.topic), payload(&message.content))
}

fn results(out: &mut String, results: &[RulePayload]) {
    results.iter().for_each(|result| _ = writeln!(out, "  result: {}", payload(result)));
}

fn payload(of: &RulePayload) -> String {
    let text = of.payload.as_deref().unwrap_or_default();
    let (shown, bytes) = match &of.payload_hex {
        Some(hex) => (format!("0x{hex}"), hex.len() / 2),
        None => (one_line(text), text.len()),
    };
    let all = of.payload_bytes.filter(|all| *all > bytes as u64);
    shown + &all.map_or_default(|all| format!("… ({all} bytes)"))
}

/// One line for each text.
fn labelled<'a>(out: &mut String, label: &str, texts: impl IntoIterator<Item = &'a String>) {
    texts.into_iter().for_each(|text| _ = writeln!(out, "  {label}: {}", one_line(text)));
}
