//! The small part of Jinja with which descriptions say where a value stands. A template is a path, a few steps of arithmetic
//! with constants, and at most one choice between two constants. It has no loops, calls or variables, so it is no program.
//!
//! `default` has no effect, because a missing value must change nothing.

use std::cell::OnceCell;

use minicbor::{Decode, Encode};
use outpost_health::readings::Reading;
use serde_json::Value;

/// Bytes of a template in a description. The value of a longer template is listed as unread.
pub const TEMPLATE_BYTES_MAX: usize = 256;

/// Home Assistant keeps no longer state either.
const TEXT_BYTES: usize = 255;

/// Filters that change at most the spelling of a value.
const SPELLINGS: [&str; 8] =
    ["default", "d", "is_defined", "string", "truncate", "trim", "lower", "upper"];

const SYMBOLS: [&str; 22] = [
    "{{", "}}", "{%", "%}", "==", "!=", "<=", ">=", "<", ">", "(", ")", "[", "]", ".", ",", "|",
    "+", "-", "*", "/", "=",
];

#[derive(Debug, Clone, Default, PartialEq, Encode, Decode)]
pub(crate) struct Template {
    /// Empty: the whole payload.
    #[n(0)]
    pub path: Vec<String>,
    #[n(1)]
    steps: Vec<Step>,
}

#[derive(Debug, Clone, PartialEq, Encode, Decode)]
enum Step {
    #[n(0)]
    Float,
    #[n(1)]
    Int,
    #[n(2)]
    Round(#[n(0)] i32),
    #[n(3)]
    Add(#[n(0)] f64),
    #[n(4)]
    Multiply(#[n(0)] f64),
    #[n(5)]
    Divide(#[n(0)] f64),
    #[n(6)]
    IsDefined,
    #[n(7)]
    Not,
    /// A sign such as `<=`, and the constant at its right.
    #[n(8)]
    Compare(#[n(0)] String, #[n(1)] String),
    #[n(9)]
    Choose(#[n(0)] String, #[n(1)] String),
}

/// A payload, which is parsed at most once for all templates.
pub(crate) struct Payload<'a> {
    pub bytes: &'a [u8],
    value: OnceCell<Option<Value>>,
}

impl<'a> Payload<'a> {
    pub fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, value: OnceCell::new() }
    }

    /// The JSON of the payload, or else its short text.
    pub fn value(&self) -> Option<&Value> {
        let read = || {
            if let Some(Reading::Json(json)) = Reading::of(self.bytes) {
                return outpost_json::parse(json.as_str().as_bytes()).ok();
            }
            let text = str::from_utf8(self.bytes).ok()?.trim_matches([' ', '\r', '\n', '\0']);
            (!text.starts_with('{') && !text.is_empty()).then(|| text.into())
        };
        self.value.get_or_init(read).as_ref()
    }
}

impl Template {
    pub fn at(path: &[&str]) -> Self {
        Self { path: path.iter().map(|key| (*key).to_owned()).collect(), steps: Vec::new() }
    }

    /// `None`: the template is beyond this reader.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parser = Parser((text.len() <= TEMPLATE_BYTES_MAX).then_some(text)?);
        let template = if parser.takes("{%") { parser.statement() } else { parser.output() };
        template.filter(|_| parser.0.trim().is_empty())
    }

    /// Whether the result is the value at the path, apart from its digits.
    pub fn is_plain(&self) -> bool {
        self.steps.iter().all(|step| matches!(step, Step::Float | Step::Int | Step::Round(_)))
    }

    /// A number, a flag or a short text. `None`: the payload lacks the value.
    pub fn read(&self, payload: &Payload<'_>) -> Option<Value> {
        let found = self.find(payload.value()?);
        if let [Step::IsDefined, steps @ ..] = &self.steps[..] {
            return steps.iter().try_fold(found.is_some().into(), |value, step| step.apply(&value));
        }
        let value = found.filter(|value| match value {
            Value::String(text) => text.len() <= TEXT_BYTES,
            other => other.is_number() || other.is_boolean(),
        });
        self.steps.iter().try_fold(value?.clone(), |value, step| step.apply(&value))
    }

    /// Whether the payload has null or a word such as `nan` in place of the number.
    pub fn finds_no_number(&self, payload: &Payload<'_>) -> bool {
        let found = payload.value().and_then(|value| self.find(value));
        found.is_some_and(|value| {
            value.is_null() || (value.is_string() && number_in(value).is_none())
        })
    }

    fn find<'a>(&self, whole: &'a Value) -> Option<&'a Value> {
        self.path.iter().try_fold(whole, |value, key| match value {
            Value::Array(items) => items.get(key.parse::<usize>().ok()?),
            _ => value.get(key),
        })
    }
}

/// Also of a number in quotes.
pub(crate) fn number_in(value: &Value) -> Option<f64> {
    let number = match value {
        Value::String(text) => text.trim().parse().ok(),
        Value::Bool(flag) => Some(f64::from(*flag)),
        other => other.as_f64(),
    };
    number.filter(|number| number.is_finite())
}

/// A whole number has no point.
pub(crate) fn number(number: f64) -> Option<Value> {
    if number.fract() == 0.0 && number.abs() < 9e15 {
        return Some((number as i64).into());
    }
    serde_json::Number::from_f64(number).map(Value::Number)
}

/// Home Assistant compares the texts of values, in which Python writes `True`.
pub(crate) fn equals(value: &Value, text: &str) -> bool {
    match value {
        Value::String(own) => own.eq_ignore_ascii_case(text),
        Value::Bool(flag) => text.eq_ignore_ascii_case(if *flag { "true" } else { "false" }),
        other => other.as_f64().is_some() && other.as_f64() == text.parse().ok(),
    }
}

impl Step {
    fn apply(&self, value: &Value) -> Option<Value> {
        let is_true = || match value {
            Value::String(text) => !text.is_empty(),
            other => number_in(other) != Some(0.0),
        };
        match self {
            Self::Float => number(number_in(value)?),
            Self::Int => number(number_in(value)?.trunc()),
            Self::Round(digits) => {
                let scale = 10_f64.powi(*digits);
                number((number_in(value)? * scale).round() / scale)
            }
            Self::Add(term) => number(number_in(value)? + term),
            Self::Multiply(factor) => number(number_in(value)? * factor),
            Self::Divide(divisor) => number(number_in(value)? / divisor),
            Self::IsDefined => Some(true.into()),
            Self::Not => Some((!is_true()).into()),
            Self::Compare(sign, right) if matches!(&**sign, "==" | "!=") => {
                Some((equals(value, right) == (sign == "==")).into())
            }
            Self::Compare(sign, right) => {
                let order = number_in(value)?.partial_cmp(&right.parse().ok()?)?;
                Some(sign.contains(["<", "=", ">"][(order as i8 + 1) as usize]).into())
            }
            Self::Choose(yes, no) => {
                let text = if is_true() { yes } else { no };
                Some(match &*text.to_ascii_lowercase() {
                    "true" => true.into(),
                    "false" => false.into(),
                    other => other.parse().ok().and_then(number).unwrap_or_else(|| (**text).into()),
                })
            }
        }
    }
}

/// The text that is not read yet. The length of a template bounds the depth of its brackets.
struct Parser<'a>(&'a str);

enum Term {
    Constant(String),
    Read(Template),
}

impl Term {
    fn number(&self) -> Option<f64> {
        if let Self::Constant(text) = self { text.parse().ok() } else { None }
    }

    fn constant(self) -> Option<String> {
        if let Self::Constant(text) = self { Some(text) } else { None }
    }

    fn template(self) -> Option<Template> {
        if let Self::Read(template) = self { Some(template) } else { None }
    }

    fn then(self, step: Step) -> Option<Self> {
        let mut template = self.template()?;
        template.steps.push(step);
        Some(Self::Read(template))
    }
}

impl<'a> Parser<'a> {
    /// `{{ EXPRESSION }}`
    fn output(&mut self) -> Option<Template> {
        self.needs(&["{{"])?;
        let mut term = self.test()?;
        if self.takes("if") {
            let (yes, test) = (term.constant()?, self.test()?);
            self.needs(&["else"])?;
            term = test.then(Step::Choose(yes, self.sum()?.constant()?))?;
        }
        self.needs(&["}}"])?;
        term.template()
    }

    /// `if TEST %}A{% else %}B{% endif %}`, or `if PATH is defined %}{{ EXPRESSION }}{% endif %}`.
    fn statement(&mut self) -> Option<Template> {
        self.needs(&["if"])?;
        let test = self.test()?;
        self.needs(&["%}"])?;
        let template = if self.peek() == "{{" {
            test.template().filter(|test| test.steps == [Step::IsDefined])?;
            self.output()?
        } else {
            let yes = self.text()?;
            self.needs(&["{%", "else", "%}"])?;
            test.then(Step::Choose(yes, self.text()?))?.template()?
        };
        self.needs(&["{%", "endif", "%}"])?;
        Some(template)
    }

    fn test(&mut self) -> Option<Term> {
        if self.takes("not") {
            return self.test()?.then(Step::Not);
        }
        let left = self.sum()?;
        if self.takes("is") {
            self.needs(&["defined"])?;
            return left.then(Step::IsDefined);
        }
        match ["==", "!=", "<=", ">=", "<", ">"].into_iter().find(|sign| self.takes(sign)) {
            Some(sign) => left.then(Step::Compare(sign.to_owned(), self.sum()?.constant()?)),
            None => Some(left),
        }
    }

    fn sum(&mut self) -> Option<Term> {
        let mut left = self.product()?;
        while let Some(sign) = ["+", "-"].into_iter().find(|sign| self.takes(sign)) {
            let (right, factor) = (self.product()?, if sign == "-" { -1.0 } else { 1.0 });
            left = match (left.number(), right.number()) {
                (_, Some(term)) => left.then(Step::Add(factor * term))?,
                (term, None) => right.then(Step::Multiply(factor))?.then(Step::Add(term?))?,
            };
        }
        Some(left)
    }

    fn product(&mut self) -> Option<Term> {
        let mut left = self.filtered()?;
        while let Some(sign) = ["*", "/"].into_iter().find(|sign| self.takes(sign)) {
            let right = self.filtered()?;
            left = match (sign, right.number()) {
                ("/", divisor) => left.then(Step::Divide(divisor?))?,
                (_, Some(factor)) => left.then(Step::Multiply(factor))?,
                (_, None) => right.then(Step::Multiply(left.number()?))?,
            };
        }
        Some(left)
    }

    fn filtered(&mut self) -> Option<Term> {
        let mut term = self.atom()?;
        while self.takes("|") {
            let name = self.next();
            let arguments = if self.takes("(") { self.arguments()? } else { Vec::new() };
            term = match (name, &arguments[..]) {
                ("float", _) => term.then(Step::Float)?,
                ("int", [] | [_]) => term.then(Step::Int)?,
                ("round", []) => term.then(Step::Round(0))?,
                ("round", [digits]) => term.then(Step::Round(digits.parse().ok()?))?,
                ("multiply", [factor]) => term.then(Step::Multiply(factor.parse().ok()?))?,
                _ => SPELLINGS.contains(&name).then_some(term)?,
            };
        }
        Some(term)
    }

    fn atom(&mut self) -> Option<Term> {
        let word = self.next();
        match word {
            "(" => self.test().filter(|_| self.takes(")")),
            "-" => Some(Term::Constant((-self.atom()?.number()?).to_string())),
            "value" => Some(Term::Read(Template::default())),
            "value_json" => Some(Term::Read(Template { path: self.path()?, steps: Vec::new() })),
            "float" | "int" => {
                self.needs(&["("])?;
                let inner = self.test()?;
                self.takes(",");
                self.arguments().filter(|rest| rest.len() <= 1)?;
                inner.then(if word == "int" { Step::Int } else { Step::Float })
            }
            "true" | "True" | "false" | "False" | "none" | "None" => {
                Some(Term::Constant(word.to_owned()))
            }
            _ if word.starts_with(['"', '\'']) => {
                Some(Term::Constant(word.get(1..word.len().checked_sub(1)?)?.to_owned()))
            }
            _ if word.starts_with(|first: char| first.is_ascii_digit()) => {
                let point = if self.takes(".") { self.next() } else { "0" };
                Some(Term::Constant(format!("{word}.{point}").parse::<f64>().ok()?.to_string()))
            }
            _ => None,
        }
    }

    fn path(&mut self) -> Option<Vec<String>> {
        let mut path = Vec::new();
        loop {
            if self.takes("[") {
                path.push(self.atom()?.constant().filter(|_| self.takes("]"))?);
            } else if self.takes(".") {
                let key = self.next();
                let is_call = key == "get" && self.takes("(");
                path.push(if is_call { self.arguments()?.into_iter().next()? } else { key.into() });
            } else {
                return Some(path);
            }
        }
    }

    /// Constants up to the closing bracket.
    fn arguments(&mut self) -> Option<Vec<String>> {
        let mut all = Vec::new();
        while !self.takes(")") {
            if self.takes("default") {
                self.needs(&["="])?;
            }
            all.push(self.atom()?.constant()?);
            self.takes(",");
        }
        Some(all)
    }

    /// The constant before the next tag.
    fn text(&mut self) -> Option<String> {
        let (text, rest) = self.0.split_at(self.0.find('{')?);
        self.0 = rest;
        Some(text.trim().to_owned())
    }

    fn needs(&mut self, words: &[&str]) -> Option<()> {
        words.iter().all(|word| self.takes(word)).then_some(())
    }

    fn takes(&mut self, word: &str) -> bool {
        self.peek() == word && !self.next().is_empty()
    }

    fn next(&mut self) -> &'a str {
        let word = self.peek();
        self.0 = &self.0.trim_start()[word.len()..];
        word
    }

    /// A symbol, a name, digits, or a text with its quotes. Empty for anything else.
    fn peek(&self) -> &'a str {
        let rest = self.0.trim_start();
        let is_end = |letter: char| !letter.is_alphanumeric() && letter != '_';
        let length = match rest.chars().next() {
            Some(quote @ ('"' | '\'')) => rest[1..].find(quote).map_or(0, |end| end + 2),
            _ => SYMBOLS
                .iter()
                .find(|symbol| rest.starts_with(**symbol))
                .map_or_else(|| rest.find(is_end).unwrap_or(rest.len()), |symbol| symbol.len()),
        };
        &rest[..length]
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn templates_of_common_programs_give_their_values() {
        let json = r#"{"t":21.57,"on":true,"a":{"b:0":[5,"7"]},"n":null,"s":"Alive"}"#;
        for (template, payload, value) in [
            (r#"{{ value_json["t"] }}"#, json, "21.57"),
            (
                "{{ value_json.s | default('',True) | string | truncate(254, True, '', 0) }}",
                json,
                "\"Alive\"",
            ),
            ("{{value_json.a['b:0'][1]|int*2}}", json, "14"),
            ("{{ value_json.get('t', 0) | is_defined | round(1) }}", json, "21.6"),
            ("{{ 100 - value_json.t | int }}", json, "79"),
            ("{{ float(value) * 99 + 1 }}", "0", "1"),
            ("{{ (float(value|float) * 25.4) | round(2) }}", "0.1\r\n", "2.54"),
            ("{{ (value|float - 32) / 1.8 }}", "212", "100"),
            ("{% if value_json.on %}true{% else %}false{% endif %}", json, "true"),
            ("{%if value_json.t<=-5%}ON{%else%}OFF{%endif%}", json, "\"OFF\""),
            ("{{'online' if value_json.s == 'Alive' else 'offline'}}", json, "\"online\""),
            ("{{ 'a' if not value_json.x is defined else 'b' }}", json, "\"a\""),
            ("{% if value_json.t is defined %} {{ value_json.t }} {% endif %}", json, "21.57"),
            ("{{ value_json.x | default(0) }}", json, "null"),
            ("{{ 0 if value_json.n else 100 }}", json, "null"),
            ("{{ value_json.t / 0 }}", json, "null"),
            ("{{ value | float }}", "nan", "null"),
            ("{{ value }}", json, "null"),
        ] {
            let read =
                Template::parse(template).expect(template).read(&Payload::new(payload.as_bytes()));
            assert_eq!(read.unwrap_or_default().to_string(), value, "{template}");
        }
    }

    #[test]
    fn a_program_is_not_read() {
        for template in [
            "{% for i in range(999999999) %}x{% endfor %}",
            "{{ value_json.a * value_json.b }}",
            "{{ value_json.a ** 99 }}",
            "{{ states('sensor.door') }}",
            "{{ value.split(',')[0] }}",
            "{{ value_json.a }} {{ value_json.b }}",
            "{{ value | int(base=16) }}",
            "{{ 'offline' }}",
            &format!("{{{{ value{} }}}}", "|int".repeat(99)),
        ] {
            assert_eq!(Template::parse(template), None, "{template}");
        }
    }

    proptest! {
        #[test]
        fn no_template_panics(
            text in r#"(\{\{|\{% if |\}\}|%\}|value_json|value|\.a|\[|\]|[0-9]|['"é(),|*/<=. -]|float|round| if | else | is defined){0,14}"#,
        ) {
            crate::exercise(text.as_bytes());
            crate::exercise(format!("{{{{ value_json{text} }}}}").as_bytes());
        }
    }
}
