//! YAML, JSON and TOML as one tree with line numbers.
//!
//! The versions of EdgeX differ in the case of keys, and write numbers with or without quotes. Both are accepted.

use std::fmt;
use std::ops::RangeInclusive;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::{Spanned, UserMessageFormatter};
use toml::de::{DeTable, DeValue};

use crate::fault::Fault;

/// The key of the root, for messages.
const ROOT: &str = "file";

#[derive(Debug, Clone)]
pub(crate) struct Node {
    /// Items have the key of their list.
    pub key: String,
    pub line: usize,
    pub content: Content,
}

#[derive(Debug, Clone)]
pub(crate) enum Content {
    /// Null or the empty text, which exported profiles have for unset fields.
    Empty,
    Text(String),
    Integer(i128),
    Float(f64),
    List(Vec<Node>),
    Map(Vec<Node>),
}

impl Node {
    /// The documents of a file. Only YAML can have several.
    pub fn parse(file: &str, text: &str) -> Result<Vec<Self>, Fault> {
        let is_toml = file.rsplit('.').next().is_some_and(|end| end.eq_ignore_ascii_case("toml"));
        let content =
            if is_toml { parse_toml(text).map(|one| vec![one]) } else { parse_yaml(text) };
        let fault =
            |(line, cause)| Fault::at(line, ROOT, format!("{cause}; {}", remedy(text, line)));
        Ok(content.map_err(fault)?.into_iter().map(|one| Self::new(ROOT, 1, one)).collect())
    }

    pub fn fault(&self, message: impl Into<String>) -> Fault {
        Fault::at(self.line, &self.key, message.into())
    }

    pub fn entries(&self) -> &[Self] {
        if let Content::Map(entries) = &self.content { entries } else { &[] }
    }

    pub fn has(&self, key: &str) -> bool {
        self.entries().iter().any(|entry| entry.key.eq_ignore_ascii_case(key))
    }

    /// The entry, unless it is missing or empty.
    pub fn get(&self, key: &str) -> Option<&Self> {
        let entry = self.entries().iter().find(|entry| entry.key.eq_ignore_ascii_case(key));
        entry.filter(|entry| !matches!(entry.content, Content::Empty))
    }

    pub fn need(&self, key: &str) -> Result<&Self, Fault> {
        let missing =
            || Fault::at(self.line, key, format!("is missing; add it to this {:?}", self.key));
        self.get(key).ok_or_else(missing)
    }

    /// Like [`Self::need`], for a key that had another name in EdgeX 1.
    pub fn need_or(&self, key: &str, old: &str) -> Result<&Self, Fault> {
        self.need(key).or_else(|missing| self.get(old).ok_or(missing))
    }

    pub fn optional<T>(
        &self,
        key: &str,
        read: fn(&Self) -> Result<T, Fault>,
    ) -> Result<Option<T>, Fault> {
        self.get(key).map(read).transpose()
    }

    pub fn items(&self) -> Result<&[Self], Fault> {
        if let Content::List(items) = &self.content {
            Ok(items)
        } else {
            Err(self.expected("a list"))
        }
    }

    /// A map counts as a list of one, as in the tutorial of EdgeX.
    pub fn list(&self, key: &str) -> Result<&[Self], Fault> {
        match self.get(key) {
            None => Ok(&[]),
            Some(one) if !one.entries().is_empty() => Ok(std::slice::from_ref(one)),
            Some(list) => list.items(),
        }
    }

    pub fn text(&self) -> Result<String, Fault> {
        match &self.content {
            Content::Text(text) => Ok(text.clone()),
            Content::Integer(number) => Ok(number.to_string()),
            Content::Float(number) => Ok(number.to_string()),
            _ => Err(self.fault("is not a single value; write one text or number")),
        }
    }

    pub fn number(&self) -> Result<f64, Fault> {
        let number = self.text()?.trim().parse().ok().filter(|number: &f64| number.is_finite());
        number.ok_or_else(|| self.expected("a number, such as 0.1"))
    }

    pub fn integer(&self, range: RangeInclusive<i128>) -> Result<i128, Fault> {
        self.parse_integer(&self.text()?, range)
    }

    /// Parses a part of this node's text.
    pub fn parse_integer(&self, text: &str, range: RangeInclusive<i128>) -> Result<i128, Fault> {
        let text = text.trim().to_ascii_lowercase();
        if text.starts_with('0') && text.parse().is_ok_and(|number: u64| number > 7) {
            return Err(self.expected("it without leading zeros, which can mean an octal number"));
        }
        let number =
            text.strip_prefix("0x").map_or(text.parse(), |hex| i128::from_str_radix(hex, 16));
        let (low, high) = range.into_inner();
        let number = number.ok().filter(|number| (low..=high).contains(number));
        number.ok_or_else(|| self.expected(&format!("a whole number from {low} to {high}")))
    }

    /// False if the entry is missing.
    pub fn flag(&self, key: &str) -> Result<bool, Fault> {
        let words = [
            ("true", true),
            ("false", false),
            ("yes", true),
            ("no", false),
            ("1", true),
            ("0", false),
        ];
        self.get(key).map_or(Ok(false), |entry| entry.choice(&words))
    }

    pub fn choice<T: Copy>(&self, words: &[(&str, T)]) -> Result<T, Fault> {
        let text = self.text()?;
        let found = words.iter().find(|(word, _)| word.eq_ignore_ascii_case(text.trim()));
        found.map(|(_, value)| *value).ok_or_else(|| {
            let words: Vec<_> = words.iter().map(|(word, _)| *word).collect();
            self.expected(&format!("one of {}", words.join(", ")))
        })
    }

    pub fn expected(&self, form: &str) -> Fault {
        let found = self.text().map_or("this form".to_owned(), |text| format!("{text:?}"));
        self.fault(format!("{found} cannot be used; write {form}"))
    }

    fn new(key: &str, line: usize, mut content: Content) -> Self {
        match &mut content {
            Content::List(items) => items.iter_mut().for_each(|item| key.clone_into(&mut item.key)),
            Content::Text(text) if text.is_empty() => content = Content::Empty,
            _ => {}
        }
        Self { key: key.to_owned(), line, content }
    }
}

/// A no-break space from a web page is invisible, and YAML reports it in the next line.
fn remedy(text: &str, line: usize) -> String {
    let mut near = text.lines().zip(1..=line).skip(line.saturating_sub(2));
    match near.find(|(text, _)| text.contains('\u{a0}')) {
        Some((_, line)) => format!("replace the no-break space in line {line} with a plain one"),
        None => "correct the syntax".to_owned(),
    }
}

fn parse_toml(text: &str) -> Result<Content, (usize, String)> {
    let ends: Vec<usize> = text.match_indices('\n').map(|(at, _)| at).collect();
    let line = |at: usize| ends.partition_point(|end| *end < at) + 1;
    match DeTable::parse(text) {
        Ok(table) => Ok(from_toml(&DeValue::Table(table.into_inner()), &line)),
        Err(error) => {
            Err((error.span().map_or(1, |span| line(span.start)), error.message().to_owned()))
        }
    }
}

fn from_toml(value: &DeValue<'_>, line: &dyn Fn(usize) -> usize) -> Content {
    let node = |key: &str, value: &toml::Spanned<DeValue<'_>>| {
        Node::new(key, line(value.span().start), from_toml(value.get_ref(), line))
    };
    match value {
        DeValue::String(text) => Content::Text(text.to_string()),
        DeValue::Integer(number) => i128::from_str_radix(number.as_str(), number.radix())
            .map_or_else(|_| Content::Text(number.to_string()), Content::Integer),
        DeValue::Float(number) => Content::Float(number.as_str().parse().unwrap_or(f64::NAN)),
        DeValue::Boolean(is) => Content::Text(is.to_string()),
        DeValue::Datetime(time) => Content::Text(time.to_string()),
        DeValue::Array(items) => Content::List(items.iter().map(|item| node("", item)).collect()),
        DeValue::Table(table) => {
            Content::Map(table.iter().map(|(key, value)| node(key.get_ref(), value)).collect())
        }
    }
}

fn parse_yaml(text: &str) -> Result<Vec<Content>, (usize, String)> {
    // `Parity: N` and the label `ON` are texts.
    let options = serde_saphyr::options! {
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        with_snippet: false,
        budget: serde_saphyr::budget! { max_depth: 16 },
    };
    serde_saphyr::from_multiple_with_options(text, options).map_err(|error| {
        let line = error.location().map_or(1, |location| location.line() as usize);
        (line, error.render_with_formatter(&UserMessageFormatter))
    })
}

impl<'de> Deserialize<'de> for Content {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ContentVisitor)
    }
}

struct ContentVisitor;

impl<'de> Visitor<'de> for ContentVisitor {
    type Value = Content;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a text, number, list or map")
    }

    fn visit_unit<E>(self) -> Result<Content, E> {
        Ok(Content::Empty)
    }

    fn visit_bool<E>(self, is: bool) -> Result<Content, E> {
        Ok(Content::Text(is.to_string()))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Content, E> {
        Ok(Content::Integer(number.into()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Content, E> {
        Ok(Content::Integer(number.into()))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Content, E> {
        Ok(Content::Float(number))
    }

    fn visit_str<E>(self, text: &str) -> Result<Content, E> {
        Ok(Content::Text(text.to_owned()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Content, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element::<Spanned<Content>>()? {
            items.push(Node::new("", item.referenced.line() as usize, item.value));
        }
        Ok(Content::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Content, A::Error> {
        let mut entries = Vec::new();
        while let Some((key, value)) = map.next_entry::<String, Spanned<Content>>()? {
            entries.push(Node::new(&key, value.referenced.line() as usize, value.value));
        }
        Ok(Content::Map(entries))
    }
}
