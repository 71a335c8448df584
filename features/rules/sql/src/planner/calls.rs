//! Calls: their function, the number of their arguments, and the arguments that can be checked at load.

use super::{Context, Planned, Planner};
use crate::expr::{Call, Clause, Expr, Op, Span};
use crate::functions::jq::Filter;
use crate::functions::{self, Parameter};
use crate::limits::REGEXES_MAX;
use crate::pattern::Pattern;
use crate::{Value, state};

/// Whether a call is a window, whose bare arguments are units of time.
pub(crate) fn is_window(name: &str) -> bool {
    name.ends_with("window")
}

impl Planner<'_> {
    pub(super) fn call(&mut self, name: &str, args: Vec<Expr>, span: Span) -> Planned<Expr> {
        if state::is_function(name, self.has_aggregates()) {
            return self.slot(Call {
                name: name.into(),
                args,
                partition: Vec::new(),
                when: None,
                clause: self.clause,
                span,
            });
        }
        let found = functions::find(name, self.plan.dialect);
        let function = found.ok_or_else(|| self.plan.error(span, functions::unknown(name)))?;
        let parameters = function.parameters_for(args.len());
        let parameters = parameters.map_err(|count| {
            self.plan.error(span, format!("{name}() takes {count}, not {}", args.len()))
        })?;
        let mut args = self.resolve_all(args)?;
        for (parameter, arg) in parameters.zip(&mut args) {
            self.argument(parameter, arg)
                .map_err(|fault| self.plan.error(arg.span, format!("{name}(): {fault}")))?;
        }
        Ok(Expr::new(Op::Call(function), args, span))
    }

    pub(super) fn over(
        &mut self,
        mut partition: Vec<Expr>,
        when: bool,
        span: Span,
    ) -> Planned<Expr> {
        let call = partition.remove(0);
        let when = partition.pop_if(|_| when);
        match call.op {
            Op::Named(name) if state::is_function(&name, self.has_aggregates()) => {
                self.slot(Call {
                    name: name.into(),
                    args: call.args.into(),
                    partition,
                    when,
                    clause: self.clause,
                    span,
                })
            }
            _ => Err(self.plan.error(span, "OVER needs a function with state, such as lag()")),
        }
    }

    /// Whether `first` and `last` are aggregates at this place.
    fn has_aggregates(&self) -> bool {
        let is_late = matches!(self.clause, Clause::Select | Clause::Having);
        self.grouped && is_late && self.context == Context::Select
    }

    fn slot(&mut self, mut call: Call) -> Planned<Expr> {
        if self.context != Context::Select {
            let message = format!(
                "{}() keeps state, which FOREACH, a nested SELECT and a template cannot",
                call.name
            );
            return Err(self.plan.error(call.span, message));
        }
        for arg in call.args.iter_mut().filter(|_| is_window(&call.name)) {
            if let Op::Name(unit) = &arg.op {
                arg.op = Op::constant(unit.to_string());
            }
        }
        // In `avg(t) AS t .. HAVING avg(t) > 5`, the argument is the field.
        let aliases = (!self.is_emqx()).then(|| std::mem::take(&mut self.aliases));
        call.args = self.resolve_all(call.args)?;
        self.aliases.extend(aliases.into_iter().flatten());
        call.partition = self.resolve_all(call.partition)?;
        call.when = self.condition(call.when)?;
        let slot = Expr::leaf(Op::Slot(self.calls.len()), call.span);
        self.calls.push(call);
        Ok(slot)
    }

    fn argument(&mut self, parameter: Parameter, arg: &mut Expr) -> Result<(), String> {
        let literal =
            arg.constant().and_then(Value::as_str).ok_or("this argument must be a text in quotes");
        match parameter {
            Parameter::Any if matches!(arg.op, Op::Star) => arg.op = Op::Document,
            Parameter::Any | Parameter::Bytes => {}
            Parameter::Thing => self.plan.reads_shadows = true,
            Parameter::Checked(check) => arg.constant().map_or(Ok(()), check)?,
            Parameter::OneOf(words) => {
                let word = literal?.to_ascii_lowercase();
                if !words.split(' ').any(|known| known.eq_ignore_ascii_case(&word)) {
                    return Err(format!("expected {}, found {word:?}", words.replace(' ', " or ")));
                }
                arg.op = Op::constant(word);
            }
            Parameter::Module if self.is_template => {
                return Err("a template cannot call a module; select its output".into());
            }
            Parameter::Module => {
                let module = literal?.into();
                if !self.plan.modules.contains(&module) {
                    self.plan.modules.push(module);
                }
            }
            Parameter::Input(_) if self.is_template => {
                return Err("a template cannot read a wired value; select it".into());
            }
            Parameter::Input(is_checked) => self.plan.add_input(literal?, is_checked)?,
            Parameter::Jq => {
                self.plan.programs.push(Filter::parse(literal?)?);
                arg.op = Op::constant(self.plan.programs.len() - 1);
            }
            Parameter::Regex if self.plan.patterns.len() == REGEXES_MAX => {
                return Err(format!(
                    "the rule has more than {REGEXES_MAX} regular expressions (REGEXES_MAX)"
                ));
            }
            Parameter::Regex => {
                self.plan.patterns.push(Pattern::new(literal?)?);
                arg.op = Op::constant(self.plan.patterns.len() - 1);
            }
        }
        Ok(())
    }
}
