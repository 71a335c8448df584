//! The `topicRulePayload` of AWS IoT. Roles have no meaning here.

use serde_json::{Value, json};

use super::{Members, convert_actions, renamed};

const HEADERS: [(&str, &str); 5] = [
    ("contentType", "content_type"),
    ("responseTopic", "response_topic"),
    ("correlationData", "correlation_data"),
    ("payloadFormatIndicator", "payload_format"),
    ("messageExpiry", "expiry_s"),
];

/// Whether a rule has a member that only AWS has.
pub(super) fn is_signed(members: &Members) -> bool {
    let mut actions = members.get("actions").and_then(Value::as_array).into_iter().flatten();
    let has_arn = |(_, fields): (&String, &Value)| {
        fields.as_object().is_some_and(|fields| fields.keys().any(|name| name.ends_with("Arn")))
    };
    ["awsIotSqlVersion", "ruleDisabled", "ruleName", "errorAction", "Sql"]
        .iter()
        .any(|name| members.contains_key(*name))
        || actions.any(|action| action.as_object().into_iter().flatten().any(has_arn))
}

pub(super) fn convert(mut members: Members) -> Result<Members, String> {
    if members.remove("errorAction").is_some_and(|action| !action.is_null()) {
        return Err(
            "remove errorAction; `outpost rule aside` has the messages on which a rule fails"
                .into(),
        );
    }
    members.retain(|name, _| !["awsIotSqlVersion", "ruleName", "createdAt"].contains(&&**name));
    if members.remove("ruleDisabled").is_some_and(|flag| flag == true || flag == "true") {
        members.insert("disabled".into(), true.into());
    }
    members.entry("dialect").or_insert("aws".into());
    convert_actions(&mut members, |action| action_of(action).map(Some))?;
    Ok(members)
}

fn action_of(mut action: Value) -> Result<Value, String> {
    let kind =
        action.as_object().and_then(|members| members.keys().next().cloned()).unwrap_or_default();
    let nearest = match &*kind {
        "republish" => return Ok(json!({ "publish": republish(action["republish"].take()) })),
        "" | "publish" | "shadow" | "sink" | "disconnect" | "resend_delta" | "hold" => {
            return Ok(action);
        }
        "dynamoDB" | "dynamoDBv2" | "openSearch" | "elasticsearch" => "postgres",
        "timestream" | "cloudwatchMetric" | "iotSiteWise" | "iotAnalytics" => "influxdb",
        "kafka" | "kinesis" | "firehose" | "sqs" | "sns" => "nats",
        _ => "webhook",
    };
    Err(format!(
        "{kind} has no counterpart here; add a [[sink]], such as one for {nearest}, and replace the actions with --sink NAME"
    ))
}

fn republish(action: Value) -> Value {
    let Value::Object(mut members) = action else { return action };
    members.remove("roleArn");
    members.entry("qos").or_insert(0.into());
    let mut properties = renamed(members.remove("headers"), &HEADERS);
    if let Some(Value::String(base64)) = properties.get_mut("correlation_data") {
        *base64 = match base64.strip_prefix("${").and_then(|rest| rest.strip_suffix('}')) {
            Some(expression) => format!("${{base64_decode({expression})}}"),
            None => format!("${{base64_decode('{}')}}", base64.replace('\'', "''")),
        };
    }
    if let Some(Value::Array(pairs)) = properties.remove("userProperties") {
        let quoted = |text: &Value| match text.as_str() {
            Some(template) if template.contains("${") => format!("\"{template}\""),
            _ => text.to_string(),
        };
        let pair = |pair: &Value| format!("{}:{}", quoted(&pair["key"]), quoted(&pair["value"]));
        let object = format!("{{{}}}", pairs.iter().map(pair).collect::<Vec<_>>().join(","));
        properties.insert("user".into(), object.into());
    }
    if !properties.is_empty() {
        members.insert("properties".into(), properties.into());
    }
    members.into()
}
