//! The action `hold`: each evaluation of its rule gives the device a demand, which counts for the time of a lease.
//!
//! A demand goes to the device at once, and never through a queue or the disk. After a restart, the present inputs decide.

use outpost_actors::shard::LocalPublish;
use outpost_model::duration::parse_ms;
use outpost_model::{Quality, Reading};
use outpost_peripherals::plant::{Demand, Plant, split_name};
use outpost_rule_sql::{Plan, Value, Verdict};

use crate::Hold;
use crate::action::{Output, Target};

/// The periods of its timer for which the result of a rule counts, and the least time.
const LEASE_PERIODS: u64 = 3;
const LEASE_MS_MIN: u64 = 3_000;

const LEASES_MS: std::ops::RangeInclusive<u64> = 1_000..=86_400_000;

#[derive(Debug)]
pub(crate) struct HoldStep {
    pub output: String,
    pub insists: bool,
    lease_ms: u64,
    /// A tick without a result renews the lease. A message without one does not.
    is_on_timer: bool,
}

impl HoldStep {
    pub fn compile(hold: &Hold, plan: &Plan) -> Result<Self, String> {
        split_name(&hold.output)?;
        let periods = plan.filters().iter().filter_map(|it| it.as_str().strip_prefix("$timer/"));
        let period_ms = periods.filter_map(parse_ms).min();
        let lease_ms = match (&hold.lease, period_ms) {
            (Some(text), _) => parse_ms(text)
                .filter(|ms| LEASES_MS.contains(ms))
                .ok_or("`for` is a time from 1s to 24h, such as 30s")?,
            (None, Some(period_ms)) => period_ms.saturating_mul(LEASE_PERIODS).max(LEASE_MS_MIN),
            (None, None) => {
                return Err(
                    "a hold needs a timer, as in FROM \"$timer/1s\", or the time for which a \
                            message counts, as in --for 2m"
                        .to_owned(),
                );
            }
        };
        if period_ms.is_some_and(|period_ms| lease_ms <= period_ms) {
            return Err("`for` must be longer than the period of the timer".to_owned());
        }
        let is_on_timer = period_ms.is_some();
        Ok(Self { output: hold.output.clone(), insists: hold.insist, lease_ms, is_on_timer })
    }

    /// The demand of one evaluation. The error is the reason why the rule cannot decide.
    pub fn output(&self, evaluation: Result<(Verdict, Option<&[u8]>), String>) -> Option<Output> {
        let demand = match evaluation {
            Err(cause) => Demand::Safe(cause),
            Ok((_, Some(result))) => demand_of(result),
            Ok((Verdict::Empty, None)) => Demand::Keep,
            Ok((Verdict::Filtered, None)) if self.is_on_timer => Demand::Keep,
            Ok(_) => return None,
        };
        let shown = match &demand {
            Demand::Value(value) => value.clone(),
            Demand::Keep => "the last value".to_owned(),
            Demand::Safe(cause) => format!("the safe value, because {cause}"),
        };
        let target = Target::Hold { demand, lease_ms: self.lease_ms };
        Some(Output { target, message: LocalPublish::new(self.output.clone(), shown) })
    }
}

/// A resource that the node lacks counts as failed.
pub(crate) fn read(plant: &dyn Plant, input: &str) -> (Reading, Option<String>) {
    let failed = |cause| Reading { quality: Quality::Failed, cause, ..Reading::default() };
    plant.read(input).unwrap_or_else(|why| (failed(Some(why)), None))
}

/// The reason why a holder cannot use a reading.
pub(crate) fn check_input(input: &str, reading: &Reading) -> Result<(), String> {
    if reading.quality == Quality::Good {
        return Ok(());
    }
    let cause = reading.cause.as_ref().map_or_default(|cause| format!(" ({cause})"));
    Err(format!("{input} is {}{cause}", reading.quality.name()))
}

/// A result is the value itself, or an object with that value as its only member.
fn demand_of(result: &[u8]) -> Demand {
    let whole = Value::parse(result).unwrap_or_else(|| Value::bytes(result));
    let values: Vec<_> = match whole.members() {
        Some(members) => members.map(|(_, value)| value).collect(),
        None => vec![whole.borrowed()],
    };
    match &*values {
        [] | [Value::Null] => Demand::Keep,
        [value] => Demand::Value(value.as_str().map_or_else(|| value.to_json(), str::to_owned)),
        _ => Demand::Safe("the rule selects several values; write SELECT VALUE".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use outpost_rule_sql::Dialect;

    use super::*;

    #[test]
    fn a_result_is_one_value_and_a_null_keeps_the_last() {
        let value = |text: &str| Demand::Value(text.to_owned());
        for (result, demand) in [
            ("1", value("1")),
            (r#""on""#, value("on")),
            (r#"{"run":true}"#, value("true")),
            ("null", Demand::Keep),
            ("{}", Demand::Keep),
            (r#"{"run":null}"#, Demand::Keep),
        ] {
            assert_eq!(demand_of(result.as_bytes()), demand, "{result}");
        }
        assert!(matches!(demand_of(br#"{"a":1,"b":2}"#), Demand::Safe(_)));
    }

    #[test]
    fn a_lease_follows_from_the_timer_or_must_be_given() {
        let lease_ms = |from: &str, lease: Option<&str>| {
            let plan =
                Plan::compile(&format!("SELECT 1 AS v FROM \"{from}\""), Some(Dialect::Emqx))
                    .unwrap();
            let hold = Hold { output: "a/b".into(), lease: lease.map(Into::into), insist: false };
            HoldStep::compile(&hold, &plan).ok().map(|step| step.lease_ms)
        };
        assert_eq!(lease_ms("$timer/100ms", None), Some(3_000));
        assert_eq!(lease_ms("$timer/10s", None), Some(30_000));
        assert_eq!(lease_ms("$timer/10s", Some("5s")), None);
        assert_eq!(lease_ms("door", Some("2m")), Some(120_000));
        assert_eq!(lease_ms("door", None), None);
    }
}
