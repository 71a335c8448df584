//! The problems of features whose parts still work: devices, rules, rollouts, and the outbox and the budget of a leaf.

use outpost_api::features::rules::RuleStatus;

use crate::{Level, ListedProblem, problem, shortened};

/// A rule that cannot run is a failed part, and that entry hides the one from here.
pub fn rules(all: &[RuleStatus]) -> Vec<ListedProblem> {
    let without_node = all.iter().filter(|rule| !rule.absent_nodes.is_empty()).map(|rule| {
        let cause = format!("its node {} is not reachable", rule.absent_nodes.join(", "));
        let remedy = "if the node is permanently gone: outpost rule set NAME --on NODE";
        problem(Level::Notice, "rules", format!("rule {}", rule.name), cause, remedy)
    });
    let mut found =
        shortened(without_node.collect(), "further rules that lack a node", "outpost rule ls");
    let aside = all.iter().map(|rule| rule.aside).sum();
    found.extend(count(aside, "rules", "messages that rules have failed on", "outpost rule ls"));
    found
}

/// Takes each rule that fails on most messages, with the numbers of failures and messages, and its last error.
pub fn failed_rules(all: Vec<(String, (u32, u32), String)>) -> Vec<ListedProblem> {
    let describe = |(name, (failed, last), error): (String, (u32, u32), String)| {
        let cause = format!("it has failed on {failed} of its last {last} messages: {error:?}");
        let part = format!("results of rule {name}");
        let remedy = format!("outpost rule show {name}");
        problem(Level::Warning, "rules", part, cause, remedy)
    };
    shortened(all.into_iter().map(describe).collect(), "further rules that fail", "outpost rule ls")
}

/// Takes each rule that names a wired resource which its node lacks, with the cause.
pub fn stray_rules(all: Vec<(String, String)>) -> Vec<ListedProblem> {
    let remedy =
        "`outpost hardware ls` has the names; correct the rule or its node with `outpost rule set`";
    let describe = |(name, cause): (String, String)| {
        problem(Level::Warning, "rules", format!("outputs of rule {name}"), cause, remedy)
    };
    shortened(
        all.into_iter().map(describe).collect(),
        "further rules without their devices",
        remedy,
    )
}

/// Takes the names that belong to a device, and also to a user or a person.
pub fn hidden_devices(names: &[String]) -> Vec<ListedProblem> {
    let remedy = "add the device under another name, and remove this one with `outpost device rm`; or remove the person";
    let describe = |name: &String| {
        let cause = "its key is refused, because a [[security.user]] or a person has the same name";
        problem(Level::Warning, "devices", format!("name of device {name}"), cause, remedy)
    };
    shortened(names.iter().map(describe).collect(), "further devices with a person's name", remedy)
}

pub fn stopped_rollouts(stopped: u64) -> Option<ListedProblem> {
    count(stopped, "firmware", "stopped rollouts", "outpost rollout ls")
}

/// Takes each job with the number of its devices that may have run it at a node whose data is lost.
pub fn unknown_outcomes(jobs: Vec<(String, u32)>) -> Vec<ListedProblem> {
    let describe = |(name, devices): (String, u32)| {
        let cause = format!(
            "it is unknown whether {devices} of its devices have run it, because their node was replaced or restored, or they have left it during a cut; they get no offer"
        );
        let remedy = format!(
            "`outpost rollout status {name} --devices active` lists them; `outpost rollout retry {name}` offers the job again"
        );
        problem(Level::Warning, "firmware", format!("job {name}"), cause, remedy)
    };
    let listed = jobs.into_iter().map(describe).collect();
    shortened(listed, "further jobs with unknown outcomes", "outpost rollout ls")
}

pub fn dropped_for_hub(messages: u64) -> ListedProblem {
    let cause = format!("{messages} messages for the hub were dropped");
    let remedy = "`outpost ledger` names the reason: a full outbox (limits.outbox_messages_max, outbox_bytes_max), \
        or a disk that is full, read-only or damaged";
    ListedProblem { past: true, ..problem(Level::Warning, "messages", "outbox", cause, remedy) }
}

/// The cause names tenths of the budget, because each new text costs a report on that link.
pub fn over_budget(used: u64, forecast: u64, budget: u64) -> Option<ListedProblem> {
    if budget == 0 || forecast <= budget {
        return None;
    }
    let tenths = u128::from(forecast) * 10 / u128::from(budget);
    let budget_mb = budget as f64 / 1e6;
    let cause = match tenths {
        _ if used > budget => format!("the link has used up this month's {budget_mb} MB"),
        ..20 => format!("the link will carry over {tenths}0 % of this month's {budget_mb} MB"),
        _ => format!("the link will carry over twice this month's {budget_mb} MB"),
    };
    let remedy = "`outpost leaf set` with --gather or a narrower --up saves bytes, and with --budget changes the budget";
    Some(problem(Level::Warning, "leaves", "budget", cause, remedy))
}

fn count(count: u64, subject: &str, part: &str, remedy: &str) -> Option<ListedProblem> {
    (count > 0).then(|| problem(Level::Notice, subject, part, count.to_string(), remedy))
}
