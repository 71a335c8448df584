//! Power cuts, damaged files, full disks, wrong clocks, and the limits of size and age.

use outpost_history::Question;

use crate::bench::{Bench, DAY, HOUR, MINUTE, SECOND, START, plots};
use crate::disk::Dice;

#[test]
fn a_thousand_power_cuts_each_lose_at_most_a_minute_and_double_nothing() {
    for seed in 0..250 {
        let mut bench = Bench::new();
        let mut dice = Dice(seed);
        bench.disk.state().dice = Dice(seed + 1);
        let mut kept = Vec::new();
        let mut count = 0;
        for _ in 0..4 {
            // Each life begins shortly before the end of an hour, so that many cuts hit the rewrite.
            bench.pass(HOUR - bench.now.wall_ms % HOUR + HOUR - dice.below(200) * SECOND);
            bench.disk.state().cut_in = Some(dice.below(10));
            let mut sent = Vec::new();
            while !bench.disk.state().is_off {
                count += 1;
                sent.push((bench.now.wall_ms, count.to_string()));
                bench.send(["plant/a", "plant/b"][dice.below(2) as usize], count.to_string());
                bench.pass(1 + dice.below(8 * SECOND));
            }
            let cut_ms = bench.now.wall_ms;
            // The power may fail again while the log is recovered.
            for cut_in in [Some(dice.below(6)), None] {
                bench.disk.power_on();
                bench.disk.state().cut_in = cut_in;
                bench.reopen();
            }
            let found = bench.payloads("plant/#");
            let due = kept.len() + sent.iter().filter(|(ms, _)| ms + MINUTE < cut_ms).count();
            kept.extend(sent.into_iter().map(|(_, payload)| payload));
            assert!(
                found.len() >= due && kept.starts_with(&found),
                "seed {seed}: {found:?} of {kept:?}"
            );
            kept = found;
        }
        bench.pass(HOUR);
        let summarized: u64 =
            bench.plot("plant/#", 1).series.iter().map(|series| series.about.count).sum();
        assert_eq!(
            summarized,
            kept.len() as u64,
            "seed {seed}: each message counts once in the summaries"
        );
    }
}

#[test]
fn a_burst_that_skips_the_log_survives_a_power_cut_whole_or_not_at_all() {
    let filler = "x".repeat(60_000);
    for cut_in in 0..7 {
        let mut bench = Bench::new();
        bench.disk.state().dice = Dice(cut_in);
        bench.disk.state().cut_in = Some(cut_in);
        // The 140th message fills the log.
        for number in 0..140 {
            bench.send("plant/a", number.to_string());
            bench.send("plant/large", &filler);
        }
        let is_cut = bench.disk.state().is_off;
        assert!(bench.disk.bytes(".log") < 100, "the log has no message");
        bench.disk.power_on();
        bench.reopen();
        let found = bench.payloads("plant/a");
        let whole: Vec<_> = (0..140).map(|number| number.to_string()).collect();
        assert!(found == whole || (is_cut && found.is_empty()), "cut {cut_in}: {found:?}");
        assert!(bench.history.take_notices().iter().all(|notice| notice.subject == "torn"));
    }
}

#[test]
fn a_damaged_file_costs_only_its_own_messages_and_the_summary_stands_in() {
    let mut bench = three_hours();
    let name = bench.disk.names(".messages")[1].clone();
    let whole = bench.disk.state().files[&name].clone();
    let flipped = (4..whole.len()).map(|at| {
        let mut bytes = whole.clone();
        bytes[at] ^= 0x10;
        bytes
    });
    for damaged in flipped.chain([Vec::new(), whole[..whole.len() / 2].to_vec(), vec![0; 4_096]]) {
        bench.disk.state().files.insert(name.clone(), damaged);
        bench.reopen();
        assert_eq!(bench.payloads("plant/a"), ["0", "1", "4", "5"]);
        let plot = bench.plot("plant/a", 300);
        let gap = &plot.coverage.gaps[0];
        assert_eq!((gap.cause.as_str(), gap.since_ms), ("damaged", START + HOUR));
        assert_eq!(plot.series[0].about.count, 6);
    }
}

#[test]
fn damaged_summaries_and_foreign_files_cost_no_message() {
    let mut bench = three_hours();
    for name in bench.disk.names(".hours").into_iter().chain(["notes.txt".into(), "7.log".into()]) {
        bench.disk.state().files.insert(name, b"rubbish".to_vec());
    }
    bench.reopen();
    assert_eq!(bench.plot("plant/a", 1).series[0].about.count, 6);
    assert_eq!((bench.disk.names(".txt").len(), bench.disk.names(".log").len()), (1, 1));
}

#[test]
fn history_yields_on_a_full_disk_and_goes_on_afterwards() {
    let mut bench = three_hours();
    bench.settings.reserve_bytes = 1 << 20;
    bench.reopen();
    let leave = |bench: &mut Bench, blocks: u64| {
        bench.disk.state().size = Some((1 << 30, (1 << 30) - (1 << 20) - blocks * 4_096));
        bench.pass(2 * SECOND);
    };
    leave(&mut bench, 2);
    assert_eq!(bench.payloads("plant/a"), ["4", "5"], "the oldest messages go first");
    assert_eq!(bench.plot("plant/a", 1).series[0].about.count, 6, "summaries go last");
    leave(&mut bench, 0);
    bench.send("plant/a", "6");
    bench.pass(MINUTE);
    assert_eq!(bench.disk.bytes(""), 0);
    assert!(bench.history.figures().problem.is_some_and(|why| why.contains("nearly full")));
    let subjects: Vec<_> =
        bench.history.take_notices().iter().map(|notice| notice.subject).collect();
    assert_eq!(subjects, ["yield", "write"]);

    leave(&mut bench, 100);
    bench.send("plant/a", "7");
    bench.pass(MINUTE);
    assert_eq!(bench.history.figures().problem, None);
    bench.reopen();
    let plot = bench.plot("plant/a", 300);
    let gap = &plot.coverage.gaps[0];
    assert_eq!((gap.cause.as_str(), gap.messages), ("disk_full", 1), "the gap is stored");
    assert_eq!(bench.payloads("plant/a"), ["7"]);
}

#[test]
fn a_failed_write_costs_its_block_and_later_blocks_are_readable() {
    let mut bench = Bench::new();
    for number in 0..4 {
        bench.disk.power_on();
        bench.disk.state().is_off = number == 1;
        bench.send("plant/a", number.to_string());
        bench.pass(MINUTE);
    }
    assert_eq!(bench.history.figures().lost.iter().sum::<u64>(), 1);
    bench.reopen();
    assert_eq!(bench.payloads("plant/a"), ["0", "2", "3"]);
}

#[test]
fn the_files_stay_within_their_size_and_summaries_within_a_quarter() {
    let mut bench = Bench::with(|settings| settings.bytes = Some(200_000));
    let mut dice = Dice(1);
    for _ in 0..150 {
        let noise: Vec<u8> = (0..3_000).map(|_| dice.below(256) as u8).collect();
        bench.send("plant/camera", noise);
        let values: Vec<_> = (0..100).map(|_| dice.below(1 << 30).to_string()).collect();
        bench.send("plant/a", format!("[{}]", values.join(",")));
        bench.pass(HOUR);
        assert!(bench.disk.bytes("") <= 200_000 && bench.disk.bytes(".hours") <= 55_000);
    }
    assert!(bench.disk.bytes("") > 100_000 && bench.payloads("plant/a").len() > 20);
    assert!(
        bench.history.take_notices().iter().any(|notice| notice.text.contains("history.bytes_max"))
    );
}

#[test]
fn a_flood_shortens_only_its_own_history() {
    let mut bench = Bench::with(|settings| settings.bytes = Some(1_000_000));
    let mut dice = Dice(1);
    for number in 0..60 {
        bench.send_as("quiet", "plant/quiet", number.to_string());
        bench.pass(20 * MINUTE);
        for _ in 0..if number < 30 { 0 } else { 60 } {
            let values: Vec<_> = (0..200).map(|_| dice.below(1 << 30).to_string()).collect();
            bench.send_as(
                "loud",
                &format!("plant/loud/{}", dice.below(20)),
                format!("[{}]", values.join(",")),
            );
        }
    }
    assert!(bench.history.figures().removed_for_size > 0 && bench.disk.bytes("") <= 1_000_000);
    assert_eq!(bench.payloads("plant/quiet").len(), 60);
    assert!((100..1_500).contains(&bench.payloads("plant/loud/+").len()));
    bench.pass(31 * DAY);
    assert_eq!(bench.plot("plant/quiet", 1).series[0].about.count, 60, "its summaries stay too");
}

#[test]
fn messages_go_after_30_days_and_summaries_after_400() {
    let mut bench = three_hours();
    bench.pass(29 * DAY);
    assert_eq!(bench.payloads("plant/a").len(), 6);
    bench.pass(2 * DAY);
    assert_eq!(bench.disk.names(".messages"), [""; 0]);
    let about = bench.plot("plant/a", 1_000).series.remove(0).about;
    assert_eq!(
        (about.count, about.min, about.mean, about.max, about.last),
        (6, 0.0, Some(2.5), 5.0, 5.0)
    );
    bench.pass(368 * DAY);
    assert_eq!(bench.plot("plant/a", 1_000).series.len(), 1);
    bench.pass(12 * DAY);
    assert_eq!(bench.disk.bytes(""), 0);
}

#[test]
fn a_clock_that_is_years_ahead_for_some_hours_deletes_nothing() {
    let mut bench = three_hours();
    bench.pass(2 * DAY);
    bench.now.wall_ms += 3_650 * DAY;
    for hour in 0..6 {
        bench.pass(HOUR);
        bench.send("plant/a", "9");
        if hour == 2 {
            bench.reopen();
        }
    }
    bench.now.wall_ms -= 3_650 * DAY;
    bench.send("plant/a", "6");
    assert_eq!(bench.payloads("plant/a"), ["0", "1", "2", "3", "4", "5", "6"]);
    assert_eq!(
        bench.ask(bench.select("plant/a"), plots(&[], 1)).plot().unwrap().series[0].about.count,
        7
    );
}

#[test]
fn last_values_survive_a_restart_and_their_table_is_bounded() {
    let mut bench = three_hours();
    bench.send("plant/b", "é".repeat(600).split_at(2).1.to_owned() + "x");
    bench.history.flush(bench.now);
    bench.reopen();
    let last = |bench: &Bench| {
        bench.ask(bench.select("#"), Question::Last { after: None, limit: 9 }).last_values()
    };
    let values = last(&bench).values;
    assert_eq!(
        (values[0].payload.as_deref(), values[0].timestamp),
        (Some("5"), START + 150 * MINUTE)
    );
    assert_eq!(
        (values[1].truncated, values[1].bytes, values[1].payload.as_ref().map(String::len)),
        (true, 1_199, Some(1_024))
    );
    for number in 0..5_000 {
        bench.send(&format!("plant/many/{number}"), [b'x'; 1_000]);
    }
    assert!(bench.history.figures().last_evicted > 0);
    assert_eq!(last(&bench).values[0].payload.as_deref(), Some("5"), "it is found in its file");
}

/// The numbers 0 to 5, two in each of three files.
fn three_hours() -> Bench {
    let mut bench = Bench::new();
    for number in 0..6 {
        bench.send("plant/a", number.to_string());
        bench.pass(30 * MINUTE);
    }
    bench.pass(MINUTE);
    assert_eq!(bench.disk.names(".messages").len(), 3);
    bench
}
