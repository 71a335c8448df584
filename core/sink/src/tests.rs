//! Formats, addresses and the search for bad messages.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use super::http::Response;
use super::*;

#[test]
fn addresses_have_their_usual_ports_and_show_no_secret() {
    let check = |kind, url, shown, has_tls| {
        let address = Address::parse(kind, url).expect(url);
        assert_eq!((&*address.to_string(), address.has_tls), (shown, has_tls));
    };
    check(
        Kind::Webhook,
        "HTTPS://Hooks.example/T0/secret?k=a@b",
        "https://hooks.example:443",
        true,
    );
    check(Kind::Influx, "http://[::1]:8086/write?db=a&precision=ns", "http://[::1]:8086", false);
    check(Kind::Postgres, "postgres://db/plant", "postgres://db:5432", true);
    check(Kind::Postgres, "postgres://db/plant?sslmode=disable", "postgres://db:5432", false);
    check(Kind::Postgres, "postgresql://[::1]/plant", "postgresql://[::1]:5432", false);
    check(Kind::Nats, "tls://nats.example/", "tls://nats.example:4222", true);
}

#[test]
fn wrong_addresses_have_a_cause() {
    for (kind, url, error) in [
        (Kind::Webhook, "example.org/hook", AddressError::Scheme),
        (Kind::Webhook, "nats://example.org", AddressError::Scheme),
        (Kind::Webhook, "http://example.org/a b", AddressError::Character),
        (Kind::Webhook, "http://:80", AddressError::Host),
        (Kind::Webhook, "http://a:70000", AddressError::Port),
        (Kind::Influx, "http://a:8086", AddressError::WritePath),
        (Kind::Influx, "http://a/write?db=a&precision=ms", AddressError::Precision),
        (Kind::Postgres, "postgres://ann:secret@a/b", AddressError::Login),
        (Kind::Postgres, "postgres://a", AddressError::Database),
        (Kind::Postgres, "postgres://a/b?sslmode=prefer", AddressError::Option),
        (Kind::Nats, "nats://a/b", AddressError::Path),
    ] {
        assert_eq!(Address::parse(kind, url), Err(error), "{url}");
    }
}

#[test]
fn only_answers_about_the_content_are_rejections() {
    let is_rejection = |status, text: &str| {
        let response = Response { status, text: text.into(), ..Response::default() };
        influx::verdict(&response).err().map(|failure| failure.is_rejection)
    };
    assert_eq!([200, 204].map(|status| is_rejection(status, "")), [None; 2]);
    assert_eq!([400, 409, 413, 422].map(|status| is_rejection(status, "")), [Some(true); 4]);
    for status in [101, 301, 401, 403, 404, 408, 429, 500, 503] {
        assert_eq!(is_rejection(status, ""), Some(false), "{status}");
    }
    assert_eq!(is_rejection(500, "writing points to database: field type conflict"), Some(true));
    assert_eq!(is_rejection(400, r#"{"error":"database is required"}"#), Some(false));
    assert_eq!(Failure::rejected("a\r\n\x1b[2J  b").cause, "a [2J b");
}

#[test]
fn pauses_grow_and_an_outage_makes_no_dead_letter() {
    let (mut delivery, waiting) = (Delivery::new(8, 1_000), numbered(8));
    let mut fail = |retry_after_s| {
        let (batch, failure) = (delivery.batch(&waiting), Failure::unavailable("down"));
        let failure = Failure { retry_after_s, ..failure };
        (batch.len(), delivery.handle_failure(batch, &failure, 0, u32::MAX))
    };
    let expected =
        [(8, 250), (8, 500), (4, 1_000), (2, 1_000), (1, 7_000), (1, 600_000), (1, 1_000)];
    let found = [0, 0, 0, 0, 7, u64::MAX, 0].map(&mut fail);
    assert_eq!(found, expected.map(|(batch, ms)| (batch, Step::Pause(ms))));
}

#[test]
fn payloads_become_fields() {
    let check = |payload: &str, expected: &str| {
        let expected = format!("m,node=n,topic=t {expected} 5000007\n");
        assert_eq!(line("t", payload), Ok(expected));
    };
    check("21", "value=21");
    check("\u{feff}[1.5,null,-2]", "value_0=1.5,value_2=-2");
    check("true", "state=true");
    check("on \"a\\\nb", r#"text="on \"a\\\nb""#);
    check(r#"{"a":{"b c":1},"time":2,"topic":"x"}"#, r#"a_b\ c=1,time_=2,topic_="x""#);
    let tagged = line(r"a b,c=\d", r#"{"dev":7,"ts":1700000000123.5,"v":1}"#);
    let expected = "m,dev=7,node=n,topic=a\\ b\\,c\\=\\d v=1 1700000000123500000\n";
    assert_eq!(tagged.as_deref(), Ok(expected));
}

#[test]
fn points_that_the_protocol_cannot_express_are_rejected() {
    let nested = json!({ "k".repeat(50_000): vec![0; 100] }).to_string();
    for (topic, payload, cause) in [
        ("a\\", "1", "cannot express"),
        ("a\\,b=c", "1", "cannot express"),
        ("t", r#"{"a\nm v":1}"#, "cannot express"),
        ("t", r#"{"dev":"a"}"#, "no value"),
        ("t", r#"{"v":nan}"#, "no valid JSON"),
        ("t", r#"{"a_b":1,"a":{"b":2}}"#, "two values"),
        ("t", r#"{"ts":"noon","v":1}"#, "no number of milliseconds"),
        ("t", &nested, "POINT_BYTES_MAX"),
        ("t", &json!(vec![0; 1_001]).to_string(), "FIELDS_MAX"),
    ] {
        assert!(line(topic, payload).is_err_and(|found| found.contains(cause)), "{cause}");
    }
}

#[test]
fn subjects_have_no_wildcards_or_empty_tokens() {
    assert_eq!(nats::subject("a.b", "/x y/1.5/*/>").as_deref(), Ok("a.b./.x%20y.1%2E5.%2A.%3E"));
    assert!(nats::subject("a", &"é".repeat(400)).is_err());
    assert_eq!(
        ["a.b", "", "a.", "$JS", "a.>"].map(nats::is_prefix),
        [true, false, false, false, false]
    );
}

#[test]
fn payloads_that_jsonb_cannot_hold_are_raw() {
    let payloads = [r#"{"a":"\\u0000"}"#, r#"{"a":"\u0000"}"#, r#""\ud800""#, "on", ""];
    let records = payloads.map(|payload| record("t", payload.as_bytes()));
    let is_raw: Vec<_> = postgres::Columns::of(&records).raw.iter().map(Option::is_some).collect();
    assert_eq!(is_raw, [false, true, true, true, true]);
    assert_eq!(postgres::Table::parse("a.B").expect("valid").quoted(), r#""a"."B""#);
    assert_eq!(["a\"", "", "a.b.c"].map(postgres::Table::parse), [None, None, None]);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn exactly_the_bad_messages_are_set_aside_and_the_rest_keeps_its_order(
        bad in prop::collection::btree_set(0..200_u64, 0..20),
        outages in prop::collection::btree_set(0..100_usize, 0..30),
        batch in 1..300_usize,
    ) {
        let (mut delivery, mut waiting) = (Delivery::new(batch, 1_000), numbered(200));
        let (mut stored, mut dead, mut tries, mut paused_ms) = (vec![], BTreeSet::new(), 0, 0);
        for request in 0.. {
            let sent = delivery.batch(&waiting).to_vec();
            let failure = match () {
                () if sent.is_empty() => break,
                () if outages.contains(&request) => Failure::unavailable("down"),
                () if sent.iter().any(|record| bad.contains(&record.seq)) => Failure::rejected("bad"),
                () => {
                    stored.extend(waiting.drain(..sent.len()).map(|record| record.seq));
                    delivery.handle_success();
                    continue;
                }
            };
            tries += usize::from(failure.is_rejection && sent.len() == 1);
            match delivery.handle_failure(&sent, &failure, 0, 0) {
                Step::SetAside => _ = dead.insert(waiting.remove(0).seq),
                Step::Pause(ms) => paused_ms += if failure.is_rejection { ms } else { 0 },
            }
        }
        prop_assert_eq!(stored, (0..200).filter(|seq| !bad.contains(seq)).collect::<Vec<_>>());
        prop_assert_eq!((tries, dead), (3 * bad.len(), bad));
        prop_assert!(paused_ms <= 200, "only the first bad message causes pauses");
    }

    #[test]
    fn any_message_is_one_line_and_survives_the_store(
        topic in "(?s).{1,12}",
        payload in prop_oneof![any::<Vec<u8>>(), r#"\{\n"(.|\\n){0,4}":\r\n"(.|\\n){0,4}"\}"#.prop_map(Vec::from)],
    ) {
        let records = [record(&topic, &payload)];
        let text = records[0].to_line("n");
        prop_assert!(!text.contains(['\n', '\r']));
        prop_assert_eq!(&serde_json::from_str::<Value>(&text)?["topic"], &json!(topic));
        let headers = webhook::Body::Payload.request("n", &records).headers;
        prop_assert!(headers.iter().all(|(_, value)| value.is_ascii() && !value.contains(char::is_control)));
        if let Ok(point) = line("t", &String::from_utf8_lossy(&payload)) {
            prop_assert_eq!(point.matches('\n').count(), 1);
        }
        let letter = DeadLetter { record: records[0].clone(), cause: topic };
        prop_assert_eq!(DeadLetter::decode(7, &letter.clone().encode()), Some(letter));
    }

    #[test]
    fn no_text_panics(text in r"(http|postgres|tls)://[\[\]a:/?@=1.]{0,12}|(?s).{0,40}") {
        exercise(text.as_bytes());
    }
}

fn record(topic: &str, payload: &[u8]) -> Record {
    let payload = payload.to_vec().into();
    Record { seq: 7, wall_ms: 5, topic: topic.into(), client_id: Some(topic.into()), payload }
}

fn numbered(count: u64) -> Vec<Record> {
    (0..count).map(|seq| Record { seq, ..Record::default() }).collect()
}

fn line(topic: &str, payload: &str) -> Result<String, String> {
    let points = influx::Points::new("m", vec!["dev".into()], Some("ts".into()))?;
    let request = points.lines("n", &[record(topic, payload.as_bytes())]);
    Ok(String::from_utf8_lossy(&request.map_err(|failure| failure.cause)?.body).into())
}
