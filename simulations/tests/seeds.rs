//! Seeds: the lines of the contract, mixed faults, determinism, and planted bugs that must be found.
//!
//! The ranges are short. `.ci/release sweeps` runs long ones with an optimized simulator.

use std::fmt::Write;

use outpost_simulations::{Mutant, Options, run};

/// A planted bug must show within so many seeds.
const MUTANT_SEEDS: u64 = 1_000;
/// The search for a rare bug begins with the seed that showed it last, which only saves time. The test prints the seed of each bug.
const SHOWN_BY: [(Mutant, u64); 5] = [
    (Mutant::ShadowBeforeSync, 39),
    (Mutant::ReceivedIdsLost, 36),
    (Mutant::StopIsSilent, 11),
    (Mutant::WillsLost, 57),
    (Mutant::CloseOvertakes, 138),
];

fn failures(seeds: impl IntoIterator<Item = u64>, options: Options) -> String {
    let mut text = String::new();
    for seed in seeds {
        if let Some(first) = run(seed, options).violations.first() {
            let _ = writeln!(text, "{}   # {first}", options.replay_command(seed));
        }
    }
    text
}

#[test]
fn each_line_of_the_contract_holds() {
    for line in 1..=7 {
        assert_eq!(failures(0..3, Options { line: Some(line), ..Options::default() }), "");
    }
}

#[test]
fn a_hub_that_starts_from_its_copy_loses_only_exposed_messages() {
    assert_eq!(failures([24, 49], Options { line: Some(5), ..Options::default() }), "");
}

#[test]
fn nothing_acknowledged_is_lost_whatever_breaks() {
    assert_eq!(failures(0..20, Options::default()), "");
}

#[test]
fn the_queues_of_io_threads_keep_order_closes_and_credits() {
    let options = Options { queued: true, ..Options::default() };
    assert_eq!(failures(0..5, options), "");
    assert_eq!(failures(0..1, Options { roam: true, ..options }), "");
    assert_eq!(run(1, options).hash, run(1, options).hash);
}

#[test]
fn clients_find_what_they_had_wherever_they_come_back() {
    let options = Options { roam: true, ..Options::default() };
    assert_eq!(failures(0..10, options), "");
}

#[test]
fn messages_that_a_restored_or_copied_disk_acknowledges_arrive() {
    let options = Options { restore: true, ..Options::default() };
    assert_eq!(failures(0..10, options), "");
}

#[test]
fn stars_chains_and_rings_keep_the_promises_of_direct_links() {
    let options = Options { relay: true, ..Options::default() };
    assert_eq!(failures(0..5, options), "");
    assert_eq!(failures(0..3, Options { roam: true, ..options }), "");
    assert_eq!(failures(0..3, Options { restore: true, ..options }), "");
}

#[test]
fn backlogs_that_are_not_in_memory_keep_the_same_promises() {
    let options = Options { paged: true, ..Options::default() };
    let roam = true;
    let restore = true;
    let maintain = true;
    for options in [
        Options { roam, ..options },
        Options { restore, ..options },
        Options { maintain, ..options },
    ] {
        assert_eq!(failures(0..3, options), "");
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
    assert_eq!(failures(0..4, Options { rules: true, ..Options::default() }), "");
}

#[test]
fn a_maintained_cluster_looks_like_one_broker() {
    let options = Options { maintain: true, ..Options::default() };
    assert_eq!(failures(0..6, options), "");
}

#[test]
fn equal_seeds_give_equal_runs() {
    let mut hashes = std::collections::BTreeSet::new();
    for seed in 0..3 {
        let first = run(seed, Options::default());
        let second = run(seed, Options::default());
        assert_eq!(first.hash, second.hash, "seed {seed}");
        assert_eq!(first.violations, second.violations, "seed {seed}");
        hashes.insert(first.hash);
    }
    assert_eq!(hashes.len(), 3, "and other seeds give other runs");
}

/// The violation that a bug must cause, for the bugs that only runs with maintenance can show.
fn violation_under_maintenance(mutant: Mutant) -> Option<&'static str> {
    match mutant {
        Mutant::StopIsSilent => Some("SILENT STOP"),
        Mutant::ConnectionsUnannounced => Some("CONNECTED TWICE"),
        Mutant::WillsLost => Some("PRESENCE"),
        Mutant::LeavesEarly => Some("LOST "),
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
        Mutant::MoveLoses => Some("LOST "),
        Mutant::MoveRepeats => Some("TWICE "),
        Mutant::MoveReorders => Some("ORDER "),
        _ => None,
    }
}

fn find(mutant: Mutant) -> Option<(u64, String)> {
    let relay = matches!(mutant, Mutant::RelayLoses | Mutant::RepeatsInFull);
    let rules = mutant == Mutant::RuleStateLost;
    let expected = violation_under_maintenance(mutant);
    let maintain = expected.is_some();
    let queued = violation_of_queue(mutant).is_some();
    let line = violation_of_move(mutant).map(|_| 1);
    let expected = expected.or(violation_of_queue(mutant)).or(violation_of_move(mutant));
    let sound = Options { line, relay, rules, maintain, queued, ..Options::default() };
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
