//! The bytes of a shortcut. It takes only requests whose end is beyond doubt, and leaves all others to the router.

use std::io::Write;
use std::time::SystemTime;

use actix_web::body::MessageBody;
use actix_web::dev::RequestHead;
use actix_web::http::header::{self, HeaderName, HeaderValue, HttpDate};
use actix_web::{HttpResponse, ResponseError};

use super::Shortcut;
use crate::http::error::ApiError;

/// The router takes a request with a longer head, or with more headers.
const HEAD_BYTES: usize = 4 << 10;
const HEADERS: usize = 24;

pub(super) enum Parsed {
    Partial,
    Whole(Box<Request>),
    Other,
}

pub(super) struct Request {
    pub name: String,
    /// Only its headers are set.
    pub head: RequestHead,
    pub closes: bool,
    pub bytes: usize,
}

pub(super) fn parse(bytes: &[u8], shortcut: &Shortcut) -> Parsed {
    if bytes.is_empty() {
        return Parsed::Partial;
    }
    let mut headers = [httparse::EMPTY_HEADER; HEADERS];
    let mut request = httparse::Request::new(&mut headers);
    match request.parse(bytes) {
        Ok(httparse::Status::Partial) if bytes.len() < HEAD_BYTES => Parsed::Partial,
        Ok(httparse::Status::Complete(length)) => {
            whole(&request, length, shortcut).map_or(Parsed::Other, Parsed::Whole)
        }
        _ => Parsed::Other,
    }
}

pub(super) fn answer(outcome: Result<(), ApiError>, closes: bool) -> Vec<u8> {
    let response = outcome.err().map(|error| error.error_response());
    encode(response, closes)
}

pub(super) fn timed_out() -> Vec<u8> {
    encode(Some(HttpResponse::RequestTimeout().finish()), true)
}

fn whole(
    request: &httparse::Request<'_, '_>,
    bytes: usize,
    shortcut: &Shortcut,
) -> Option<Box<Request>> {
    let name = request.path?.strip_prefix(shortcut.path.0)?.strip_suffix(shortcut.path.1)?;
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:@".contains(&byte);
    let is_route =
        request.method? == shortcut.policy.method && !name.is_empty() && name.bytes().all(is_plain);
    if !is_route || request.version != Some(1) {
        return None;
    }
    let (mut head, mut closes) = (RequestHead::default(), false);
    for httparse::Header { name, value } in &*request.headers {
        let name = HeaderName::from_bytes(name.as_bytes()).ok()?;
        match name {
            _ if head.headers.contains_key(&name) => return None,
            header::TRANSFER_ENCODING | header::EXPECT | header::UPGRADE => return None,
            header::CONTENT_LENGTH if *value != b"0" => return None,
            header::CONNECTION if value.eq_ignore_ascii_case(b"close") => closes = true,
            header::CONNECTION if !value.eq_ignore_ascii_case(b"keep-alive") => return None,
            _ => {}
        }
        head.headers.insert(name, HeaderValue::from_bytes(value).ok()?);
    }
    let has_host = head.headers.contains_key(header::HOST);
    has_host.then(|| Box::new(Request { name: name.to_owned(), head, closes, bytes }))
}

/// `None` is 204.
fn encode(response: Option<HttpResponse>, closes: bool) -> Vec<u8> {
    let (mut out, mut body) = (Vec::with_capacity(96), bytes::Bytes::new());
    if let Some(response) = response {
        let _ = write!(out, "HTTP/1.1 {}\r\n", response.status());
        for (name, value) in response.headers() {
            out.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
        }
        body = response.into_body().try_into_bytes().unwrap_or_default();
        let _ = write!(out, "content-length: {}\r\n", body.len());
    } else {
        out.extend(b"HTTP/1.1 204 No Content\r\n");
    }
    if closes {
        out.extend(b"connection: close\r\n");
    }
    let _ = write!(out, "date: {}\r\n\r\n", HttpDate::from(SystemTime::now()));
    out.extend(body);
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    const BEAT: &str = "PUT /api/v1/devices/a:1/heartbeat HTTP/1.1\r\nHost: h\r\n\r\n";

    #[test]
    fn a_request_is_partial_until_its_last_byte_and_ends_there() {
        for length in 0..BEAT.len() {
            assert!(matches!(parsed(&BEAT.as_bytes()[..length]), Parsed::Partial), "{length}");
        }
        let Parsed::Whole(request) = parsed(BEAT.repeat(2).as_bytes()) else { panic!("whole") };
        assert_eq!((&*request.name, request.bytes, request.closes), ("a:1", BEAT.len(), false));
    }

    #[test]
    fn the_router_gets_each_request_with_a_body_or_an_unusual_form() {
        let headers = [
            "Content-Length: 2",
            "content-length: +0",
            "Content-Length: 0\r\nContent-Length: 0",
            "Transfer-Encoding: chunked",
            "Transfer-Encoding : chunked",
            "Expect: 100-continue",
            "Connection: upgrade",
            "Host: other",
        ];
        let changes =
            [("PUT", "GET"), ("a:1", "a%31"), ("a:1", "a/b"), ("a:1", ""), ("1.1", "1.0")];
        let with_header = headers.map(|line| BEAT.replace("h\r\n", &format!("h\r\n{line}\r\n")));
        for request in with_header.into_iter().chain(changes.map(|(a, b)| BEAT.replace(a, b))) {
            assert!(matches!(parsed(request.as_bytes()), Parsed::Other), "{request}");
        }
        assert!(matches!(parsed(&[b'P'; HEAD_BYTES]), Parsed::Other));
    }

    #[test]
    fn no_changed_byte_panics_or_moves_the_end_into_the_next_request() {
        for at in 0..BEAT.len() - 4 {
            let mut changed = BEAT.repeat(2).into_bytes();
            for byte in 0..=u8::MAX {
                changed[at] = byte;
                if let Parsed::Whole(request) = parsed(&changed) {
                    assert!(request.bytes <= BEAT.len(), "{at} {byte}");
                }
            }
        }
    }

    fn parsed(bytes: &[u8]) -> Parsed {
        parse(
            bytes,
            &Shortcut::new("PUT", "/api/v1/devices/{name}/heartbeat", |_, _| unreachable!()),
        )
    }
}
