//! Messages as points in the line protocol of InfluxDB.
//!
//! A point replaces an earlier one with the same tags and time, so a repeat is harmless.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::Value;

use crate::http::{Request, Response};
use crate::record::without_bom;
use crate::{Failure, Record};

/// Bytes of the fields of one point. A larger point becomes a dead letter (`outpost_sink_rejected_total`). Higher: a
/// payload with long keys and long arrays takes that much memory.
pub const POINT_BYTES_MAX: usize = 1 << 20;

/// Fields of one point. A larger point becomes a dead letter. Higher: one long array creates that many columns.
pub const FIELDS_MAX: usize = 1_000;

/// Bytes of a request to InfluxDB. A larger batch is halved. Higher: a batch of small, nested payloads takes more memory.
const REQUEST_BYTES_MAX: usize = 4 << 20;

const NS_PER_MS: u64 = 1_000_000;
/// Keys of the payload with these names get a `_` at their end.
const RESERVED: [&str; 3] = ["time", "topic", "node"];

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Points {
    /// Escaped.
    measurement: String,
    tags: Vec<String>,
    time_key: Option<String>,
}

#[derive(Default)]
struct Fields {
    values: BTreeMap<String, Value>,
    bytes: usize,
}

impl Points {
    /// `tags` and `time_key` name keys of the payload.
    pub fn new(
        measurement: &str,
        tags: Vec<String>,
        time_key: Option<String>,
    ) -> Result<Self, String> {
        if measurement.starts_with('#') {
            return Err(format!("{measurement:?} would begin a comment"));
        }
        Ok(Self { measurement: escaped(measurement, ", ")?, tags, time_key })
    }

    pub fn lines(&self, node: &str, records: &[Record]) -> Result<Request, Failure> {
        let mut body = String::new();
        for record in records {
            if body.len() > REQUEST_BYTES_MAX {
                return Err(Failure::rejected("the batch is too large"));
            }
            body += &self.line(node, record).map_err(Failure::rejected)?;
        }
        let headers = vec![("content-type", "text/plain; charset=utf-8".into())];
        Ok(Request { headers, body: body.into() })
    }

    fn line(&self, node: &str, record: &Record) -> Result<String, String> {
        let mut fields = fields(&record.payload)?;
        let time_ns = self.time_ns(record, &mut fields)?;
        let mut line = self.measurement.clone();
        let mut tags = BTreeMap::from([
            ("node".to_owned(), node.into()),
            ("topic".into(), record.topic.clone()),
        ]);
        for (key, value) in self.tags.iter().filter_map(|key| fields.remove_entry(&column(key))) {
            tags.insert(key, value.as_str().map_or_else(|| value.to_string(), str::to_owned));
        }
        for (key, value) in tags.iter().filter(|(_, value)| !value.is_empty()) {
            let _ = write!(line, ",{}={}", escaped(key, ", =")?, escaped(value, ", =")?);
        }
        if fields.is_empty() {
            return Err("the payload has no value for a field".into());
        }
        for (index, (key, value)) in fields.iter().enumerate() {
            let separator = if index == 0 { ' ' } else { ',' };
            let _ = write!(line, "{separator}{}={}", escaped(key, ", =")?, field_value(value));
        }
        Ok(format!("{line} {time_ns}\n"))
    }

    /// The digits below the millisecond come from the message's number, so that a burst does not overwrite itself.
    fn time_ns(
        &self,
        record: &Record,
        fields: &mut BTreeMap<String, Value>,
    ) -> Result<u64, String> {
        let own = self.time_key.as_ref().and_then(|key| fields.remove_entry(&column(key)));
        let Some((key, value)) = own else {
            return Ok(record
                .wall_ms
                .saturating_mul(NS_PER_MS)
                .saturating_add(record.seq % NS_PER_MS));
        };
        let ms = value.as_f64().filter(|ms| (0.0..9e12).contains(ms));
        let ms = ms.ok_or_else(|| format!("{key:?} is no number of milliseconds since 1970"))?;
        Ok(ms as u64 * NS_PER_MS + (ms.fract() * 1e6) as u64)
    }
}

/// InfluxDB 2.0 reports a conflict of types as 500, and InfluxDB 1 a URL without a database as 400.
pub fn verdict(response: &Response) -> Result<(), Failure> {
    let has = |words| response.text.contains(words);
    match response.status {
        500 if has("field type conflict") => Err(Failure::rejected(response.cause(""))),
        400 if has("\"database is required") || has("\"Please provide either org") => {
            Err(Failure::unavailable(response.cause(" (check the sink's url)")))
        }
        _ => response.verdict(),
    }
}

/// A payload that is no object gets a field for its type, because a field has one type only.
fn fields(payload: &[u8]) -> Result<BTreeMap<String, Value>, String> {
    let text = str::from_utf8(without_bom(payload)).map_err(|_| "the payload is not UTF-8")?;
    let value = match serde_json::from_str(text) {
        Ok(value) => value,
        Err(why) if text.trim_start().starts_with('{') => {
            return Err(format!("the payload is no valid JSON: {why}"));
        }
        Err(_) => Value::from(text),
    };
    let key = match value {
        Value::Object(_) => "",
        Value::String(_) => "text",
        Value::Bool(_) => "state",
        _ => "value",
    };
    let mut fields = Fields::default();
    fields.add(key, value)?;
    Ok(fields.values)
}

impl Fields {
    fn add(&mut self, key: &str, value: Value) -> Result<(), String> {
        self.bytes += key.len() + value.as_str().map_or(0, str::len);
        if self.bytes > POINT_BYTES_MAX || self.values.len() >= FIELDS_MAX {
            return Err(format!(
                "the point has more than {FIELDS_MAX} fields (FIELDS_MAX) or {POINT_BYTES_MAX} bytes (POINT_BYTES_MAX)"
            ));
        }
        let below =
            |inner: &str| if key.is_empty() { inner.into() } else { format!("{key}_{inner}") };
        match value {
            Value::Null => Ok(()),
            Value::Object(all) => all.into_iter().try_for_each(|(k, v)| self.add(&below(&k), v)),
            Value::Array(all) => {
                all.into_iter().zip(0..).try_for_each(|(v, n)| self.add(&below(&n.to_string()), v))
            }
            _ => match self.values.insert(column(key), value) {
                Some(_) => Err(format!("two values of the payload have the field name {key:?}")),
                None => Ok(()),
            },
        }
    }
}

fn column(key: &str) -> String {
    if RESERVED.contains(&key) { format!("{key}_") } else { key.to_owned() }
}

/// Every number is a float, because devices send both `21` and `21.5` for one field.
fn field_value(value: &Value) -> String {
    let Value::String(text) = value else { return value.to_string() };
    let text = text.replace('\\', r"\\").replace('"', "\\\"");
    format!("\"{}\"", text.replace('\n', r"\n").replace('\r', r"\r"))
}

/// Servers disagree about a backslash before a separator, and none can escape a line break in a name.
fn escaped(name: &str, special: &str) -> Result<String, String> {
    let is_ambiguous = |after: &str| after.chars().next().is_none_or(|next| ", =".contains(next));
    if name.is_empty()
        || name.contains(char::is_control)
        || name.split('\\').skip(1).any(is_ambiguous)
    {
        return Err(format!("the line protocol cannot express the name {name:?}"));
    }
    Ok(name
        .chars()
        .flat_map(|c| special.contains(c).then_some('\\').into_iter().chain([c]))
        .collect())
}
