//! Aggregates. Each keeps a count and at most two values, and two totals merge into one.

use std::cmp::Ordering;

use minicbor::{Decode, Encode};

use super::row::Kept;
use crate::Value;
use crate::operators::Arithmetic;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Aggregate {
    Count,
    Sum,
    Average,
    /// The value that has this order to all others.
    Extreme(Ordering),
    First,
    Last,
    /// The variance of the population or of a sample, or its root.
    Spread {
        sample: bool,
        root: bool,
    },
}

pub(super) const ALL: [(&str, Aggregate); 11] = [
    ("count", Aggregate::Count),
    ("sum", Aggregate::Sum),
    ("avg", Aggregate::Average),
    ("min", Aggregate::Extreme(Ordering::Less)),
    ("max", Aggregate::Extreme(Ordering::Greater)),
    ("first", Aggregate::First),
    ("last", Aggregate::Last),
    ("stddev", Aggregate::Spread { sample: false, root: true }),
    ("stddevs", Aggregate::Spread { sample: true, root: true }),
    ("var", Aggregate::Spread { sample: false, root: false }),
    ("vars", Aggregate::Spread { sample: true, root: false }),
];

#[derive(Debug, Clone, Default, Encode, Decode)]
pub(super) struct Total {
    #[n(0)]
    count: u64,
    /// The sum, the chosen value, or the mean of a spread.
    #[n(1)]
    pub value: Kept,
    /// The sum of the squared distances from the mean.
    #[n(2)]
    squares: Option<f64>,
}

impl Aggregate {
    pub fn named(name: &str) -> Option<Self> {
        ALL.iter().find(|(own, _)| *own == name).map(|(_, aggregate)| *aggregate)
    }

    /// The total of one value. Null and Undefined do not count, and arithmetic takes only numbers.
    pub fn of(self, value: Value<'_>) -> Total {
        let value = match (self, value) {
            (_, Value::Undefined | Value::Null) => None,
            (Self::Count, _) => Some(Value::Undefined),
            (Self::First | Self::Last, value) => Some(value.into_owned()),
            (_, value) => value.to_number(),
        };
        Total { count: value.is_some().into(), value: Kept(value.into()), squares: None }
    }

    pub fn merge(self, total: &mut Total, later: &Total) {
        if total.count == 0 {
            return total.clone_from(later);
        }
        let (ours, theirs) = (&total.value.0, &later.value.0);
        match self {
            _ if later.count == 0 => {}
            Self::Sum | Self::Average => total.value.0 = add(ours, theirs).into(),
            Self::Extreme(order) if theirs.numeric_order(ours) != Some(order) => {}
            Self::Extreme(_) | Self::Last => total.value.clone_from(&later.value),
            Self::Spread { .. } => merge_spreads(total, later),
            Self::Count | Self::First => {}
        }
        total.count = total.count.saturating_add(later.count);
    }

    /// Undefined without values, and after an overflow. A count is then 0.
    pub fn result(self, total: Total) -> Value<'static> {
        let count = total.count as f64;
        match self {
            Self::Count => Value::Int(total.count.into()),
            _ if total.count == 0 => Value::Undefined,
            Self::Average => total.value.0.to_f64().map(|sum| sum / count).into(),
            Self::Spread { sample, root } => {
                let variance = total.squares.unwrap_or(0.0) / (count - f64::from(sample));
                if root { variance.sqrt() } else { variance }.into()
            }
            _ => total.value.0,
        }
    }
}

/// Integers stay exact while they fit.
fn add(a: &Value<'_>, b: &Value<'_>) -> Option<Value<'static>> {
    Arithmetic::Add.numeric(a, b).or_else(|| Some((a.to_f64()? + b.to_f64()?).into()))
}

/// The pairwise update of Chan, Golub and LeVeque, which keeps its precision far from zero.
fn merge_spreads(total: &mut Total, later: &Total) {
    let mean = |total: &Total| total.value.0.to_f64().unwrap_or(f64::NAN);
    let (ours, theirs) = (total.count as f64, later.count as f64);
    let (distance, share) = (mean(later) - mean(total), theirs / (ours + theirs));
    let squares = total.squares.unwrap_or(0.0) + later.squares.unwrap_or(0.0);
    total.squares = Some(squares + distance * distance * ours * share);
    total.value.0 = (mean(total) + distance * share).into();
}
