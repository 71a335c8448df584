//! Converts between rollouts and the types of their routes.

use outpost_api::features::rollouts::{
    NewRollout, RolloutCounts, RolloutDevice, RolloutStatus, RolloutWave,
};
use outpost_rollout_plan::{
    Action, Class, CommandError, Phase, Plan, Rate, Summary, Tally, Targets, wave,
};
use outpost_rollouts::Rollouts;

pub(super) fn plan(new: NewRollout, rollouts: &Rollouts) -> Result<Plan, CommandError> {
    // An empty list is an error, so that a script's empty selection never means the whole fleet.
    let targets = match (new.devices, new.groups) {
        (None, None) => Targets::All,
        (devices, groups) => Targets::Named {
            devices: devices.into_iter().flatten().collect(),
            groups: groups.into_iter().flatten().collect(),
        },
    };
    let targets = match new.condition {
        Some(condition) => targets.with_condition(condition).map_err(CommandError::Invalid)?,
        None => targets,
    };
    let name = new.name.unwrap_or_else(|| rollouts.free_name(&new.release));
    let plan = Plan::staged(name, rollouts.firmware(&new.release)?, targets);
    let shares =
        |waves: Vec<f64>| waves.iter().map(|percent| (percent * 100.0).round() as u16).collect();
    Ok(Plan {
        waves: new.waves.map_or(plan.waves, shares),
        soak_s: new.soak_s.unwrap_or(plan.soak_s),
        return_s: new.return_s.unwrap_or(plan.return_s),
        timeout_s: new.timeout_s.unwrap_or(plan.timeout_s),
        failure_percent: new.failure_percent.or(plan.failure_percent),
        stop_after: new.stop_after,
        rate: new.per_minute.map(|per_minute_max| Rate { per_minute_max, growth: None }),
        checks_name: Some(new.any_name != Some(true)),
        ..plan
    })
}

pub(super) fn rollout(summary: &Summary) -> RolloutStatus {
    let plan = &summary.plan;
    let waves = plan.waves.iter().zip(&summary.waves);
    let waves = waves.map(|(share, tally)| RolloutWave {
        percent: wave::percent(*share),
        counts: counts(tally),
    });
    let phases = summary.tally.phases().map(|(phase, count)| (phase.name().to_owned(), count));
    RolloutStatus {
        name: plan.name.clone(),
        release: plan.firmware.as_ref().map(|firmware| firmware.release.clone()),
        state: summary.state.name().to_owned(),
        sentence: summary.sentence.clone(),
        notes: summary.notes.clone(),
        created_ms: summary.created_ms,
        updated_ms: summary.updated_ms,
        is_undo: plan.is_undo(),
        condition: plan.targets.condition().map(str::to_owned),
        soak_s: plan.soak_s,
        return_s: plan.return_s,
        timeout_s: plan.timeout_s,
        failure_percent: plan.failure_percent,
        stop_after: plan.stop_after,
        wave: summary.wave as u64 + 1,
        waves: waves.collect(),
        counts: counts(&summary.tally),
        phases: phases.collect(),
    }
}

pub(super) fn device(rollouts: &Rollouts, name: &str, action: &Action) -> RolloutDevice {
    let unsuited = (action.phase == Phase::Unsuited).then(|| rollouts.unsuited(name, &action.plan));
    RolloutDevice {
        device: name.to_owned(),
        wave: rollouts.wave_of(name, &action.plan.name).unwrap_or_default() as u64 + 1,
        phase: action.phase.name().to_owned(),
        text: action.phase.text().to_owned(),
        reason: unsuited.flatten().map(|why| why.to_string()),
        version: rollouts.version_of(name),
        updated_ms: action.updated_ms,
        details: action.details.clone(),
    }
}

fn counts(tally: &Tally) -> RolloutCounts {
    RolloutCounts {
        devices: tally.devices(),
        waiting: tally.with_class(Class::Waiting),
        active: tally.with_class(Class::Active),
        succeeded: tally.with_class(Class::Succeeded),
        failed: tally.with_class(Class::Failed),
        skipped: tally.with_class(Class::Skipped),
    }
}
