//! The built-in functions. Each works in both dialects; where the vendors give one name two meanings, the rule's dialect decides.

mod calendar;
mod collections;
mod context;
mod encoding;
pub(crate) mod jq;
mod math;
mod regexes;
pub(crate) mod syntax;
mod text;
mod time;
mod types;
mod wired;

use std::borrow::Cow;
use std::iter;

use crate::eval::Scope;
use crate::limits::RESULT_BYTES_MAX;
use crate::{Dialect, Value};

const TABLES: [&[Function]; 10] = [
    context::ALL,
    math::ALL,
    text::ALL,
    regexes::ALL,
    types::ALL,
    collections::ALL,
    encoding::ALL,
    time::ALL,
    jq::ALL,
    wired::ALL,
];

#[derive(Debug)]
pub(crate) struct Function {
    /// In lowercase, separated by spaces.
    pub names: &'static str,
    /// The only vendor that has the function.
    pub vendor: Option<Dialect>,
    /// Two calls with the same arguments may differ.
    pub calls_host: bool,
    pub run: Run,
    parameters: &'static [Parameter],
    optional: usize,
    variadic: bool,
}

/// Returns `None` for unsuitable arguments.
type Run = for<'s, 'a> fn(&mut Args<'s, 'a>) -> Option<Value<'a>>;

/// The treatment of an argument at load.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Parameter {
    /// Any value. `*` is the payload as JSON.
    Any,
    /// Any value. `*` is the payload as it was sent.
    Bytes,
    /// One of these words, as a literal. The function gets it in lowercase.
    OneOf(&'static str),
    /// Any value. A literal must pass the check.
    Checked(fn(&Value<'_>) -> Result<(), String>),
    /// A literal regular expression. The function gets its index in the plan.
    Regex,
    /// A literal program of jq. The function gets its index in the plan.
    Jq,
    /// The literal name of a module.
    Module,
    /// The thing whose shadow is read.
    Thing,
    /// The literal name of a wired resource. `true`: the function gives its quality.
    Input(bool),
}

pub(crate) fn find(name: &str, dialect: Dialect) -> Option<&'static Function> {
    named(name).find(|function| function.vendor == Some(dialect)).or_else(|| named(name).next())
}

/// The vendor that alone has a function of this name.
pub(crate) fn vendor(name: &str) -> Option<Dialect> {
    let mut found = named(name);
    found.next()?.vendor.filter(|_| found.next().is_none())
}

/// The message for a name that [`find`] does not have.
pub(crate) fn unknown(name: &str) -> String {
    let advice = match name {
        "aws_lambda" | "machinelearning_predict" => "use a module with wasm()",
        _ if ["schema_", "avro_", "sparkplug_", "spb_"]
            .iter()
            .any(|kind| name.starts_with(kind)) =>
        {
            "there is no registry of schemas; use a module with wasm()"
        }
        "mongo_date" => "use unix_ts_to_rfc3339()",
        "getenv" | "get_secret" | "accountid" => {
            "write the value into the rule, or a secret into the [[sink]]"
        }
        "get_dynamodb" | "get_registry_data" => {
            "keep the data in a shadow and read it with shadow()"
        }
        "had_changed" | "changed_col" | "changed_cols" => "use changed()",
        _ => "the reference of rule SQL lists the functions",
    };
    format!("unknown function {name}(); {advice}")
}

pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    TABLES.into_iter().flatten().flat_map(|function| function.names.split(' '))
}

fn named(name: &str) -> impl Iterator<Item = &'static Function> {
    TABLES
        .into_iter()
        .flatten()
        .filter(move |function| function.names.split(' ').any(|own| own == name))
}

const fn both(names: &'static str, parameters: &'static [Parameter], run: Run) -> Function {
    Function {
        names,
        vendor: None,
        calls_host: false,
        run,
        parameters,
        optional: 0,
        variadic: false,
    }
}

const fn aws(names: &'static str, parameters: &'static [Parameter], run: Run) -> Function {
    Function { vendor: Some(Dialect::Aws), ..both(names, parameters, run) }
}

const fn emqx(names: &'static str, parameters: &'static [Parameter], run: Run) -> Function {
    Function { vendor: Some(Dialect::Emqx), ..both(names, parameters, run) }
}

impl Function {
    /// The parameters for a call with so many arguments, or the number that the function takes.
    pub fn parameters_for(&self, count: usize) -> Result<impl Iterator<Item = Parameter>, String> {
        let least = self.parameters.len() - self.optional;
        let most = self.parameters.len();
        if self.variadic || (least..=most).contains(&count) {
            return Ok(self.parameters.iter().copied().chain(iter::repeat(Parameter::Any)));
        }
        Err(match (self.optional, most) {
            (0, 1) => "1 argument".to_owned(),
            (0, _) => format!("{most} arguments"),
            _ => format!("{least} to {most} arguments"),
        })
    }

    pub fn is_module(&self) -> bool {
        matches!(self.parameters, [Parameter::Module, ..])
    }

    pub fn is_shadow(&self) -> bool {
        matches!(self.parameters, [Parameter::Thing, ..])
    }

    const fn optional(self, optional: usize) -> Self {
        Self { optional, ..self }
    }

    const fn variadic(self) -> Self {
        Self { variadic: true, ..self }
    }

    const fn with_host(self) -> Self {
        Self { calls_host: true, ..self }
    }
}

/// The arguments of a call. Each accessor converts by AWS's tables.
pub(crate) struct Args<'s, 'a> {
    pub scope: &'s mut Scope<'a>,
    pub values: &'s [Value<'a>],
}

impl<'s, 'a> Args<'s, 'a> {
    fn get(&self, index: usize) -> &'s Value<'a> {
        self.values.get(index).unwrap_or(&Value::Undefined)
    }

    fn has(&self, index: usize) -> bool {
        index < self.values.len()
    }

    fn text(&self, index: usize) -> Option<Cow<'s, str>> {
        self.get(index).to_text()
    }

    /// The word of a [`Parameter::OneOf`], or an empty text if it was left out.
    fn word(&self, index: usize) -> &'s str {
        self.get(index).as_str().unwrap_or_default()
    }

    fn bytes(&self, index: usize) -> Option<Cow<'s, [u8]>> {
        self.get(index).to_bytes()
    }

    fn float(&self, index: usize) -> Option<f64> {
        self.get(index).to_f64()
    }

    fn int(&self, index: usize) -> Option<i128> {
        self.get(index).to_int()
    }

    /// A number of characters or elements. A negative number counts as 0.
    fn count(&self, index: usize) -> Option<usize> {
        Some(self.int(index)?.max(0).try_into().unwrap_or(usize::MAX))
    }

    fn count_or(&self, index: usize, default: usize) -> Option<usize> {
        if self.has(index) { self.count(index) } else { Some(default) }
    }

    /// An array or object, which may be given as JSON text.
    fn container(&self, index: usize) -> Value<'a> {
        self.get(index).clone().decoded()
    }

    fn size_bytes(&self) -> usize {
        self.values.iter().map(Value::size_bytes).sum()
    }

    fn spend(&mut self, times: usize, work: usize) -> Option<()> {
        self.scope.spend(times.saturating_mul(work))
    }
}

/// Builds a text of about `bytes`, unless no result could hold it.
fn text_within(bytes: usize, build: impl FnOnce() -> Option<String>) -> Option<Value<'static>> {
    if bytes > RESULT_BYTES_MAX { Some(Value::TooLarge) } else { build().map(Value::from) }
}

/// Rejects a literal position of 0, which would never give a value.
const POSITION: Parameter = Parameter::Checked(|value| match value.to_int() {
    Some(1..) => Ok(()),
    _ => Err("positions count from 1".into()),
});
