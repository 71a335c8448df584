//! A stored rule, a template and a test message from the same bytes: none panics.
//! `cargo +nightly fuzz run rule`

#![no_main]

use outpost_rule_engine::{Action, Definition, History, Program, Publish, Sample};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _ = History::decode(bytes).definition().and_then(Program::compile);
    if let Ok(Ok(sample)) = serde_json::from_slice(bytes).map(|json| Sample::from_json(&json, 0)) {
        assert_eq!(Sample::from_json(&serde_json::json!(sample.shown()), 0), Ok(sample));
    }
    let text = String::from_utf8_lossy(bytes).into_owned();
    let publish = Publish { topic: text.clone(), payload: Some(text), qos: 1, retain: false };
    let (sql, actions) = ("SELECT t FROM 'a'".to_owned(), vec![Action::Publish(publish)]);
    let _ = Program::compile(Definition { sql, actions, ..Definition::default() });
});
