//! Access to the parts of a valid JSON text.

use std::borrow::Cow;
use std::iter;

use super::validate::{colon, space, string};
use crate::Value;

/// Decodes a scalar, or wraps an array or object. An empty text is Undefined.
pub(crate) fn value(raw: &str) -> Value<'_> {
    match raw.as_bytes().first() {
        None => Value::Undefined,
        Some(b'"') => text(raw, 0).map(|(text, _)| Value::Text(text)).into(),
        Some(b'{' | b'[') => Value::Json(raw.into()),
        Some(b't') => Value::Bool(true),
        Some(b'f') => Value::Bool(false),
        Some(b'n') => Value::Null,
        Some(_) => Value::number(raw).into(),
    }
}

/// The last member with this key, as in most parsers.
pub(crate) fn member<'a>(object: &'a str, key: &str) -> Option<&'a str> {
    members(object)?.filter(|(found, _)| found == key).map(|(_, raw)| raw).last()
}

pub(crate) fn members(object: &str) -> Option<impl Iterator<Item = (Cow<'_, str>, &str)>> {
    let mut at = 1;
    object.starts_with('{').then_some(iter::from_fn(move || {
        let (key, end) = text(object, space(object.as_bytes(), at))?;
        at = colon(object.as_bytes(), end)?;
        Some((key, take(object, &mut at)?))
    }))
}

pub(crate) fn elements(array: &str) -> Option<impl Iterator<Item = &str>> {
    let mut at = 1;
    array.starts_with('[').then_some(iter::from_fn(move || take(array, &mut at)))
}

/// Takes the value at a position, and the comma or bracket behind it.
#[inline]
fn take<'a>(json: &'a str, at: &mut usize) -> Option<&'a str> {
    let (start, mut end, mut depth) = (*at, *at, 0_usize);
    loop {
        match json.as_bytes().get(end)? {
            b'"' => end = string(json.as_bytes(), end)?.0 - 1,
            b',' | b']' | b'}' if depth == 0 => break,
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth -= 1,
            _ => {}
        }
        end += 1;
    }
    *at = end + 1;
    Some(json[start..end].trim_ascii()).filter(|raw| !raw.is_empty())
}

#[inline]
fn text(json: &str, at: usize) -> Option<(Cow<'_, str>, usize)> {
    let (end, escaped) = string(json.as_bytes(), at)?;
    let inner = &json[at + 1..end - 1];
    Some((if escaped { unescape(inner).into() } else { inner.into() }, end))
}

/// Resolves valid escapes. A lone surrogate becomes U+FFFD.
#[cold]
pub(super) fn unescape(mut rest: &str) -> String {
    let mut units = Vec::with_capacity(rest.len());
    while let Some((plain, escape)) = rest.split_once('\\') {
        let (unit, length) = match escape.as_bytes()[0] {
            b'u' => (u16::from_str_radix(&escape[1..5], 16).expect("the escape is valid"), 5),
            b'b' => (8, 1),
            b't' => (9, 1),
            b'n' => (10, 1),
            b'f' => (12, 1),
            b'r' => (13, 1),
            other => (other.into(), 1),
        };
        units.extend(plain.encode_utf16().chain([unit]));
        rest = &escape[length..];
    }
    String::from_utf16_lossy(&units) + rest
}
