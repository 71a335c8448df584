//! The JSON of the rollouts' routes.

use std::collections::BTreeSet;

use outpost_rollout_plan::{
    Action, Class, CommandError, Phase, Plan, Rate, Summary, Tally, Targets, wave,
};
use outpost_rollouts::Rollouts;
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Start {
    release: String,
    name: Option<String>,
    devices: Option<BTreeSet<String>>,
    groups: Option<BTreeSet<String>>,
    waves: Option<Vec<f64>>,
    soak_s: Option<u32>,
    return_s: Option<u32>,
    timeout_s: Option<u32>,
    failure_percent: Option<f64>,
    stop_after: Option<u32>,
    per_minute: Option<u32>,
}

impl Start {
    pub fn plan(self, rollouts: &Rollouts) -> Result<Plan, CommandError> {
        // An empty list is an error, so that a script's empty selection never means the whole fleet.
        let targets = match (self.devices, self.groups) {
            (None, None) => Targets::All,
            (devices, groups) => Targets::Named {
                devices: devices.unwrap_or_default(),
                groups: groups.unwrap_or_default(),
            },
        };
        let name = self.name.unwrap_or_else(|| rollouts.free_name(&self.release));
        let plan = Plan::staged(name, rollouts.firmware(&self.release)?, targets);
        let shares = |waves: Vec<f64>| {
            waves.iter().map(|percent| (percent * 100.0).round() as u16).collect()
        };
        Ok(Plan {
            waves: self.waves.map_or(plan.waves, shares),
            soak_s: self.soak_s.unwrap_or(plan.soak_s),
            return_s: self.return_s.unwrap_or(plan.return_s),
            timeout_s: self.timeout_s.unwrap_or(plan.timeout_s),
            failure_percent: self.failure_percent.or(plan.failure_percent),
            stop_after: self.stop_after,
            rate: self.per_minute.map(|per_minute_max| Rate { per_minute_max, growth: None }),
            ..plan
        })
    }
}

pub(super) fn rollout(summary: &Summary) -> Value {
    let plan = &summary.plan;
    let waves = plan.waves.iter().zip(&summary.waves);
    let waves: Value = waves
        .map(|(share, tally)| json!({ "percent": wave::percent(*share), "counts": counts(tally) }))
        .collect();
    json!({
        "name": plan.name,
        "release": plan.firmware.as_ref().map(|firmware| &firmware.release),
        "state": summary.state.name(),
        "sentence": summary.sentence,
        "notes": summary.notes,
        "created_ms": summary.created_ms,
        "updated_ms": summary.updated_ms,
        "is_undo": plan.is_undo(),
        "soak_s": plan.soak_s,
        "return_s": plan.return_s,
        "timeout_s": plan.timeout_s,
        "failure_percent": plan.failure_percent,
        "stop_after": plan.stop_after,
        "wave": summary.wave + 1,
        "waves": waves,
        "counts": counts(&summary.tally),
        "phases": summary.tally.phases().map(|(phase, count)| (phase.name(), count)).collect::<Value>(),
    })
}

pub(super) fn device(rollouts: &Rollouts, name: &str, action: &Action) -> Value {
    let unsuited = (action.phase == Phase::Unsuited).then(|| rollouts.unsuited(name, &action.plan));
    json!({
        "device": name,
        "wave": wave::of_slot(&action.plan.waves, wave::slot(name)) + 1,
        "phase": action.phase.name(),
        "text": action.phase.text(),
        "reason": unsuited.flatten().map(|why| why.to_string()),
        "version": rollouts.version_of(name),
        "updated_ms": action.updated_ms,
        "details": action.details,
    })
}

fn counts(tally: &Tally) -> Value {
    let classes = Class::ALL.map(|class| (class.name(), tally.with_class(class)));
    classes.into_iter().chain([("devices", tally.devices())]).collect()
}
