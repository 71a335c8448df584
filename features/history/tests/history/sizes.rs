//! A large fleet gets the answers of a small one, and an answer says what it lacks.

use outpost_api::features::history::HistoryCoverage;
use outpost_history::{Cause, Gap, Question, Selection};

use crate::bench::{Bench, DAY, HOUR, MINUTE, SECOND, START};

#[test]
fn each_device_of_a_large_fleet_has_its_summaries() {
    let mut bench = Bench::with(|settings| settings.messages_days = 1);
    for device in 0..1_000 {
        bench.send(&format!("plant/{device}"), values(0..30, device));
    }
    bench.pass(HOUR + MINUTE);
    bench.pass(2 * DAY);
    for device in [0, 500, 999] {
        let plot = bench.plot(&format!("plant/{device}"), 1);
        assert_eq!((plot.series.len() as u64 + plot.more, plot.coverage.gaps.len()), (30, 0));
        assert_eq!(plot.series[0].about.last.to_string(), device.to_string());
    }
}

#[test]
fn a_topic_with_too_many_fields_is_read_from_its_messages_and_then_has_a_gap() {
    let mut bench = Bench::with(|settings| settings.messages_days = 1);
    for first in (0..21_000).step_by(200) {
        bench.send("plant/wide", values(first..first + 200, 7));
    }
    bench.send("plant/x", values(0..1, 7));
    bench.pass(HOUR + MINUTE);
    let last_field = |bench: &Bench| {
        let question = crate::bench::plots(&["v20999"], 1);
        bench.ask(bench.select("plant/wide"), question).plot()
    };
    let plot = last_field(&bench).unwrap();
    assert_eq!((plot.series.len(), causes(&plot.coverage)), (1, vec![]));
    bench.pass(2 * DAY);
    assert_eq!(causes(&bench.plot("plant/wide", 1).coverage), ["unsummarized"]);
    assert_eq!(causes(&bench.plot("plant/x", 1).coverage), [""; 0]);
}

#[test]
fn each_topic_of_a_large_fleet_has_its_last_value() {
    let mut bench = Bench::new();
    let topic = |device| format!("plant/{:05}", device * 7_919 % 30_000);
    for (round, step) in [("old", 1), ("new", 3)] {
        (0..30_000).step_by(step).for_each(|device| bench.send(&topic(device), round));
        bench.pass(HOUR + MINUTE);
    }
    let mut expected: Vec<_> = (0..30_000)
        .map(|it| (topic(it), if it % 3 == 0 { "new" } else { "old" }.to_owned()))
        .collect();
    expected.sort();
    for _ in ["in this run", "after a start"] {
        let (mut found, mut after) = (Vec::new(), None);
        loop {
            let question = Question::Last { after, limit: 7_000 };
            let page = bench.ask(bench.select("plant/#"), question).last_values();
            assert_eq!(page.note, None);
            found.extend(page.values.into_iter().map(|it| (it.topic, it.payload.unwrap())));
            after = page.next;
            if after.is_none() {
                break;
            }
        }
        assert!(found == expected, "{} of {}", found.len(), expected.len());
        bench.reopen();
    }
}

#[test]
fn a_last_value_from_before_a_gap_says_that_it_may_not_be_the_last() {
    let mut bench = Bench::new();
    let note = |bench: &Bench| {
        let question = Question::Last { after: None, limit: 9 };
        bench.ask(bench.select("plant/door"), question).last_values().note
    };
    bench.send("plant/door", "closed");
    bench.history.follow_date(false, bench.now);
    bench.pass(MINUTE);
    assert_eq!(note(&bench), None);
    bench.send("plant/door", "open");
    bench.reopen();
    bench.pass(48 * HOUR);
    assert!(note(&bench).unwrap().contains("(crash), so an earlier value may not be the last"));
    bench.send("plant/door", "closed");
    bench.history.end_batch();
    assert_eq!(note(&bench), None);
}

#[test]
fn a_page_counts_the_whole_of_a_gap_that_lies_in_several_files() {
    let mut bench = Bench::new();
    for messages in [3, 4] {
        let (since_ms, until_ms) = (bench.now.wall_ms, bench.now.wall_ms);
        (0..2).for_each(|_| bench.send("plant/a", "1"));
        let gap = Gap { since_ms, until_ms, cause: Cause::Overload, messages };
        bench.history.handle_loss(gap, bench.now);
        bench.history.stop(bench.now);
        bench.pass(10 * SECOND);
        bench.reopen();
    }
    let question = Question::Messages { after: None, limit: 1, newest_first: false };
    let gaps = bench.ask(bench.select("plant/a"), question).messages().coverage.gaps;
    assert_eq!(gaps.iter().map(|gap| gap.messages).collect::<Vec<_>>(), [7]);
}

#[test]
fn a_crash_leaves_a_gap_and_an_orderly_stop_does_not() {
    let mut bench = Bench::new();
    let send = |bench: &mut Bench, topic| {
        bench.send(topic, "1");
        bench.history.follow_date(false, bench.now);
    };
    send(&mut bench, "plant/a");
    bench.history.stop(bench.now);
    bench.pass(10 * MINUTE);
    bench.reopen();
    assert_eq!(causes(&messages(&bench, "plant/a", START)), [""; 0]);

    send(&mut bench, "plant/a");
    bench.pass(MINUTE);
    send(&mut bench, "plant/lost");
    bench.pass(10 * SECOND);
    for _ in ["the first start", "a later one"] {
        bench.reopen();
        let coverage = messages(&bench, "plant/lost", START);
        let gaps: Vec<_> =
            coverage.gaps.iter().map(|it| (&*it.cause, it.since_ms, it.until_ms)).collect();
        assert_eq!(gaps, [("crash", START + 10 * MINUTE, START + 11 * MINUTE + 10 * SECOND)]);
        assert_eq!(coverage.note.unwrap(), "no message is kept in this time");
        bench.pass(MINUTE);
    }
    assert_eq!(causes(&messages(&bench, "plant/a", START + 12 * MINUTE)), [""; 0]);
}

#[test]
fn an_answer_says_that_messages_were_deleted_for_room() {
    let mut bench = Bench::with(|settings| settings.bytes = Some(100_000));
    bench.send("plant/first", "1");
    for _ in 0..40 {
        bench.send("plant/a", "1");
        bench.pass(HOUR + MINUTE);
        bench.history.follow_date(false, bench.now);
    }
    bench.history.stop(bench.now);
    bench.reopen();
    let note = |topic, since_ms| messages(&bench, topic, since_ms).note.unwrap_or_default();
    assert!(
        note("plant/first", START).starts_with("no message is kept in this time; node hall may")
    );
    assert!(note("plant/a", START).starts_with("node hall may have deleted messages from before"));
    assert_eq!(note("plant/a", bench.now.wall_ms - 3 * HOUR), "");
}

fn values(fields: std::ops::Range<u32>, value: u32) -> String {
    let members: Vec<_> = fields.map(|field| format!(r#""v{field}":{value}"#)).collect();
    format!("{{{}}}", members.join(","))
}

fn messages(bench: &Bench, topic: &str, since_ms: u64) -> HistoryCoverage {
    let question = Question::Messages { after: None, limit: 100, newest_first: false };
    bench.ask(Selection { since_ms, ..bench.select(topic) }, question).messages().coverage
}

fn causes(coverage: &HistoryCoverage) -> Vec<&str> {
    coverage.gaps.iter().map(|gap| &*gap.cause).collect()
}
