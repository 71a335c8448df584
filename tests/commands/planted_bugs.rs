//! The judge of `outpost lab chaos` finds each planted bug with the check that is meant for it, and nothing without a bug.

use std::time::Duration;

use serde_json::Value;

use crate::support::outpost::{command, finish_in};

/// Longer than the lab's own waits together, so that a failure comes with the lab's words.
const RUN_MAX: Duration = Duration::from_mins(5);

#[e2e]
async fn each_planted_bug_is_found_by_its_check_and_the_same_run_passes_without() {
    let ((code, planted), (sound_code, sound)) = tokio::join!(run("--plant all"), run(""));
    assert_eq!((sound_code, violations(&sound)), (Some(0), Vec::new()));
    assert_eq!(code, Some(1));
    let found = violations(&planted);
    let expected = [
        ("delivery", "1 message of cloud/chaos/q1/device-1 never reached cloud-"),
        ("once", "with QoS 2 came again to cloud-subscriber"),
        (
            "order",
            "1 message of site/chaos/q1/device-2 came behind a later one to cloud-subscriber",
        ),
        ("presence", "cloud/chaos/presence/lamp"),
        ("retained", "of cloud/chaos/kept/k"),
        ("shadows", "of cloud-pump reported.k"),
        ("windows", "The rule at cloud has the sum"),
        ("sink", "/chaos/meter never reached the sink's server"),
        ("health", "cloud-sensor"),
        ("share", "1 message of cloud/chaos/meter from outside its share reached site-subscriber"),
        ("service", "A node has refused 1 message of cloud/chaos/q1/device-1"),
    ];
    let fits =
        |it: &(String, String), (check, words): (&str, &str)| it.0 == check && it.1.contains(words);
    for bug in expected {
        assert!(found.iter().any(|it| fits(it, bug)), "{bug:?} is not among {found:#?}");
    }
    // No node has seen the dropped message, so a run that takes a minute has a loss without a problem.
    // The share group misses that message too, if it had a worker at that time.
    let consequences = [
        ("status", "cloud-subscriber waited for a message"),
        ("delivery", "1 message of cloud/chaos/q1/device-1 never reached $share/lab/"),
    ];
    let expected = [&expected[..], &consequences].concat();
    for violation in &found {
        assert!(expected.iter().any(|bug| fits(violation, *bug)), "no bug explains {violation:?}");
    }
}

async fn run(flags: &str) -> (Option<i32>, Value) {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("calm.chaos"), "nodes cloud\nleaves site of cloud\nwait 1s")
        .expect("written");
    let mut lab = command();
    lab.args(["lab", "chaos", "calm.chaos", "--json"]).args(flags.split_whitespace());
    lab.current_dir(folder.path()).env("TMPDIR", folder.path());
    let done = finish_in(RUN_MAX, lab).await;
    (done.code, serde_json::from_str(&done.stdout).unwrap_or_else(|_| panic!("{done:?}")))
}

/// The check and the sentence of each violation.
fn violations(report: &Value) -> Vec<(String, String)> {
    let text = |value: &Value| value.as_str().expect("a text").to_owned();
    let mut all = Vec::new();
    for check in report["checks"].as_array().expect("a list") {
        let found = check["violations"].as_array().expect("a list").iter();
        all.extend(found.map(|it| (text(&check["name"]), text(&it["text"]))));
    }
    all
}
