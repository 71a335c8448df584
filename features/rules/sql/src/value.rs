//! Values of rule SQL, and AWS's conversions between their types.

use std::borrow::Cow;
use std::cmp::Ordering;

use base64ct::{Base64, Encoding};
use outpost_json::code_in;

use crate::json;

/// A value. It borrows from the payload or the plan where it can.
#[derive(Debug, Clone, Default, PartialEq)]
pub enum Value<'a> {
    /// A missing field, or the result of an operation on unsuitable values.
    #[default]
    Undefined,
    Null,
    Bool(bool),
    /// Wide enough for AWS's 34 digits, so serial numbers pass unchanged.
    Int(i128),
    /// Always finite.
    Float(f64),
    Text(Cow<'a, str>),
    /// Bytes that are not UTF-8.
    Bytes(Cow<'a, [u8]>),
    /// An array or object, as valid JSON without surrounding space.
    Json(Cow<'a, str>),
    /// Stands for a value that was not built, because it would exceed a rule's results. The evaluation fails on it.
    TooLarge,
}

impl<'a> Value<'a> {
    /// Reads a JSON text.
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        json::validate(bytes, &mut |_, _| {}).map(json::value)
    }

    /// A number, as an integer if it is whole.
    pub fn float(number: f64) -> Self {
        let whole = number.fract() == 0.0 && number.abs() < 1e34;
        if whole { Self::Int(number as i128) } else { number.into() }
    }

    /// Bytes, as text if they are UTF-8.
    pub fn bytes(bytes: &'a [u8]) -> Self {
        str::from_utf8(bytes).map_or(Self::Bytes(bytes.into()), Self::from)
    }

    /// Bytes, as the value that they spell if they are JSON. A code such as a barcode stays text.
    pub(crate) fn decode(bytes: &'a [u8]) -> Self {
        Self::parse(bytes)
            .filter(|_| code_in(bytes).is_none())
            .unwrap_or_else(|| Self::bytes(bytes))
    }

    /// Reads a decimal number.
    pub(crate) fn number(text: &str) -> Option<Value<'static>> {
        if text.bytes().skip(1).all(|byte| byte.is_ascii_digit())
            && let Ok(int) = text.parse()
        {
            return Some(Value::Int(int));
        }
        text.parse().ok().filter(|float: &f64| float.is_finite()).map(Value::Float)
    }

    pub fn into_owned(self) -> Value<'static> {
        match self {
            Self::Undefined => Value::Undefined,
            Self::Null => Value::Null,
            Self::TooLarge => Value::TooLarge,
            Self::Bool(truth) => Value::Bool(truth),
            Self::Int(int) => Value::Int(int),
            Self::Float(float) => Value::Float(float),
            Self::Text(text) => Value::Text(text.into_owned().into()),
            Self::Bytes(bytes) => Value::Bytes(bytes.into_owned().into()),
            Self::Json(text) => Value::Json(text.into_owned().into()),
        }
    }

    #[inline]
    pub fn borrowed(&self) -> Value<'_> {
        match self {
            Self::Text(text) => Value::Text(Cow::Borrowed(text)),
            Self::Bytes(bytes) => Value::Bytes(Cow::Borrowed(bytes)),
            Self::Json(text) => Value::Json(Cow::Borrowed(text)),
            scalar => scalar.clone(),
        }
    }

    /// Bytes beyond the value's own size.
    #[inline]
    pub fn size_bytes(&self) -> usize {
        match self {
            Self::Text(text) | Self::Json(text) => text.len(),
            Self::Bytes(bytes) => bytes.len(),
            _ => 0,
        }
    }

    /// The bytes of [`Value::write_json`] for a text, bytes, an array or an object. Space in the last two counts.
    pub fn json_bytes(&self) -> usize {
        let escaped = |byte| match byte {
            b'"' | b'\\' | b'\n' | b'\r' | b'\t' | 8 | 12 => 2,
            ..b' ' => 6,
            _ => 1,
        };
        match self {
            Self::Text(text) => 2 + text.bytes().map(escaped).sum::<usize>(),
            Self::Bytes(bytes) => 2 + bytes.len().div_ceil(3) * 4,
            Self::TooLarge => usize::MAX,
            other => other.size_bytes(),
        }
    }

    pub fn is_undefined(&self) -> bool {
        matches!(self, Self::Undefined)
    }

    pub(crate) fn is_number(&self) -> bool {
        matches!(self, Self::Int(_) | Self::Float(_))
    }

    pub fn as_str(&self) -> Option<&str> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    /// A number, or a text that spells one by AWS's pattern.
    #[inline]
    pub(crate) fn to_number(&self) -> Option<Value<'static>> {
        match self {
            Self::Int(int) => Some(Value::Int(*int)),
            Self::Float(float) => Some(Value::Float(*float)),
            Self::Text(text) if is_numeric(text) => Value::number(text),
            _ => None,
        }
    }

    #[inline]
    pub fn to_f64(&self) -> Option<f64> {
        match self.to_number()? {
            Value::Int(int) => Some(int as f64),
            Value::Float(float) => Some(float),
            _ => None,
        }
    }

    /// A number, rounded down.
    pub(crate) fn to_int(&self) -> Option<i128> {
        match self.to_number()? {
            Value::Int(int) => Some(int),
            other => other.to_f64().map(|float| float.floor() as i128),
        }
    }

    #[inline]
    pub fn to_bool(&self) -> Option<bool> {
        match self {
            Self::Bool(truth) => Some(*truth),
            Self::Text(text) if text.eq_ignore_ascii_case("true") => Some(true),
            Self::Text(text) if text.eq_ignore_ascii_case("false") => Some(false),
            _ => None,
        }
    }

    /// A text as it is, and other values as JSON. Undefined, null and bytes have no text.
    pub fn to_text(&self) -> Option<Cow<'_, str>> {
        match self {
            Self::Undefined | Self::Null | Self::Bytes(_) | Self::TooLarge => None,
            Self::Text(text) => Some(Cow::Borrowed(text)),
            other => Some(other.to_json().into()),
        }
    }

    /// Bytes as they are, and other values as their text.
    pub fn to_bytes(&self) -> Option<Cow<'_, [u8]>> {
        match self {
            Self::Bytes(bytes) => Some(Cow::Borrowed(bytes)),
            Self::Text(text) => Some(text.as_bytes().into()),
            other => Some(other.to_text()?.into_owned().into_bytes().into()),
        }
    }

    pub fn to_json(&self) -> String {
        let mut out = Vec::new();
        self.write_json(&mut out);
        json::into_text(out)
    }

    /// Appends compact JSON: `null` for Undefined, and base64 for bytes.
    pub fn write_json(&self, out: &mut Vec<u8>) {
        // Small texts are not measured twice.
        let is_large = self.size_bytes() > 1_024;
        json::reserve(out, if is_large { self.json_bytes() } else { 6 * self.size_bytes() });
        match self {
            Self::Undefined | Self::Null | Self::TooLarge => out.extend_from_slice(b"null"),
            Self::Bool(truth) => json::write(truth, out),
            Self::Int(int) => json::write(int, out),
            Self::Float(float) => json::write(float, out),
            Self::Text(text) => json::write(&**text, out),
            Self::Bytes(bytes) => json::write(&*Base64::encode_string(bytes), out),
            Self::Json(text) => json::write_compact(text, out),
        }
    }

    /// Equality of JSON values: `1` equals `1.0`, and the order of keys does not count.
    pub fn equals(&self, other: &Value<'_>) -> bool {
        match (self, other) {
            (Self::Json(_), Value::Json(_)) => self.has_contents_of(other),
            _ if self.is_number() && other.is_number() => {
                self.numeric_order(other) == Some(Ordering::Equal)
            }
            _ => self == other,
        }
    }

    fn has_contents_of(&self, other: &Value<'_>) -> bool {
        if let (Some(mut ours), Some(mut theirs)) = (self.elements(), other.elements()) {
            return ours.all(|a| theirs.next().is_some_and(|b| a.equals(&b)))
                && theirs.next().is_none();
        }
        let (Some(mut ours), Some(mut theirs)) = (self.members_by_key(), other.members_by_key())
        else {
            return false;
        };
        ours.all(|a| theirs.next().is_some_and(|b| a.0 == b.0 && a.1.equals(&b.1)))
            && theirs.next().is_none()
    }

    #[inline]
    pub(crate) fn numeric_order(&self, other: &Value<'_>) -> Option<Ordering> {
        match (self.to_number()?, other.to_number()?) {
            (Value::Int(a), Value::Int(b)) => Some(a.cmp(&b)),
            (a, b) => a.to_f64()?.partial_cmp(&b.to_f64()?),
        }
    }

    pub fn elements(&self) -> Option<impl Iterator<Item = Value<'_>>> {
        let Self::Json(text) = self else { return None };
        Some(json::elements(text)?.map(json::value))
    }

    pub fn members(&self) -> Option<impl Iterator<Item = (Cow<'_, str>, Value<'_>)>> {
        let Self::Json(text) = self else { return None };
        Some(json::members(text)?.map(|(key, raw)| (key, json::value(raw))))
    }

    pub(crate) fn members_by_key(&self) -> Option<impl Iterator<Item = (Cow<'_, str>, Value<'_>)>> {
        let Self::Json(text) = self else { return None };
        text.starts_with('{').then(|| json::members_by_key(text))
    }

    #[must_use]
    pub fn member(&self, key: &str) -> Self {
        self.part(|text| json::member(text, key))
    }

    /// The element at an index from 0.
    pub(crate) fn element(&self, index: i128) -> Self {
        self.part(|text| json::elements(text)?.nth(index.try_into().ok()?))
    }

    fn part(&self, find: impl FnOnce(&str) -> Option<&str>) -> Self {
        match self {
            Self::Json(Cow::Borrowed(text)) => find(text).map(json::value).into(),
            Self::Json(text) => find(text).map(|raw| json::value(raw).into_owned()).into(),
            _ => Self::Undefined,
        }
    }

    /// The value that a text spells in JSON. EMQX reads such a text where it needs an array or object.
    pub(crate) fn decoded(self) -> Self {
        match self {
            Self::Text(Cow::Borrowed(text)) => Self::parse(text.as_bytes()).into(),
            Self::Text(text) => Value::parse(text.as_bytes()).map(Value::into_owned).into(),
            other => other,
        }
    }
}

fn is_numeric(text: &str) -> bool {
    let digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
    let signed = |part: &str| digits(part.strip_prefix('-').unwrap_or(part));
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, "0"));
    signed(whole) && digits(fraction) && signed(exponent)
}

impl From<bool> for Value<'_> {
    fn from(truth: bool) -> Self {
        Self::Bool(truth)
    }
}

impl From<usize> for Value<'_> {
    fn from(count: usize) -> Self {
        Self::Int(count as i128)
    }
}

impl From<f64> for Value<'_> {
    fn from(float: f64) -> Self {
        if float.is_finite() { Self::Float(float) } else { Self::Undefined }
    }
}

impl<'a> From<&'a str> for Value<'a> {
    fn from(text: &'a str) -> Self {
        Self::Text(text.into())
    }
}

impl From<String> for Value<'_> {
    fn from(text: String) -> Self {
        Self::Text(text.into())
    }
}

impl<T: Into<Self>> From<Option<T>> for Value<'_> {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Undefined, Into::into)
    }
}
