//! Rollouts and their devices as text.

use outpost_node::system::clock::utc;
use serde_json::Value;

use crate::cluster::{list, text};
use crate::output::{Paint, columns};

pub const NONE: &str = "there is no rollout; `outpost rollout start NAME@VERSION` starts one";

const COUNTS: [&str; 6] = ["devices", "waiting", "active", "succeeded", "failed", "skipped"];

/// Characters of a device's own text in a table. `--json` has all.
const CELL_CHARS: usize = 256;

pub fn rollouts(answer: &Value) -> String {
    let mut rows = vec![
        ["NAME", "RELEASE", "STATE", "WAVE", "DEVICES", "SUCCEEDED", "FAILED", "STARTED"]
            .map(str::to_owned),
    ];
    rows.extend(list(&answer["rollouts"]).map(|one| {
        [
            cell(&one["name"]),
            cell(&one["release"]),
            cell(&one["state"]),
            format!("{}/{}", one["wave"], list(&one["waves"]).count()),
            one["counts"]["devices"].to_string(),
            one["counts"]["succeeded"].to_string(),
            one["counts"]["failed"].to_string(),
            format!("{:.16}Z", utc(one["created_ms"].as_u64().unwrap_or(0))),
        ]
    }));
    if rows.len() == 1 { format!("{NONE}\n") } else { columns(&rows, Paint::for_stdout()) }
}

pub fn rollout(one: &Value) -> String {
    let (paint, name, state) = (Paint::for_stdout(), text(&one["name"]), text(&one["state"]));
    let painted = match state {
        "running" | "completed" => paint.good(state),
        "stopped" => paint.bad(state),
        _ => paint.fair(state),
    };
    let mut lines = vec![format!(
        "{} ({}): {painted}",
        paint.strong(name),
        one["release"].as_str().unwrap_or("job")
    )];
    lines.push(text(&one["sentence"]).to_owned());
    lines.extend(list(&one["notes"]).map(|note| text(note).to_owned()));
    lines.push(format!("\n{}", waves(one, paint)));
    if state == "stopped" {
        lines.push(format!("`outpost rollout status {name} --devices failed` lists the failures. Then `undo`, `cancel` or `resume` it.\n"));
    }
    lines.join("\n")
}

pub fn devices(answer: &Value) -> String {
    let mut rows = vec![["DEVICE", "WAVE", "VERSION", "STATE", "DETAILS"].map(str::to_owned)];
    rows.extend(list(&answer["devices"]).map(|one| {
        let details = one["details"].as_object().into_iter().flatten();
        let details = details.map(|(name, value)| format!("{name}: {}", text(value)));
        let details: Vec<_> = details.chain(one["reason"].as_str().map(str::to_owned)).collect();
        [
            cell(&one["device"]),
            one["wave"].to_string(),
            cell(&one["version"]),
            format!("{}: {}", cell(&one["phase"]), cell(&one["text"])),
            cell(&details.join(", ").into()),
        ]
    }));
    columns(&rows, Paint::for_stdout())
}

fn waves(rollout: &Value, paint: Paint) -> String {
    let row = |first: String, rest: [String; 6]| -> [String; 7] {
        std::array::from_fn(|at| at.checked_sub(1).map_or(&first, |at| &rest[at]).clone())
    };
    let counts = |one: &Value| COUNTS.map(|name| one["counts"][name].to_string());
    let mut rows = vec![row("WAVE".to_owned(), COUNTS.map(str::to_uppercase))];
    for (number, wave) in (1..).zip(list(&rollout["waves"])) {
        rows.push(row(
            format!("{number}: {} %", wave["percent"].as_f64().unwrap_or(0.0)),
            counts(wave),
        ));
    }
    rows.push(row("all".to_owned(), counts(rollout)));
    columns(&rows, paint)
}

/// Text of devices must not control the terminal.
fn cell(value: &Value) -> String {
    let shown =
        |c: char| if "\"'".contains(c) { c.to_string() } else { c.escape_debug().to_string() };
    value.as_str().unwrap_or("-").chars().take(CELL_CHARS).map(shown).collect()
}
