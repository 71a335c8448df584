//! Batches, retries and formats of sinks.
//!
//! ```text
//!  queue ─▶ Record ─▶ webhook | influx | postgres | nats ─▶ server
//!    ▲                                                        │
//!    └── Delivery: next batch, pause, dead letter ◀─ Failure ─┘
//! ```

mod address;
mod dead_letter;
mod delivery;
mod failure;
pub mod http;
pub mod influx;
mod json;
pub mod nats;
pub mod postgres;
mod record;
pub mod webhook;

pub use address::{Address, AddressError, Kind};
pub use dead_letter::DeadLetter;
pub use delivery::{Delivery, Source, Step, TRIES_MAX};
pub use failure::{Blame, CAUSE_CHARS_MAX, Failure};
pub use record::Record;

/// Passes bytes to every parser and format, for the fuzzer.
pub fn exercise(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    for kind in [Kind::Webhook, Kind::Influx, Kind::Postgres, Kind::Nats] {
        let _ = Address::parse(kind, &text);
    }
    let _ = http::retry_after_s(&text, &text, 0);
    let _ = postgres::Table::parse(&text);
    let _ = DeadLetter::decode(1, &bytes.to_vec().into());
    let (topic, payload) = text.split_once('\n').unwrap_or(("t", &text));
    let record =
        Record { topic: topic.into(), payload: payload.to_owned().into(), ..Record::default() };
    let points = influx::Points::new("m", vec!["a".into()], Some("t".into()));
    let records = [record];
    let _ = points.expect("the names are valid").lines("n", &records);
    let _ = nats::subject("p", topic);
    for body in [webhook::Body::Payload, webhook::Body::Lines] {
        let _ = body.request("n", &records);
    }
}

#[cfg(test)]
mod tests;
