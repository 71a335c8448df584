//! Rules with state, which are refused.

use crate::expr::{Span, Stateful};
use crate::{CompileError, Plan};

pub(crate) fn is_function(_name: &str, _grouped: bool) -> bool {
    false
}

pub(crate) fn plan(plan: &mut Plan, stateful: Stateful) -> Result<(), CompileError> {
    let first = stateful.group_by.into_iter().chain(stateful.having).next();
    Err(plan.error(first.map_or(Span::default(), |expr| expr.span), "groups are not supported"))
}
