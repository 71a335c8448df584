//! A condition on its own, over records whose fields the caller provides: `health <> 'ok' AND reported.battery < 20`.

use crate::eval::Scope;
use crate::expr::{Expr, Op, Span};
use crate::syntax::Reader;
use crate::{CompileError, Dialect, EvalError, Event, NoHost, Plan, Value, planner};

/// A condition in AWS's dialect. A comparison with a missing value is neither true nor false.
#[derive(Debug)]
pub struct Condition {
    plan: Box<Plan>,
    expr: Expr,
    paths: Vec<(Vec<String>, Span)>,
}

impl Condition {
    pub fn compile(text: &str) -> Result<Self, CompileError> {
        let mut reader = Reader::new(text)?;
        let expr = reader.expression()?;
        reader.finish()?;
        let mut plan = Box::new(Plan::empty(&reader, Dialect::Aws));
        let mut expr = planner::condition(&mut plan, expr)?;
        if plan.reads_shadows || !plan.modules.is_empty() || !plan.inputs.is_empty() {
            let why = "only a rule can call a module or get_thing_shadow(), or read wired()";
            return Err(plan.error(expr.span, why));
        }
        let mut paths = Vec::new();
        number_paths(&mut expr, &plan.fields, &mut paths);
        Ok(Self { plan, expr, paths })
    }

    /// The fields that the condition reads, each once. `a.b` is `["a", "b"]`.
    pub fn paths(&self) -> impl Iterator<Item = &[String]> {
        self.paths.iter().map(|(path, _)| &path[..])
    }

    /// An error at the place of one of the paths.
    pub fn path_error(&self, index: usize, message: impl Into<String>) -> CompileError {
        self.plan.error(self.paths[index].1, message)
    }

    /// Whether the condition compares this path with a text that `is_wrong` rejects, by `=`, `<>` or `IN`. Returns that text.
    pub fn wrong_text(&self, index: usize, is_wrong: &dyn Fn(&str) -> bool) -> Option<&str> {
        let mut open = vec![&self.expr];
        while let Some(expr) = open.pop() {
            let reads = |arg: &Expr| matches!(arg.op, Op::Slot(slot) if slot == index);
            if matches!(expr.op, Op::Compare(_) | Op::In) && expr.args.iter().any(reads) {
                let mut texts = expr.args.iter().filter_map(|arg| arg.constant()?.as_str());
                if let Some(text) = texts.find(|text| is_wrong(text)) {
                    return Some(text);
                }
            }
            open.extend(expr.children());
        }
        None
    }

    /// `values` has one value for each of the paths. `None`: the condition is neither true nor false.
    pub fn truth(&self, values: Vec<Value<'_>>) -> Result<Option<bool>, EvalError> {
        let event = Event::default();
        let mut host = NoHost;
        let mut scope = Scope::new(&self.plan, &event, &mut host);
        scope.slots = values;
        let truth = scope.truth(&self.expr);
        scope.check().map(|()| truth)
    }
}

/// Replaces each path by a slot.
fn number_paths(expr: &mut Expr, fields: &[Box<str>], paths: &mut Vec<(Vec<String>, Span)>) {
    let Some(path) = path_of(expr, fields) else {
        return expr.children_mut().for_each(|child| number_paths(child, fields, paths));
    };
    let slot = paths.iter().position(|(known, _)| *known == path).unwrap_or(paths.len());
    if slot == paths.len() {
        paths.push((path, expr.span));
    }
    *expr = Expr::leaf(Op::Slot(slot), expr.span);
}

fn path_of(expr: &Expr, fields: &[Box<str>]) -> Option<Vec<String>> {
    let name = match &expr.op {
        Op::Field(index) => return Some(vec![fields[*index].to_string()]),
        Op::Member(name) => name,
        Op::Index => expr.args[1].constant()?.as_str()?,
        _ => return None,
    };
    let mut path = path_of(&expr.args[0], fields)?;
    path.push(name.to_owned());
    Some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_caller_gives_one_value_for_each_path() {
        let text =
            "health <> 'ok' AND 'pump' IN roles AND reported.a['b c'] < 20 AND health <> 'x'";
        let condition = Condition::compile(text).unwrap();
        let paths: Vec<String> = condition.paths().map(|path| path.join("/")).collect();
        assert_eq!(paths, ["health", "roles", "reported/a/b c"]);
        let truth = |battery| {
            condition
                .truth(vec!["down".into(), Value::Json(r#"["pump"]"#.into()), battery])
                .unwrap()
        };
        assert_eq!(truth(Value::Int(11)), Some(true));
        assert_eq!(truth(Value::Float(20.5)), Some(false));
        assert_eq!(truth(Value::Undefined), None);
        assert_eq!(condition.wrong_text(0, &|text| text != "ok"), Some("x"));
    }

    #[test]
    fn only_a_condition_without_state_is_taken() {
        for text in ["", "a <", "a = 1 ORDER BY a", "lag(a) > 1", "get_thing_shadow(name).a = 1"] {
            assert!(Condition::compile(text).is_err(), "{text}");
        }
    }
}
