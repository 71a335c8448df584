//! A history under a date that is wrong, and then corrected.

use outpost_history::{Incoming, Selection};

use crate::bench::{Bench, DAY, HOUR, MINUTE, START, all_pages};

#[test]
fn uncertain_messages_are_kept_from_the_correction_on_also_after_restarts() {
    let mut bench = Bench::new();
    for _ in 0..3 {
        send(&mut bench, true);
        pass(&mut bench, HOUR, true);
        bench.reopen();
    }
    bench.now.wall_ms += 90 * DAY;
    bench.reopen();
    assert_eq!(kept_after_days(&mut bench, 29), 3);
    bench.reopen();
    assert_eq!(kept_after_days(&mut bench, 2), 0);
    assert_eq!(bench.disk.names(".messages"), [] as [String; 0]);
}

#[test]
fn a_leap_of_a_date_that_seemed_certain_deletes_no_message_of_this_run() {
    let mut bench = Bench::new();
    send(&mut bench, false);
    pass(&mut bench, HOUR, false);
    bench.reopen();
    send(&mut bench, false);
    bench.now.wall_ms += 90 * DAY;
    assert_eq!(kept_after_days(&mut bench, 29), 1, "the earlier run has had its 30 days");
    assert_eq!(kept_after_days(&mut bench, 2), 0);
}

#[test]
fn a_hub_keeps_the_uncertain_messages_of_a_site_however_old_they_seem() {
    let mut bench = Bench::new();
    let message = Incoming { wall_ms: 5_000, is_time_uncertain: true, ..reading() };
    bench.history.record_late(&message, bench.now);
    assert_eq!([kept_after_days(&mut bench, 29), kept_after_days(&mut bench, 2)], [1, 0]);
}

#[test]
fn the_pages_of_a_backlog_have_each_message_although_stamps_are_equal() {
    let mut bench = Bench::new();
    bench.pass(MINUTE);
    for number in 0..3_000 {
        let topic = format!("plant/{number}");
        let message = Incoming { wall_ms: START + 7, topic: &topic, ..reading() };
        bench.history.record_late(&message, bench.now);
    }
    let other = Bench { name: "cloud", ..Bench::new() };
    for (limit, newest_first) in [(100, false), (100, true), (17, false)] {
        let pages = all_pages(&[&other, &bench], &bench.select("plant/#"), limit, newest_first);
        let topics: std::collections::BTreeSet<_> = pages.iter().map(|it| &it.topic).collect();
        assert_eq!((pages.len(), topics.len()), (3_000, 3_000));
    }
}

fn reading() -> Incoming<'static> {
    Incoming { topic: "plant/meter", payload: b"1", ..Incoming::default() }
}

fn send(bench: &mut Bench, is_time_uncertain: bool) {
    let message = Incoming { wall_ms: bench.now.wall_ms, is_time_uncertain, ..reading() };
    bench.history.record(&message, bench.now);
    bench.history.follow_date(is_time_uncertain, bench.now);
}

fn pass(bench: &mut Bench, ms: u64, is_uncertain: bool) {
    for _ in 0..ms / (10 * MINUTE) {
        bench.history.follow_date(is_uncertain, bench.now);
        bench.pass(10 * MINUTE);
    }
}

fn kept_after_days(bench: &mut Bench, days: u64) -> usize {
    pass(bench, days * DAY, false);
    let all = Selection { since_ms: 0, ..bench.select("plant/#") };
    all_pages(&[bench], &all, 100, false).len()
}
