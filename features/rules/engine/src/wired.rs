//! The type of a wired value on its way through rules: it comes with a message, and goes on with a result.

use outpost_actors::rules::{POLL_CONTENT, POLL_EVENTS, WIRED_CONTENT};
use outpost_actors::shard::LocalPublish;
use outpost_rule_sql::{Event, Value, Wired};

pub(crate) fn type_of(topic: &str, content_type: Option<&str>) -> Option<Wired> {
    match content_type {
        Some(WIRED_CONTENT) => Some(Wired::Number),
        Some(POLL_CONTENT) => Some(Wired::Record),
        _ => topic.starts_with(POLL_EVENTS).then_some(Wired::Record),
    }
}

pub(crate) fn content_type(wired: Wired) -> &'static str {
    match wired {
        Wired::Number => WIRED_CONTENT,
        Wired::Record => POLL_CONTENT,
    }
}

/// A copy of a value, an object with a number as text, and an object from a record keep their type for further rules,
/// unless the action states a content type.
pub(crate) fn pass_type_on(event: &Event<'_>, message: &mut LocalPublish) {
    let object = || Value::parse(&message.payload).filter(|all| all.members().is_some());
    let kept = event.wired.filter(|wired| match wired {
        Wired::Number => {
            message.payload == event.payload || object().is_some_and(|all| has(&all, is_spelled))
        }
        Wired::Record => object().is_some(),
    });
    if let Some(wired) = kept {
        let all = message.properties.get_or_insert_default();
        all.content_type.get_or_insert_with(|| content_type(wired).into());
    }
}

/// Whether a message on this topic is a command that stems from an event with a failed value.
pub(crate) fn is_command_after_failure(event: &Event<'_>, topic: &str) -> bool {
    // The end of a window does not show whether its records had failed values, and counts as a gap.
    let is_failed_record = || {
        event.wired == Some(Wired::Record)
            && Value::parse(event.payload)
                .is_some_and(|all| is_void(&all) || has(&all, |one| *one == Value::Null))
    };
    topic.ends_with("/set") && (event.is_withdrawal() || is_failed_record())
}

/// Whether a value is missing, or has a null or an empty text at any depth.
pub(crate) fn has_gap(value: &Value<'_>) -> bool {
    is_void(value) || has(value, |one| *one == Value::Null || one.as_str() == Some(""))
}

fn is_void(value: &Value<'_>) -> bool {
    value.is_undefined() || matches!(value, Value::Json(json) if json == "{}")
}

/// Whether a value is the text of a number, a bit or a withdrawal.
fn is_spelled(value: &Value<'_>) -> bool {
    value
        .as_str()
        .is_some_and(|text| ["", "true", "false"].contains(&text) || value.to_f64().is_some())
}

fn has(value: &Value<'_>, test: fn(&Value<'_>) -> bool) -> bool {
    test(value)
        || value.members().is_some_and(|mut all| all.any(|(_, member)| has(&member, test)))
        || value.elements().is_some_and(|mut all| all.any(|element| has(&element, test)))
}

#[cfg(test)]
mod tests {
    use outpost_rule_sql::{Dialect, NoHost, Plan};
    use serde_json::json;

    use super::*;
    use crate::action::Step;
    use crate::template::Source;

    const RECORD: &str = r#"{"values":{"t":null,"u":22}}"#;

    #[test]
    fn a_failed_value_is_no_command() {
        let withdrawal = event("hw/m/t", Some(WIRED_CONTENT), "");
        let record = event("$events/device_poll/m", None, RECORD);
        for (event, items, payload) in [
            (withdrawal, "payload AS v", Some("${v}")),
            (withdrawal, "payload AS v", Some("SP ${v}")),
            (withdrawal, "*", Some("${payload}")),
            (withdrawal, "payload AS v", None),
            (withdrawal, "VALUE payload", None),
            (record, "values.t + 5 AS v", Some("${v}")),
            (record, "values.t + 5 AS v", Some(r#"{"sp":"${v}"}"#)),
            (record, "values.t + 5 AS v", None),
            (record, "values", None),
        ] {
            let error = publish(&event, items, "hw/hp/sp/set", payload).unwrap_err();
            assert!(error.contains("no command"), "{items} {payload:?}: {error}");
        }
        let items = "values.t AS t, values.u + 5 AS v";
        assert_eq!(publish(&record, items, "hw/hp/sp/set", Some("${v}")).unwrap().payload, "27");
        let off = publish(&withdrawal, "topic", "hw/hp/state/set", Some("off"));
        assert_eq!(off.unwrap().payload, "off");
    }

    #[test]
    fn a_command_from_a_good_value_may_have_a_null_or_an_empty_text() {
        let number = event("hw/m/t", Some(WIRED_CONTENT), "22");
        let record = event("$events/device_poll/m", None, r#"{"values":{"t":22},"causes":{}}"#);
        for (event, value) in [(number, "payload"), (record, "values.t")] {
            let items = format!("{value} * 2 AS speed, null AS ramp, '' AS note");
            let command = publish(&event, &items, "vfd/a/set", None).unwrap();
            assert_eq!(command.payload, r#"{"speed":44,"ramp":null,"note":""}"#);
        }
    }

    #[test]
    fn a_forwarded_value_or_record_keeps_its_type_and_a_text_gets_none() {
        let check = |event: Event<'_>, items, payload, expected: (&str, Option<Wired>)| {
            let message = publish(&event, items, "up/m", payload).unwrap();
            let content_type = message.properties.and_then(|all| all.content_type);
            let found = str::from_utf8(&message.payload).unwrap();
            assert_eq!((found, type_of("up/m", content_type.as_deref())), expected);
        };
        let record = event("$events/device_poll/m", None, RECORD);
        let copy = Some("${payload}");
        check(record, "values", None, (RECORD, Some(Wired::Record)));
        check(record, "values.u AS u", Some("at ${u}"), ("at 22", None));
        for value in ["22", ""] {
            check(
                event("hw/m/t", Some(WIRED_CONTENT), value),
                "*",
                copy,
                (value, Some(Wired::Number)),
            );
        }
        let [good, failed] = ["22", ""].map(|value| event("hw/m/t", Some(WIRED_CONTENT), value));
        check(good, "payload AS level", None, (r#"{"level":"22"}"#, Some(Wired::Number)));
        check(failed, "payload AS level", None, (r#"{"level":""}"#, Some(Wired::Number)));
        check(good, "payload + 5 AS level", None, (r#"{"level":27}"#, None));
        check(event("hw/s/line", Some("text/x.wired-text"), "12E3"), "*", copy, ("12E3", None));
    }

    fn event<'a>(topic: &'a str, content_type: Option<&str>, payload: &'a str) -> Event<'a> {
        let wired = type_of(topic, content_type);
        Event { topic, payload: payload.as_bytes(), wired, ..Event::default() }
    }

    fn publish(
        event: &Event<'_>,
        items: &str,
        topic: &str,
        payload: Option<&str>,
    ) -> Result<LocalPublish, String> {
        let sql = format!("SELECT {items} FROM '{}'", event.topic);
        let plan = Plan::compile(&sql, Some(Dialect::Emqx)).unwrap();
        let mut results = Vec::new();
        plan.evaluate(event, &mut NoHost, &mut results).unwrap();
        let action = json!({ "publish": { "topic": topic, "payload": payload } });
        let step = Step::compile(&serde_json::from_value(action).unwrap(), &plan).unwrap();
        let mut source = Source { event, result: &results.remove(0).into(), host: &mut NoHost };
        step.output(&mut source, 1_024).map(|output| output.unwrap().message)
    }
}
