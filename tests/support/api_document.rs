//! Holds answers of the HTTP API against the OpenAPI document. [`super::http::exchange`] does so for every answer.
//!
//! The check is stricter than JSON Schema: a field that the document does not name is a mistake too.

use std::sync::LazyLock;

use outpost_api::{Operation, openapi};
use serde_json::Value;

pub static DOCUMENT: LazyLock<Value> = LazyLock::new(openapi::document);

pub fn operations() -> impl Iterator<Item = &'static Operation> {
    outpost_api::groups().flat_map(|group| group.operations)
}

/// The entry of a route in the document.
pub fn described(operation: &Operation) -> &'static Value {
    &DOCUMENT["paths"][openapi::path(operation.path)][operation.method.to_lowercase()]
}

/// Follows a `$ref`.
pub fn resolved(part: &Value) -> &Value {
    let Some(reference) = part["$ref"].as_str() else { return part };
    DOCUMENT.pointer(&reference[1..]).unwrap_or_else(|| panic!("{reference} leads nowhere"))
}

/// Checks the JSON answer to a request. A request that fits no route passes.
pub fn check(method: &str, target: &str, status: u16, body: &Value) -> Result<(), String> {
    let path = target.split('?').next().unwrap_or_default();
    let fitting = operations().filter(|it| it.method == method && fits(it.path, path));
    // The router tries the paths that begin with a parameter last.
    let Some(operation) = fitting.min_by_key(|it| it.path.starts_with("/{")) else { return Ok(()) };
    let response = described(operation)["responses"].get(status.to_string());
    let response = resolved(response.ok_or(format!("the document has no status {status}"))?);
    match response["content"].get("application/json") {
        Some(content) => check_value(&content["schema"], body, "body"),
        None if response["content"].get("*/*").is_some() => Ok(()),
        None => Err(format!("the document has no JSON for the status {status}")),
    }
}

fn fits(pattern: &str, path: &str) -> bool {
    let mut segments = path.split('/');
    for expected in pattern.split('/') {
        match segments.next() {
            Some(_) if expected.ends_with(":.*}") => return true,
            Some(segment) if expected.starts_with('{') && !segment.is_empty() => {}
            Some(segment) if segment == expected => {}
            _ => return false,
        }
    }
    segments.next().is_none()
}

fn check_value(schema: &Value, value: &Value, place: &str) -> Result<(), String> {
    let schema = resolved(schema);
    if let Some(forms) = schema["oneOf"].as_array().or(schema["anyOf"].as_array()) {
        let mistakes: Option<Vec<String>> =
            forms.iter().map(|form| check_value(form, value, place).err()).collect();
        return mistakes.map_or(Ok(()), |mistakes| Err(mistakes.join(", and ")));
    }
    let kinds = schema
        .get("type")
        .map(|kinds| kinds.as_array().map_or(std::slice::from_ref(kinds), Vec::as_slice));
    let is_right = kinds.is_none_or(|kinds| kinds.iter().any(|kind| has_type(value, kind)))
        && schema["enum"].as_array().is_none_or(|words| words.contains(value))
        && (value.is_object() || schema.get("allOf").is_none());
    if !is_right {
        return Err(format!("{place} is {value}, which the schema does not allow"));
    }
    match value {
        Value::Array(items) => {
            let check = |item| check_value(&schema["items"], item, &format!("{place}[]"));
            items.iter().try_for_each(check)
        }
        Value::Object(_) => check_object(&parts(schema), value, place),
        _ => Ok(()),
    }
}

/// The schema itself, or the schemas of its `allOf`.
fn parts(schema: &Value) -> Vec<&Value> {
    let schema = resolved(schema);
    schema["allOf"].as_array().map_or(vec![schema], |all| all.iter().flat_map(parts).collect())
}

fn check_object(parts: &[&Value], object: &Value, place: &str) -> Result<(), String> {
    let mut required = parts.iter().filter_map(|part| part["required"].as_array()).flatten();
    if let Some(name) = required.find(|name| object.get(name.as_str().expect("a name")).is_none()) {
        return Err(format!("{place} lacks {name}"));
    }
    let is_open = parts.iter().any(|part| part.get("properties").is_none());
    for (name, value) in object.as_object().into_iter().flatten() {
        let named = parts.iter().find_map(|part| part["properties"].get(name));
        let others = || parts.iter().find_map(|part| part.get("additionalProperties"));
        match named.or_else(others).filter(|schema| **schema != false) {
            Some(schema) => check_value(schema, value, &format!("{place}.{name}"))?,
            None if is_open => {}
            None => return Err(format!("{place}.{name} is not in the document")),
        }
    }
    Ok(())
}

fn has_type(value: &Value, kind: &Value) -> bool {
    match value {
        Value::Null => kind == "null",
        Value::Bool(_) => kind == "boolean",
        Value::Number(number) => kind == "number" || (kind == "integer" && !number.is_f64()),
        Value::String(_) => kind == "string",
        Value::Array(_) => kind == "array",
        Value::Object(_) => kind == "object",
    }
}
