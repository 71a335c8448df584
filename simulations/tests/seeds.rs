//! Seeds: regressions, a fresh range, determinism, and planted bugs that must be found.
//!
//! The ranges and lists are short by default. `OUTPOST_FULL_SWEEPS=1` runs them whole.

use std::fmt::Write;
use std::ops::Range;

use outpost_simulations::tally::{SWEEP_SEEDS_MIN, Tally};
use outpost_simulations::{Mutant, Options, Outcome, run};

/// Seeds of each test in a full sweep.
const FRESH: u64 = 250;
/// The first of these seeds also run with I/O threads.
const QUEUED: u64 = 50;
const ROAMING: u64 = 100;
/// Regression seeds.
const ROAMING_MENDED: [u64; 27] = [
    162, 182, 289, 545, 732, 773, 916, 939, 1012, 1084, 1209, 1220, 1294, 1896, 2611, 3296, 20_036,
    20_303, 20_520, 800_411, 800_791, 900_239, 900_317, 5_530_147, 5_530_739, 60_799, 100_588,
];
const RESTORING: u64 = 150;
/// Regression seeds.
const RESTORING_MENDED: [u64; 32] = [
    40_026, 40_475, 324, 350, 383, 476, 544, 594, 613, 656, 853, 946, 1025, 1461, 1625, 2456, 2805,
    700_556, 700_675, 800_606, 800_672, 900_499, 900_689, 900_856, 910_831, 920_271, 921_770,
    62_735, 63_132, 63_197, 757, 104_887,
];
const MAINTAINING: u64 = 60;
const MAINTAINING_MENDED: [u64; 19] = [
    7, 11, 17, 20_294, 20_835, 21_100, 21_486, 40_232, 60_087, 700_215, 700_255, 700_492, 800_686,
    800_766, 900_395, 930_755, 5_530_500, 5_530_545, 5_530_730,
];
const MENDED_SHORT: usize = 4;
const TWICE: u64 = 50;
/// A planted bug must show within so many seeds.
const MUTANT_SEEDS: u64 = 1_000;
/// The search for these bugs begins with the seed that showed them last. The test prints the seed of each bug.
const SHOWN_BY: [(Mutant, u64); 13] = [
    (Mutant::AcksBeforeSync, 8),
    (Mutant::ShadowBeforeSync, 4),
    (Mutant::ReceivedIdsLost, 36),
    (Mutant::ShadowFramesVanish, 134),
    (Mutant::RetainedVanishes, 6),
    (Mutant::RuleStateLost, 8),
    (Mutant::StopIsSilent, 11),
    (Mutant::WillsLost, 38),
    (Mutant::LeavesEarly, 25),
    (Mutant::CloseOvertakes, 45),
    (Mutant::MoveLoses, 0),
    (Mutant::MoveRepeats, 0),
    (Mutant::MoveReorders, 349),
];

/// The first `full` seeds in a full sweep, and otherwise a tenth of them.
fn sweep(full: u64) -> Range<u64> {
    0..if is_full() { full } else { full.div_ceil(10) }
}

/// All seeds that once failed in a full sweep, and otherwise the last few. A seed repeats its fault only until the simulator
/// draws other numbers, so an old seed is worth no more than a fresh one.
fn mended(seeds: &[u64]) -> impl Iterator<Item = u64> {
    seeds[if is_full() { 0 } else { seeds.len().saturating_sub(MENDED_SHORT) }..].iter().copied()
}

fn is_full() -> bool {
    std::env::var_os("OUTPOST_FULL_SWEEPS").is_some()
}

fn failures(seeds: impl IntoIterator<Item = u64>, options: Options) -> String {
    let (mut text, mut all, mut count) = (String::new(), Tally::default(), 0);
    for seed in seeds {
        let Outcome { violations, tally, .. } = run(seed, options);
        all.add(&tally);
        count += 1;
        if let Some(first) = violations.first() {
            let _ = writeln!(text, "{}   # {first}", options.replay_command(seed));
        }
    }
    if count >= SWEEP_SEEDS_MIN && !all.neglected().is_empty() {
        let _ = writeln!(text, "too many excuses:\n{all}");
    }
    text
}

#[test]
fn regressions_stay_mended() {
    let seeds = include_str!("../seeds.txt").lines().filter(|line| !line.starts_with('#'));
    let seeds = seeds
        .filter_map(|line| line.split_whitespace().next())
        .map(|seed| seed.parse().expect("a number"));
    assert_eq!(failures(seeds, Options::default()), "");
}

#[test]
fn nothing_acknowledged_is_lost_whatever_breaks() {
    assert_eq!(failures(sweep(FRESH), Options::default()), "");
}

#[test]
fn the_queues_of_io_threads_keep_order_closes_and_credits() {
    let options = Options { queued: true, ..Options::default() };
    assert_eq!(failures(sweep(QUEUED), options), "");
    assert_eq!(failures(sweep(10), Options { roam: true, ..options }), "");
    assert_eq!(run(1, options).hash, run(1, options).hash);
}

#[test]
fn clients_find_what_they_had_wherever_they_come_back() {
    let options = Options { roam: true, ..Options::default() };
    assert_eq!(failures(sweep(ROAMING).chain(mended(&ROAMING_MENDED)), options), "");
}

#[test]
fn what_a_restored_or_copied_disk_acknowledges_arrives() {
    let options = Options { restore: true, ..Options::default() };
    assert_eq!(failures(sweep(RESTORING).chain(mended(&RESTORING_MENDED)), options), "");
    assert_eq!(failures([294], Options { paged: true, ..options }), "");
    let options = Options { leaves: true, ..options };
    assert_eq!(failures([112], options), "");
    // An open fault, see docs/guarantees.md: each restore publishes the wills of the backup again.
    assert_eq!(run(3, options).violations, ["TWICE m6 on will/client-0 from client-0 at client-9"]);
}

#[test]
fn stars_chains_and_rings_keep_the_promises_of_direct_links() {
    let options = Options { relay: true, ..Options::default() };
    assert_eq!(failures(sweep(50), options), "");
    assert_eq!(failures(sweep(25).chain([122]), Options { roam: true, ..options }), "");
    assert_eq!(failures(sweep(25), Options { restore: true, ..options }), "");
}

#[test]
fn backlogs_that_are_not_in_memory_keep_the_same_promises() {
    let options = Options { paged: true, ..Options::default() };
    let (roam, restore, maintain) = (true, true, true);
    for options in [
        Options { roam, ..options },
        Options { restore, ..options },
        Options { maintain, ..options },
    ] {
        assert_eq!(failures(sweep(25), options), "");
    }
}

#[test]
fn a_summary_that_disagrees_with_its_rows_is_found() {
    let options = Options { paged: true, mutant: Some(Mutant::OutboxLost), ..Options::default() };
    let mut violations = (0..MUTANT_SEEDS).flat_map(|seed| run(seed, options).violations);
    assert!(violations.any(|text| text.starts_with("RECOUNT")));
}

#[test]
fn rules_count_each_accepted_message_once() {
    assert_eq!(failures(sweep(40), Options { rules: true, ..Options::default() }), "");
}

#[test]
fn a_maintained_cluster_looks_like_one_broker() {
    let options = Options { maintain: true, ..Options::default() };
    assert_eq!(failures(sweep(MAINTAINING).chain(mended(&MAINTAINING_MENDED)), options), "");
}

#[test]
fn equal_seeds_give_equal_runs() {
    let mut hashes = std::collections::BTreeSet::new();
    for seed in sweep(TWICE) {
        let (first, second) = (run(seed, Options::default()), run(seed, Options::default()));
        assert_eq!(first.hash, second.hash, "seed {seed}");
        assert_eq!(first.violations, second.violations, "seed {seed}");
        hashes.insert(first.hash);
    }
    assert_eq!(hashes.len() as u64, sweep(TWICE).end, "and other seeds give other runs");
}

/// The violation that a bug must cause, for the bugs that only runs with maintenance can show.
fn violation_under_maintenance(mutant: Mutant) -> Option<&'static str> {
    match mutant {
        Mutant::StopIsSilent => Some("SILENT STOP"),
        Mutant::ConnectionsUnannounced => Some("CONNECTED TWICE"),
        Mutant::WillsLost => Some("PRESENCE"),
        Mutant::LeavesEarly => Some("LOST m"),
        _ => None,
    }
}

/// The violation that a bug of I/O threads must cause.
fn violation_of_queue(mutant: Mutant) -> Option<&'static str> {
    match mutant {
        Mutant::CloseOvertakes => Some("QUEUE CLOSE"),
        Mutant::BatchesReorder => Some("QUEUE ORDER"),
        Mutant::CreditIgnored => Some("QUEUE CREDIT"),
        _ => None,
    }
}

/// The violation that a bug in the move of a session must cause.
fn violation_of_move(mutant: Mutant) -> Option<&'static str> {
    match mutant {
        Mutant::MoveLoses => Some("LOST m"),
        Mutant::MoveRepeats => Some("TWICE m"),
        Mutant::MoveReorders => Some("ORDER "),
        _ => None,
    }
}

fn find(mutant: Mutant) -> Option<(u64, String)> {
    let relay = matches!(mutant, Mutant::RelayLoses | Mutant::RepeatsInFull);
    let rules = mutant == Mutant::RuleStateLost;
    let expected = violation_under_maintenance(mutant);
    let (maintain, queued) = (expected.is_some(), violation_of_queue(mutant).is_some());
    let roam = violation_of_move(mutant).is_some();
    let expected = expected.or(violation_of_queue(mutant)).or(violation_of_move(mutant));
    let sound = Options { roam, relay, rules, maintain, queued, ..Options::default() };
    let options = Options { mutant: Some(mutant), ..sound };
    let known = SHOWN_BY.iter().filter(|(bug, _)| *bug == mutant).map(|(_, seed)| *seed);
    known.chain(0..MUTANT_SEEDS).find_map(|seed| {
        let mut violations = run(seed, options).violations.into_iter();
        let first = violations.find(|text| text.contains(expected.unwrap_or_default()))?;
        // A seed that fails without the bug proves nothing.
        run(seed, sound).violations.is_empty().then_some((seed, first))
    })
}

#[test]
fn every_planted_bug_is_found() {
    for (name, mutant) in Mutant::ALL {
        let Some((seed, what)) = find(mutant) else {
            panic!("{name} was not found in {MUTANT_SEEDS} seeds")
        };
        println!("{name}: seed {seed}: {what}");
    }
}
