//! A hold against a unit that loses frames, and that a person stops. The unit's register is the judge.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

const SAFE: u8 = 0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Frame {
    Arrives,
    IsLost,
    AnswerIsLost,
    /// The unit answers, and keeps its value.
    IsIgnored,
}

#[test]
fn a_null_keeps_the_value_and_a_bad_input_ends_it() {
    let mut pump = Pump::new(false);
    let demands = [Demand::Keep, Demand::Value(1), Demand::Keep, bad(), Demand::Keep];
    assert_eq!(demands.map(|demand| pump.second(Some(demand), Frame::Arrives)), [0, 1, 1, 0, 0]);
    assert_eq!(pump.writes, [1, 0]);
}

#[test]
fn a_lease_that_ends_gives_the_safe_value_until_the_holder_returns() {
    let mut pump = Pump::running();
    assert_eq!([(); 4].map(|()| pump.second(None, Frame::Arrives)), [1, 1, 0, 0]);
    assert!(matches!(pump.hold.trouble(pump.now_ms), Some(Trouble::Fallen(_))));
    assert_eq!(pump.second(Some(Demand::Value(1)), Frame::Arrives), 1);
    assert_eq!(pump.hold.trouble(pump.now_ms), None);
}

#[test]
fn the_safe_value_is_written_until_the_unit_shows_it() {
    let mut pump = Pump::running();
    (0..20).for_each(|_| _ = pump.second(Some(Demand::Value(SAFE)), Frame::IsLost));
    assert_eq!(pump.hold.trouble(pump.now_ms), Some(Trouble::Unconfirmed(&SAFE)));
    assert_eq!(pump.second(Some(Demand::Keep), Frame::Arrives), SAFE);
    pump.register = 1;
    assert_eq!(pump.second(Some(Demand::Keep), Frame::Arrives), SAFE, "a start at the unit");
    assert_eq!(pump.hold.trouble(pump.now_ms), Some(Trouble::Overruled));
}

#[test]
fn another_value_is_tried_four_times_if_it_is_lost_and_once_if_it_is_answered() {
    for (frame, writes) in [(Frame::IsLost, 4), (Frame::IsIgnored, 1), (Frame::AnswerIsLost, 1)] {
        let mut pump = Pump::new(false);
        (0..20).for_each(|_| _ = pump.second(Some(Demand::Value(1)), frame));
        assert_eq!(pump.writes.len(), writes, "{frame:?}");
        assert_eq!(pump.hold.hand().is_some(), frame != Frame::AnswerIsLost, "{frame:?}");
    }
}

#[test]
fn a_stop_at_the_unit_lasts_over_a_restart_until_a_person_gives_the_output_back() {
    for stops_first in [true, false] {
        let mut pump = Pump::running();
        if stops_first {
            pump.register = SAFE;
            pump.second(Some(Demand::Value(1)), Frame::Arrives);
        }
        pump.restart();
        pump.register = SAFE;
        assert_eq!([(); 3].map(|()| pump.second(Some(Demand::Value(1)), Frame::Arrives)), [0; 3]);
        assert!(pump.hold.handle_auto());
        assert_eq!(pump.second(Some(Demand::Value(1)), Frame::Arrives), 1);
    }
}

#[test]
fn a_restart_does_not_stop_a_unit_whose_inputs_come_in_time() {
    let mut pump = Pump::running();
    pump.restart();
    let demands = [bad(), bad(), Demand::Value(1)];
    assert_eq!(demands.map(|demand| pump.second(Some(demand), Frame::Arrives)), [1; 3]);
    pump.restart();
    let values = [(); 6].map(|()| pump.second(Some(bad()), Frame::Arrives));
    assert_eq!(values, [1, 1, 1, 1, 0, 0]);
}

#[test]
fn in_hand_not_even_a_bad_input_causes_a_write() {
    let mut pump = Pump::running();
    pump.hold.handle_hand("a client".to_owned(), &2);
    pump.register = 2;
    assert_eq!(pump.second(Some(bad()), Frame::Arrives), 2);
}

#[test]
fn a_unit_that_limits_its_value_or_misses_the_stop_of_a_person_is_still_stopped() {
    let mut limited = Pump::new(false);
    limited.second(Some(Demand::Value(2)), Frame::IsIgnored);
    limited.register = 1;
    let mut missed = Pump::running();
    missed.hold.handle_hand("a client".to_owned(), &SAFE);
    for pump in [&mut limited, &mut missed] {
        let demands = [2, SAFE, 2].map(Demand::Value);
        assert_eq!(demands.map(|demand| pump.second(Some(demand), Frame::Arrives)), [1, 0, 0]);
        assert!(pump.hold.hand().is_some());
    }
    missed.register = 1;
    assert_eq!(missed.second(Some(bad()), Frame::Arrives), 1, "the person has started it since");
}

#[test]
fn a_unit_that_shows_its_value_late_leaves_hand() {
    let mut pump = Pump::new(false);
    (0..5).for_each(|_| _ = pump.second(Some(Demand::Value(1)), Frame::IsIgnored));
    assert!(pump.hold.hand().is_some());
    pump.register = 1;
    pump.second(Some(Demand::Keep), Frame::Arrives);
    assert_eq!(pump.hold.trouble(pump.now_ms), None);
}

#[test]
fn an_answered_stop_waits_for_its_read_on_a_busy_line() {
    let mut pump = Pump::running();
    pump.hold.handle_demand(Demand::Value(SAFE), 60_000);
    assert_eq!(pump.hold.poll_write(2_000), Some(SAFE));
    pump.hold.handle_answered(None);
    assert_eq!((pump.hold.due_write(9_000), pump.hold.trouble(9_000)), (None, None));
    assert_eq!(pump.hold.due_write(17_000), Some(&SAFE));
}

#[test]
fn a_holder_that_insists_starts_the_unit_again() {
    let mut pump = Pump::new(true);
    pump.second(Some(Demand::Value(1)), Frame::Arrives);
    pump.register = SAFE;
    assert_eq!(pump.second(Some(Demand::Keep), Frame::Arrives), 1);
}

#[test]
fn a_released_output_ends_at_its_safe_value() {
    let mut pump = Pump::running();
    pump.hold.handle_release();
    pump.second(Some(Demand::Value(1)), Frame::IsLost);
    assert!(!pump.hold.has_ended(pump.now_ms));
    assert_eq!(pump.second(None, Frame::Arrives), SAFE);
    assert!(pump.hold.has_ended(pump.now_ms));
}

#[derive(Debug, Clone)]
enum Act {
    Second(Option<Demand<u8>>, Frame),
    Stop,
    Restart,
    Auto,
}

fn act() -> impl Strategy<Value = Act> {
    let demands = [None, Some(Demand::Keep), Some(bad())].into_iter();
    let demands: Vec<_> = demands.chain((0..3).map(|value| Some(Demand::Value(value)))).collect();
    let frames = [Frame::IsLost, Frame::AnswerIsLost, Frame::IsIgnored, Frame::Arrives];
    let frame = prop_oneof![2 => Just(Frame::Arrives), 1 => prop::sample::select(frames.to_vec())];
    let second = (prop::sample::select(demands), frame).prop_map(|(a, b)| Act::Second(a, b));
    prop_oneof![10 => second, 1 => Just(Act::Stop), 1 => Just(Act::Restart), 1 => Just(Act::Auto)]
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 4_000, ..ProptestConfig::default() })]

    #[test]
    fn a_stopped_unit_stays_stopped_and_a_wrong_value_is_told(acts in prop::collection::vec(act(), 1..60)) {
        let mut pump = Pump::new(false);
        // A person has stopped the unit while the holder wanted it to run, and has not given it back.
        let mut is_stopped = false;
        for act in acts {
            match act {
                Act::Second(demand, frame) => _ = pump.second(demand, frame),
                Act::Restart => pump.restart(),
                Act::Auto => is_stopped &= !pump.hold.handle_auto(),
                Act::Stop => {
                    let runs = pump.register != SAFE && pump.hold.target() == Some(&pump.register);
                    is_stopped |= runs && pump.hold.write.is_none();
                    pump.register = SAFE;
                }
            }
            prop_assert!(!is_stopped || pump.register == SAFE);
        }
        (0..6).for_each(|_| _ = pump.second(Some(bad()), Frame::IsLost));
        prop_assert!(pump.hold.trouble(pump.now_ms).is_some());
        (0..2).for_each(|_| _ = pump.second(Some(bad()), Frame::Arrives));
        prop_assert!(pump.register == SAFE || pump.hold.hand().is_some());
    }
}

struct Pump {
    hold: Hold<u8>,
    register: u8,
    writes: Vec<u8>,
    now_ms: u64,
}

impl Pump {
    fn new(insists: bool) -> Self {
        let memory = Memory { hand: None, running: None };
        let hold = Hold::new(Terms { safe: Some(SAFE), insists }, memory, 0);
        Self { hold, register: SAFE, writes: Vec::new(), now_ms: 0 }
    }

    fn running() -> Self {
        let mut pump = Self::new(false);
        assert_eq!(pump.second(Some(Demand::Value(1)), Frame::Arrives), 1);
        pump
    }

    fn restart(&mut self) {
        self.hold = Hold::new(self.hold.terms.clone(), self.hold.memory(), self.now_ms);
    }

    /// A poll, an evaluation, and at most one write with its read. Returns the register.
    fn second(&mut self, demand: Option<Demand<u8>>, frame: Frame) -> u8 {
        self.now_ms += 1_000;
        self.hold.handle_timeout(self.now_ms);
        self.hold.handle_reading(Some(self.register));
        demand.into_iter().for_each(|it| self.hold.handle_demand(it, self.now_ms + 3_000));
        if let Some(value) = self.hold.poll_write(self.now_ms) {
            self.writes.push(value);
            if matches!(frame, Frame::Arrives | Frame::AnswerIsLost) {
                self.register = value;
            }
            match frame {
                Frame::Arrives | Frame::IsIgnored => self.hold.handle_answered(None),
                Frame::IsLost | Frame::AnswerIsLost => self.hold.handle_missed(),
            }
            self.hold.handle_reading(Some(self.register));
        }
        self.register
    }
}

fn bad() -> Demand<u8> {
    Demand::Safe("the level is stale".to_owned())
}
