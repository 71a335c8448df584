//! The health of devices under seeded faults, and its figures.

use outpost_simulations::fleet::{figures, run};

#[test]
fn alarms_are_true_complete_and_single_under_deaths_cuts_and_crashes() {
    for seed in (0..20).chain([700_194, 700_309, 800_190, 800_617, 800_768]) {
        assert_eq!(run(seed).first(), None, "cargo sim --fleet --replay {seed}");
    }
}

#[test]
fn a_ten_second_sender_is_flagged_within_62_s_and_seldom_in_vain() {
    let figures = figures(1, 1_000);
    assert!(figures.false_alarms <= 1, "{figures:?}");
    assert!((60_000..=62_000).contains(&figures.flagged_ms_max), "{figures:?}");
}
