//! Byte ranges (RFC 9110, §14): from the headers of a request to the layout of its answer.

use std::ops::Range;

use crate::Digest;

/// Ranges in one answer. A client that asks for more gets the first ones, and asks again.
pub const RANGES_MAX: usize = 1_024;

const OCTET_STREAM: &str = "application/octet-stream";

/// The headers of a request.
#[derive(Debug, Clone, Copy, Default)]
pub struct Request<'a> {
    pub range: Option<&'a str>,
    pub if_range: Option<&'a str>,
    pub if_match: Option<&'a str>,
    pub if_none_match: Option<&'a str>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    pub status: u16,
    pub etag: String,
    pub content_type: String,
    pub content_range: Option<String>,
    pub body: Vec<Segment>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Segment {
    Text(String),
    File(Range<u64>),
}

impl Answer {
    pub fn new(request: Request<'_>, sha256: Digest, size: u64) -> Self {
        let etag = format!("\"{sha256}\"");
        let lists = |tags: &str| tags.split(',').any(|tag| tag.trim() == etag || tag.trim() == "*");
        let empty = |status| Self {
            status,
            etag: etag.clone(),
            content_type: OCTET_STREAM.to_owned(),
            content_range: None,
            body: Vec::new(),
        };
        if request.if_match.is_some_and(|tags| !lists(tags)) {
            return empty(412);
        }
        if request.if_none_match.is_some_and(|tags| lists(&tags.replace("W/", ""))) {
            return empty(304);
        }
        // The bytes of a URL never change, so they are those of every date.
        let is_same = request.if_range.is_none_or(|tag| tag == etag || tag.ends_with(" GMT"));
        match request.range.filter(|_| is_same).and_then(|range| parse(range, size)).as_deref() {
            None => Self { body: vec![Segment::File(0..size)], ..empty(200) },
            Some([]) => Self { content_range: Some(format!("bytes */{size}")), ..empty(416) },
            Some([one]) => Self {
                content_range: Some(content_range(one, size)),
                body: vec![Segment::File(one.clone())],
                ..empty(206)
            },
            Some(several) => {
                // A file does not contain its own digest. SWUpdate 2022 fails on capitals and on long boundaries.
                let boundary = &etag[1..21];
                let content_type = format!("multipart/byteranges; boundary={boundary}");
                Self { content_type, body: multipart(several, boundary, size), ..empty(206) }
            }
        }
    }

    pub fn content_length(&self) -> u64 {
        let length = |segment: &Segment| match segment {
            Segment::Text(text) => text.len() as u64,
            Segment::File(range) => range.end - range.start,
        };
        self.body.iter().map(length).sum()
    }
}

/// The satisfiable ranges, together at most the file's size. `None` for another unit.
///
/// A malformed header has no ranges: a client that resumes would append the whole file to its part.
fn parse(header: &str, size: u64) -> Option<Vec<Range<u64>>> {
    let (unit, list) = header.split_at_checked("bytes".len())?;
    if !unit.eq_ignore_ascii_case("bytes") {
        return None;
    }
    let list = list.trim_start().strip_prefix('=').unwrap_or_default();
    let specs = list.split(',').map(str::trim).filter(|spec| !spec.is_empty()).take(RANGES_MAX);
    let ranges: Option<Vec<_>> = specs.map(|spec| parse_one(spec, size)).collect();
    let satisfiable = ranges.into_iter().flatten().filter(|range| !range.is_empty());
    let within_size = satisfiable.scan(size, |left, range| {
        *left = left.checked_sub(range.end - range.start)?;
        Some(range)
    });
    Some(within_size.collect())
}

fn parse_one(spec: &str, size: u64) -> Option<Range<u64>> {
    let number = |text: &str| {
        let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| text.parse().unwrap_or(u64::MAX))
    };
    Some(match spec.split_once('-')? {
        ("", suffix) => size.saturating_sub(number(suffix)?)..size,
        (first, "") => number(first)?..size,
        (first, last) => number(first)?..number(last)?.saturating_add(1).min(size),
    })
}

/// The form of nginx. SWUpdate needs the line break before the first boundary.
fn multipart(ranges: &[Range<u64>], boundary: &str, size: u64) -> Vec<Segment> {
    let part = |range: &Range<u64>| {
        let place = content_range(range, size);
        let head = format!(
            "\r\n--{boundary}\r\nContent-Type: {OCTET_STREAM}\r\nContent-Range: {place}\r\n\r\n"
        );
        [Segment::Text(head), Segment::File(range.clone())]
    };
    ranges.iter().flat_map(part).chain([Segment::Text(format!("\r\n--{boundary}--\r\n"))]).collect()
}

fn content_range(range: &Range<u64>, size: u64) -> String {
    format!("bytes {}-{}/{size}", range.start, range.end - 1)
}
