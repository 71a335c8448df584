//! Functions that read the wired devices of the rule's node.

use super::Parameter::Input;
use super::{Args, Function, both};
use crate::Value;

pub(super) const ALL: &[Function] = &[
    both("wired", &[Input(false)], wired).with_host(),
    both("quality", &[Input(true)], |a| {
        Some(a.scope.host.wired(a.word(0)).0.quality.name().into())
    })
    .with_host(),
];

/// Undefined unless the reading is good.
#[expect(clippy::unnecessary_wraps, reason = "all functions have this type")]
fn wired<'a>(a: &mut Args<'_, 'a>) -> Option<Value<'a>> {
    let name = a.word(0);
    let (reading, label) = a.scope.host.wired(name);
    let json = reading.current().map(ToString::to_string);
    let value = json.and_then(|json| Value::parse(json.as_bytes()).map(Value::into_owned));
    let is_checked = a.scope.plan.inputs.iter().any(|it| *it.name == *name && it.is_checked);
    if value.is_none() && !is_checked {
        a.scope.failures += 1;
    }
    a.scope.labelled = value.clone().zip(label);
    Some(value.into())
}
