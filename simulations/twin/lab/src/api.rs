//! One request to the HTTP API of a node.

use std::net::SocketAddr;
use std::task::Poll;

use serde_json::Value;

use crate::wire::Wire;

#[derive(Debug, Clone)]
pub struct Request {
    pub node: usize,
    pub method: &'static str,
    pub path: String,
    pub body: Option<Value>,
}

/// A request that is under way.
#[derive(Debug)]
pub struct Call(Result<Wire, String>);

impl Request {
    pub fn get(node: usize, path: impl Into<String>) -> Self {
        Self { node, method: "GET", path: path.into(), body: None }
    }

    pub fn with(node: usize, method: &'static str, path: String, body: Value) -> Self {
        Self { node, method, path, body: Some(body) }
    }
}

impl Call {
    pub fn start(to: SocketAddr, token: &str, request: &Request) -> Self {
        let Request { method, path, body, .. } = request;
        let body = body.as_ref().map_or_default(Value::to_string);
        // An answer in HTTP/1.0 has no chunks, and ends with its connection.
        let text = format!(
            "{method} {path} HTTP/1.0\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n\
             Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let mut wire = Wire::connect(to).map_err(|why| why.to_string());
        wire.iter_mut().for_each(|wire| wire.send(text.as_bytes()));
        Self(wire)
    }

    /// Each status other than 2xx is an error.
    pub fn poll(&mut self) -> Poll<Result<Value, String>> {
        let wire = self.0.as_mut().map_err(|why| why.clone())?;
        wire.receive();
        if wire.is_open {
            return Poll::Pending;
        }
        let text = String::from_utf8_lossy(&wire.inbox);
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or_default();
        let status = head.split(' ').nth(1).unwrap_or("no answer");
        if !status.starts_with('2') {
            return Poll::Ready(Err(format!("{status} {body}")));
        }
        Poll::Ready(Ok(serde_json::from_str(body).unwrap_or_default()))
    }
}
