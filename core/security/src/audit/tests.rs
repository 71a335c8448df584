//! Chains that were tampered with, and counted lines.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::tally::COUNTED_LINES_MAX;
use super::*;

const LINES: usize = 8;

proptest! {
    #![proptest_config(ProptestConfig { cases: 10_000, rng_seed: RngSeed::Fixed(18), ..ProptestConfig::default() })]

    #[test]
    fn every_edit_cut_swap_and_rewrite_is_found(kind in 0..8, at in 0..LINES, step in 1..LINES, byte: usize, flip in 1..=255_u8) {
        let (mut lines, head) = chain(|_| Act::of_node("kick", "lamp"));
        match kind {
            0 => {
                let line = &mut lines[at];
                let byte = byte % line.len();
                line[byte] ^= flip;
            }
            1 => drop(lines.remove(at)),
            2 => lines.swap(at, (at + step) % LINES),
            3 => lines.truncate(at),
            4 => drop(lines.drain(..step)),
            5 => lines.insert(at, lines[step].clone()),
            6 => lines[at].truncate(byte % 50),
            _ => lines = chain(|n| Act::of_node("kick", if n == at { "pump" } else { "lamp" })).0,
        }
        prop_assert!(!verify(&lines, head).findings.is_empty());
    }
}

#[test]
fn only_announced_lines_may_be_missing_at_the_start() {
    let (lines, head) = chain(|n| Act::of_node(if n == 6 { PRUNED } else { "kick" }, "4"));
    for removed in 0..=3 {
        let report = verify(&lines[removed..], head.clone());
        assert_eq!((report.findings, report.heads_matched), (vec![], 1));
    }
    assert_eq!(
        verify(&lines[4..], head).findings,
        ["the start is cut off: the log begins at seq 5 instead of 4"]
    );
}

#[test]
fn texts_of_clients_stay_text() {
    let act = Act::of_node("a\n\u{1b}[2J\u{9b}\u{202e}ü", "ü".repeat(9_999)).printable();
    assert_eq!(act.did, r"a\n\u{1b}[2J\u{9b}\u{202e}ü");
    assert_eq!(act.on, "ü".repeat(256) + "…");
}

#[test]
fn a_flood_takes_a_bounded_number_of_lines_and_is_counted_in_full() {
    let mut tally = Tally::default();
    for n in 0..3_000_u32 {
        tally.count("login.refused", Some((n % 1_000).to_be_bytes().into()), || {
            entry(Act::default())
        });
    }
    let (own, shared): (Vec<_>, Vec<_>) =
        tally.take().into_iter().partition(|entry| entry.act.from.is_some());
    assert_eq!(
        own.iter().map(|entry| entry.count).collect::<Vec<_>>(),
        [Some(3); COUNTED_LINES_MAX]
    );
    assert_eq!((shared.len(), shared[0].count), (1, Some(3_000 - 3 * 64)));
    assert_eq!(tally.take(), []);
}

fn entry(act: Act) -> Entry {
    Entry { at: "2026-01-31T23:59:59.123Z".into(), act, count: None }
}

fn chain(act: impl Fn(usize) -> Act) -> (Vec<Vec<u8>>, Head) {
    let mut head = Head::default();
    let lines = (0..LINES).map(|n| head.append(entry(act(n))).into_bytes()).collect();
    (lines, head)
}

fn verify(lines: &[Vec<u8>], head: Head) -> Report {
    let mut verifier = Verifier::new(vec![head]);
    lines.iter().enumerate().for_each(|(n, line)| verifier.line("file", n + 1, line));
    verifier.finish()
}
