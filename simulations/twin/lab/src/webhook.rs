//! The server of the sink, which takes batches of JSON lines.

use std::io;
use std::net::SocketAddr;

use outpost_twin_core::record::Row;
use outpost_twin_core::time::Ms;
use serde_json::Value;

use crate::wire::Server;

/// A sink sends fewer headers.
const HEADERS_MAX: usize = 32;

#[derive(Debug)]
pub struct Webhook {
    server: Server,
    /// The server hangs up without reading.
    pub is_away: bool,
}

impl Webhook {
    pub fn open() -> io::Result<Self> {
        Ok(Self { server: Server::open()?, is_away: false })
    }

    pub fn address(&self) -> SocketAddr {
        self.server.address
    }

    /// Returns whether a node has been heard.
    pub fn pump(&mut self, now: Ms, rows: &mut Vec<Row>) -> bool {
        let is_heard = self.server.receive();
        if self.is_away {
            self.server.wires.clear();
        }
        for wire in &mut self.server.wires {
            while let Some(body) = take_request(&mut wire.inbox) {
                let lines = serde_json::Deserializer::from_slice(&body).into_iter::<Value>();
                rows.extend(lines.map_while(Result::ok).map(|line| row(&line, now)));
                wire.send(b"HTTP/1.1 204 No Content\r\n\r\n");
            }
        }
        is_heard
    }
}

fn take_request(inbox: &mut Vec<u8>) -> Option<Vec<u8>> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut request = httparse::Request::new(&mut headers);
    let httparse::Status::Complete(head) = request.parse(inbox).ok()? else { return None };
    let length =
        request.headers.iter().find(|it| it.name.eq_ignore_ascii_case("content-length"))?;
    let length: usize = str::from_utf8(length.value).ok()?.parse().ok()?;
    let body = inbox.get(head..head + length)?.to_vec();
    inbox.drain(..head + length);
    Some(body)
}

fn row(line: &Value, arrived: Ms) -> Row {
    Row {
        arrived,
        id: line["id"].as_str().unwrap_or_default().to_owned(),
        topic: line["topic"].as_str().unwrap_or_default().to_owned(),
        payload: line.get("payload").unwrap_or(&line["payload_text"]).clone(),
        date: line["time_ms"].as_i64().unwrap_or_default(),
        is_uncertain: line["time_uncertain"] == true,
    }
}
