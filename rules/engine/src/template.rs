//! Texts with `${expression}`, for topics, names and payloads. A value never changes the structure around it.

use outpost_rule_sql::{Dialect, EvalError, Event, Expression, Host, Value};

const NO_VALUE: &str = "has no value";

#[derive(Debug)]
pub(crate) struct Template(Vec<Part>);

#[derive(Debug)]
enum Part {
    Text(Box<str>),
    Value { source: Box<str>, expression: Expression, place: Place },
}

/// The surroundings of a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Topic,
    Text,
    JsonValue,
    JsonString,
}

/// The event and the result that a template reads.
pub(crate) struct Source<'a> {
    pub event: &'a Event<'a>,
    pub result: &'a [u8],
    pub host: &'a mut dyn Host,
}

impl Template {
    pub fn topic(text: &str, dialect: Dialect) -> Result<Self, String> {
        // AWS doubles the dollar sign of a reserved topic.
        let text = text.strip_prefix('$').filter(|rest| rest.starts_with("$a")).unwrap_or(text);
        Self::compile(text, dialect, Place::Topic)
    }

    pub fn payload(text: &str, dialect: Dialect) -> Result<Self, String> {
        let is_json = text.trim_start().starts_with(['{', '[']);
        Self::compile(text, dialect, if is_json { Place::JsonValue } else { Place::Text })
    }

    /// The text with `x` for each value, for checks of its form.
    pub fn outline(&self) -> String {
        self.0.iter().map(|part| if let Part::Text(text) = part { text } else { "x" }).collect()
    }

    /// Stops after the part that exceeds `bytes_max`.
    pub fn render(&self, from: &mut Source<'_>, bytes_max: usize) -> Result<Vec<u8>, EvalError> {
        let mut out = Vec::new();
        for part in &self.0 {
            match part {
                _ if out.len() > bytes_max => break,
                Part::Text(text) => out.extend_from_slice(text.as_bytes()),
                Part::Value { source, expression, place } => {
                    let value = expression.evaluate(from.event, from.result, from.host)?;
                    place
                        .write(&value, from.event.topic, &mut out)
                        .map_err(|why| EvalError::Payload(complaint(source, why)))?;
                }
            }
        }
        Ok(out)
    }

    fn compile(mut text: &str, dialect: Dialect, mut place: Place) -> Result<Self, String> {
        let mut parts = Vec::new();
        while let Some((before, rest)) = text.split_once("${") {
            let end = closing_brace(rest).ok_or("`${` has no closing `}`")?;
            let source = &rest[..end];
            let expression = Expression::compile(source, dialect)
                .map_err(|why| format!("in ${{{source}}}: {}", why.message))?;
            place = place.after(before);
            parts.extend((!before.is_empty()).then(|| Part::Text(before.into())));
            parts.push(Part::Value { source: source.into(), expression, place });
            text = &rest[end + 1..];
        }
        parts.extend((!text.is_empty()).then(|| Part::Text(text.into())));
        parts.shrink_to_fit();
        Ok(Self(parts))
    }
}

impl Place {
    fn after(mut self, text: &str) -> Self {
        let mut bytes = text.bytes();
        while let Some(byte) = bytes.next() {
            match (self, byte) {
                (Self::JsonValue, b'"') => self = Self::JsonString,
                (Self::JsonString, b'"') => self = Self::JsonValue,
                (Self::JsonString, b'\\') => _ = bytes.next(),
                _ => {}
            }
        }
        self
    }

    fn write(self, value: &Value<'_>, topic: &str, out: &mut Vec<u8>) -> Result<(), &'static str> {
        match self {
            Self::Topic => {
                let text = value.to_text().ok_or(NO_VALUE)?;
                if text.contains('/') && !topic.contains(&*text) {
                    return Err("has a slash, and is no part of the message's topic");
                }
                if out.is_empty() && text.starts_with('$') {
                    return Err("begins with `$`, and so would choose a reserved topic");
                }
                out.extend_from_slice(text.as_bytes());
            }
            Self::Text => out.extend_from_slice(&value.to_bytes().ok_or(NO_VALUE)?),
            // EMQX holds a payload as text, and its templates insert that as JSON.
            Self::JsonValue => match value {
                Value::Text(text) => {
                    Value::parse(text.as_bytes()).as_ref().unwrap_or(value).write_json(out)
                }
                _ => value.write_json(out),
            },
            Self::JsonString => {
                let quoted = Value::Text(value.to_text().unwrap_or_default()).to_json();
                out.extend_from_slice(&quoted.as_bytes()[1..quoted.len() - 1]);
            }
        }
        Ok(())
    }
}

fn complaint(source: &str, why: &str) -> String {
    let is_function =
        why == NO_VALUE && ["clientid", "username", "topic", "timestamp"].contains(&source);
    let hint = if is_function {
        format!("; the dialect aws writes ${{{source}()}}")
    } else {
        String::new()
    };
    format!("${{{source}}} {why}{hint}")
}

/// The end of an expression, which may have quoted texts and objects.
fn closing_brace(text: &str) -> Option<usize> {
    let (mut depth, mut quote) = (0_usize, None);
    for (at, byte) in text.bytes().enumerate() {
        match (quote, byte) {
            (Some(open), _) => quote = (byte != open).then_some(open),
            (None, b'\'' | b'"') => quote = Some(byte),
            (None, b'{') => depth += 1,
            (None, b'}') if depth == 0 => return Some(at),
            (None, b'}') => depth -= 1,
            _ => {}
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use outpost_rule_sql::NoHost;
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_value_fills_one_level_or_repeats_the_topic() {
        let check = |text: &str, payload: &str, expected: Result<&str, &str>| {
            let found = render(&Template::topic(text, Dialect::Aws).unwrap(), payload);
            match expected {
                Ok(topic) => assert_eq!(found.unwrap(), topic),
                Err(words) => assert!(found.unwrap_err().contains(words), "{text}"),
            }
        };
        check("out/${topic(2)}/${id}", r#"{"id":7}"#, Ok("out/p7/7"));
        check("copy/${topic()}", "{}", Ok("copy/plant/p7"));
        check("$$aws/things/${concat('a}', id)}", r#"{"id":7}"#, Ok("$aws/things/a}7"));
        check("cmd/${id}/set", r#"{"id":"other/valve"}"#, Err("${id} has a slash"));
        check("${id}/x", r#"{"id":"$SYS"}"#, Err("reserved topic"));
        check("out/${id}", "{}", Err("${id} has no value"));
        check("out/${clientid}", "{}", Err("writes ${clientid()}"));
    }

    proptest! {
        #[test]
        fn a_value_stays_one_member_of_a_json_payload(text in "\\PC*\"[\\\\\n\",:}]*") {
            let template = Template::payload(r#"{"a\"":"<${v}>","b":[${n},${gone}]}"#, Dialect::Aws);
            let found = render(&template.unwrap(), &json!({ "v": text, "n": 1 }).to_string());
            let found: serde_json::Value = serde_json::from_str(&found.unwrap()).unwrap();
            let expected = json!({ "a\"": format!("<{text}>"), "b": [1, null] });
            prop_assert_eq!(found, expected);
        }

        #[test]
        fn a_text_without_values_is_kept_and_no_text_panics(text in "[${}'\"\\\\a(ü). ]{0,24}") {
            if let Ok(template) = Template::payload(&text, Dialect::Emqx) {
                let found = render(&template, "{}");
                let has_values = text.contains("${");
                prop_assert!(has_values || found == Ok(text));
            }
        }
    }

    fn render(template: &Template, payload: &str) -> Result<String, String> {
        let event = Event { topic: "plant/p7", payload: payload.as_bytes(), ..Event::default() };
        let mut source = Source { event: &event, result: b"{}", host: &mut NoHost };
        let bytes = template.render(&mut source, usize::MAX).map_err(|why| why.to_string())?;
        Ok(String::from_utf8(bytes).unwrap())
    }
}
