//! Parsing of client requests, with the order of checks and the error messages of AWS IoT.

use serde::Deserialize;
use serde_json::{Map, Value};

use crate::fields::SEPARATOR;
use crate::json::{parse_exact, without_bom};
use crate::service::Limits;

/// Longest client token in AWS IoT.
pub const CLIENT_TOKEN_BYTES_MAX: usize = 64;
/// Allowance for version, token and white space beside the state.
pub const ENVELOPE_BYTES: usize = 1024;

/// A rejected request in the words of AWS IoT. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reject {
    /// The key of the limit that was reached.
    pub limit: Option<&'static str>,
    pub code: u16,
    pub message: String,
    /// Cause and place of invalid JSON. AWS IoT has no such field.
    pub detail: Option<String>,
}

impl Reject {
    pub(crate) fn new(code: u16, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), detail: None, limit: None }
    }

    fn invalid_json(detail: String) -> Self {
        Self { detail: Some(detail), ..Self::new(400, "Invalid JSON") }
    }

    pub(crate) fn at_limit(self, key: &'static str) -> Self {
        Self { limit: Some(key), ..self }
    }

    pub(crate) fn conflict() -> Self {
        Self::new(409, "Version conflict")
    }

    pub(crate) fn invalid_version() -> Self {
        Self::new(400, "Invalid version")
    }

    pub(crate) fn too_large() -> Self {
        Self::new(413, "The payload exceeds the maximum size allowed")
            .at_limit("limits.shadow_bytes_max")
    }
}

/// A rejection, with the client token if it is readable.
pub type Refused = (Reject, Option<String>);

#[derive(Debug, Clone, PartialEq)]
pub struct Update {
    /// `desired` and `reported` as sent, nulls included; or null, which clears both.
    pub state: Value,
    /// The version that the client expects.
    pub version: Option<u64>,
    pub token: Option<String>,
    /// Path and JSON text (`None` deletes) of the writes to `desired`.
    pub desired: Vec<(String, Option<String>)>,
    /// The same for `reported`.
    pub reported: Vec<(String, Option<String>)>,
    /// Paths of empty objects in both sections. They replace a scalar or an array, and are then absent.
    pub emptied: Vec<String>,
}

pub fn parse_update(payload: &[u8], limits: &Limits) -> Result<Update, Refused> {
    check_length(payload, limits)?;
    let (fields, token) = parse_object(payload)?;
    check_update(fields, limits).map_err(|reject| (reject, token.clone())).map(|mut update| {
        update.token = token;
        update
    })
}

/// Parses a get or delete request: empty, or an object with an optional client token (and version for delete).
pub fn parse_bare(
    payload: &[u8],
    limits: &Limits,
) -> Result<(Option<String>, Option<u64>), Refused> {
    check_length(payload, limits)?;
    if payload.iter().all(u8::is_ascii_whitespace) {
        return Ok((None, None));
    }
    let (fields, token) = parse_object(payload)?;
    match parse_version(&fields) {
        Ok(version) => Ok((token, version)),
        Err(reject) => Err((reject, token)),
    }
}

/// The client token of a request that is rejected without parsing.
pub fn token_of(payload: &[u8]) -> Option<String> {
    /// All other fields are skipped.
    #[derive(Deserialize)]
    struct Envelope {
        #[serde(rename = "clientToken")]
        token: Option<String>,
    }
    let envelope: Envelope = serde_json::from_slice(without_bom(payload)).ok()?;
    envelope.token.filter(|token| token.len() <= CLIENT_TOKEN_BYTES_MAX)
}

type Object = Map<String, Value>;

fn check_length(payload: &[u8], limits: &Limits) -> Result<(), Refused> {
    if payload.len() > limits.state_bytes_max + ENVELOPE_BYTES {
        return Err((Reject::too_large(), token_of(payload)));
    }
    Ok(())
}

fn parse_object(payload: &[u8]) -> Result<(Object, Option<String>), Refused> {
    let text = std::str::from_utf8(payload).map_err(|_| {
        (Reject::new(415, "Unsupported documented encoding; supported encoding is UTF-8"), None)
    })?;
    let fields = match parse_exact(text) {
        Ok(Value::Object(fields)) => fields,
        Ok(_) => return Err((Reject::invalid_json("expected an object".to_owned()), None)),
        Err(why) => return Err((Reject::invalid_json(why.to_string()), token_of(payload))),
    };
    match fields.get("clientToken") {
        None | Some(Value::Null) => Ok((fields, None)),
        Some(Value::String(token)) if token.len() <= CLIENT_TOKEN_BYTES_MAX => {
            let token = token.clone();
            Ok((fields, Some(token)))
        }
        Some(_) => Err((Reject::new(400, "Invalid clientToken"), None)),
    }
}

fn parse_version(fields: &Object) -> Result<Option<u64>, Reject> {
    match fields.get("version") {
        None | Some(Value::Null) => Ok(None),
        Some(version) => version.as_u64().map(Some).ok_or_else(Reject::invalid_version),
    }
}

fn check_update(mut fields: Object, limits: &Limits) -> Result<Update, Reject> {
    let state =
        fields.remove("state").ok_or_else(|| Reject::new(400, "Missing required node: state"))?;
    let mut update = Update {
        state: Value::Null,
        version: parse_version(&fields)?,
        token: None,
        desired: vec![],
        reported: vec![],
        emptied: vec![],
    };
    let mut sections = match state {
        Value::Null => {
            update.desired.push(("d".to_owned(), None));
            update.reported.push(("r".to_owned(), None));
            return Ok(update);
        }
        Value::Object(sections) => sections,
        _ => return Err(Reject::new(400, "State node must be an object")),
    };
    sections.remove("delta");
    for (name, section) in &sections {
        let (root, word, writes) = match name.as_str() {
            "desired" => ("d", "Desired", &mut update.desired),
            "reported" => ("r", "Reported", &mut update.reported),
            _ => return Err(Reject::new(400, "State contains an invalid node")),
        };
        if !section.is_object() && !section.is_null() {
            return Err(Reject::new(400, format!("{word} node must be an object")));
        }
        if depth(section) > limits.depth_max {
            let message = format!(
                "JSON contains too many levels of nesting; maximum is {}",
                limits.depth_max
            );
            return Err(Reject::new(400, message).at_limit("limits.shadow_depth_max"));
        }
        collect_writes(root.to_owned(), section, writes, &mut update.emptied)?;
    }
    update.state = Value::Object(sections);
    Ok(update)
}

fn depth(value: &Value) -> usize {
    match value {
        Value::Object(fields) => 1 + fields.values().map(depth).max().unwrap_or(0),
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

/// Collects the leaf writes of a section: null deletes, objects merge, everything else replaces.
fn collect_writes(
    path: String,
    value: &Value,
    writes: &mut Vec<(String, Option<String>)>,
    emptied: &mut Vec<String>,
) -> Result<(), Reject> {
    match value {
        Value::Null => writes.push((path, None)),
        Value::Object(fields) if fields.is_empty() => emptied.push(path),
        Value::Object(fields) => {
            for (key, value) in fields {
                if key.contains(SEPARATOR) {
                    return Err(Reject::new(400, "State contains an invalid node"));
                }
                let mut below = String::with_capacity(path.len() + 1 + key.len());
                below.push_str(&path);
                below.push(SEPARATOR);
                below.push_str(key);
                collect_writes(below, value, writes, emptied)?;
            }
        }
        Value::Array(items) if items.iter().any(holds_null) => {
            return Err(Reject::new(400, "Invalid JSON: arrays may not contain null values"));
        }
        _ => writes.push((path, Some(value.to_string()))),
    }
    Ok(())
}

fn holds_null(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) => items.iter().any(holds_null),
        Value::Object(fields) => fields.values().any(holds_null),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(request: &str, code: u16, message: &str) {
        let (reject, _) = parse_update(request.as_bytes(), &Limits::default()).expect_err(request);
        assert_eq!((reject.code, reject.message.as_str()), (code, message), "{request}");
    }

    #[test]
    fn aws_refusals_have_their_codes_and_words() {
        check("", 400, "Invalid JSON");
        check("[]", 400, "Invalid JSON");
        check("{}", 400, "Missing required node: state");
        check(r#"{"state":5}"#, 400, "State node must be an object");
        check(r#"{"state":{"desired":5}}"#, 400, "Desired node must be an object");
        check(r#"{"state":{"reported":[]}}"#, 400, "Reported node must be an object");
        check(r#"{"state":{"wanted":{}}}"#, 400, "State contains an invalid node");
        check(r#"{"state":{},"version":"1"}"#, 400, "Invalid version");
        check(r#"{"state":{},"version":-1}"#, 400, "Invalid version");
        check(
            &format!(r#"{{"state":{{}},"clientToken":"{}"}}"#, "t".repeat(65)),
            400,
            "Invalid clientToken",
        );
        check(
            r#"{"state":{"desired":{"a":[1,null]}}}"#,
            400,
            "Invalid JSON: arrays may not contain null values",
        );
        check(
            &format!(r#"{{"state":{{"desired":{{"a":"{}"}}}}}}"#, "x".repeat(10_000)),
            413,
            "The payload exceeds the maximum size allowed",
        );
        let (reject, _) =
            parse_update(b"{\"state\":\xff}", &Limits::default()).expect_err("not UTF-8");
        assert_eq!(reject.code, 415);
    }

    #[test]
    fn six_levels_pass_and_seven_do_not() {
        let nested = |levels: usize| {
            format!(
                r#"{{"state":{{"desired":{}1{}}}}}"#,
                r#"{"a":"#.repeat(levels),
                "}".repeat(levels)
            )
        };
        assert!(parse_update(nested(6).as_bytes(), &Limits::default()).is_ok());
        check(&nested(7), 400, "JSON contains too many levels of nesting; maximum is 6");
    }

    #[test]
    fn a_request_becomes_leaf_writes() {
        let payload = br#"{"state":{"desired":{"a":{"x":1,"y":null},"b":[1,2],"c":{}},"delta":{"z":1}},"version":3,"clientToken":"t"}"#;
        let update = parse_update(payload, &Limits::default()).expect("sound");
        let path = |p: &str| p.replace('.', "\u{1f}");
        let expected = vec![
            (path("d.a.x"), Some("1".to_owned())),
            (path("d.a.y"), None),
            (path("d.b"), Some("[1,2]".to_owned())),
        ];
        assert_eq!(update.emptied, [path("d.c")]);
        assert_eq!(
            (update.desired, update.reported.len(), update.version, update.token.as_deref()),
            (expected, 0, Some(3), Some("t"))
        );
    }

    #[test]
    fn a_rejection_echoes_the_token_it_could_read() {
        let (_, token) =
            parse_update(br#"{"clientToken":"t"}"#, &Limits::default()).expect_err("no state");
        assert_eq!(token.as_deref(), Some("t"));
        let long = format!(
            r#"{{"state":{{"desired":{{"a":"{}"}}}},"clientToken":"t"}}"#,
            "x".repeat(10_000)
        );
        let (reject, token) = parse_update(long.as_bytes(), &Limits::default()).expect_err("long");
        assert_eq!((reject.code, token.as_deref()), (413, Some("t")));
        assert_eq!(token_of(b"{"), None);
    }

    #[test]
    fn get_and_delete_take_nothing_or_a_token() {
        assert_eq!(parse_bare(b"", &Limits::default()), Ok((None, None)));
        assert_eq!(
            parse_bare(br#"{"clientToken":"t"}"#, &Limits::default()),
            Ok((Some("t".to_owned()), None))
        );
        assert!(parse_bare(b"x", &Limits::default()).is_err());
    }
}
