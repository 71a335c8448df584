//! A gateway that knows the true time of each reading, under random and scripted histories.

use outpost_model::{Message, MessageId, MessageProperties, NodeId, QoS};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};

use super::property::{StatedTime, TIME_PROPERTY};
use super::*;

const START_MS: u64 = 1_790_000_000_000;
const HOUR_MS: u64 = 3_600_000;
const YEAR_MS: u64 = 365 * 24 * HOUR_MS;

#[test]
fn readings_have_their_true_time_exactly_if_their_boot_was_compared() {
    let mut known = 0;
    let mut uncertain = 0;
    for seed in 0..2_000 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut dice = |below: u64| rng.next_u64() % below;
        let mut gateway = Gateway::new([START_MS, 5][dice(2) as usize]);
        for _ in 0..60 {
            let most_ms = [5_000, 600_000, 48 * HOUR_MS][dice(3) as usize];
            gateway.pass(1 + dice(most_ms));
            match dice(14) {
                0..=2 => {
                    let dark_ms = 60_000 + dice(24 * HOUR_MS);
                    let stopped_ms = gateway.wall_ms;
                    let right_ms = gateway.true_ms + dark_ms;
                    let clocks = [stopped_ms, right_ms, 5, right_ms + 10 * YEAR_MS];
                    gateway.cut(dark_ms, clocks[dice(4) as usize]);
                }
                3 | 4 => gateway.restart(dice(60_000)),
                5 => gateway.compare(Basis::Hub),
                6 => gateway.compare(Basis::Synchronized),
                // A time service of which the node sees only the step.
                7 if gateway.wall_ms.abs_diff(gateway.true_ms) > AGREE_MS => {
                    gateway.set_clock(gateway.true_ms);
                    gateway.compared.push(gateway.boot);
                }
                _ => gateway.read(),
            }
            gateway.check(seed);
        }
        let errors = gateway.errors();
        known += errors.iter().flatten().count();
        uncertain += errors.iter().filter(|error| error.is_none()).count();
    }
    assert!(known > 10_000 && uncertain > 10_000, "{known} and {uncertain}");
}

#[test]
fn a_right_time_is_not_moved_by_wrong_hubs_and_wrong_settings() {
    for seed in 0..1_000 {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut dice = |below: u64| rng.next_u64() % below;
        let mut gateway = Gateway::new(5);
        gateway.read();
        gateway.compare(Basis::Hub);
        gateway.read();
        for _ in 0..30 {
            gateway.pass(1 + dice(HOUR_MS));
            let wrong_ms = START_MS - YEAR_MS + dice(2 * YEAR_MS);
            match dice(5) {
                0 => gateway.cut(HOUR_MS, wrong_ms),
                1 => gateway.restart(1_000),
                2 => gateway.set_clock(wrong_ms),
                3 => gateway.follow(wrong_ms, Basis::Hub),
                _ => gateway.read(),
            }
            assert_eq!(gateway.errors()[..2], [Some(0); 2], "seed {seed}");
        }
    }
}

#[test]
fn a_setting_against_the_hub_is_uncertain_until_the_next_link() {
    let mut gateway = Gateway::new(START_MS);
    gateway.compare(Basis::Hub);
    for wrong_ms in [START_MS + YEAR_MS, START_MS - YEAR_MS] {
        gateway.set_clock(wrong_ms);
        gateway.read();
    }
    assert_eq!(gateway.errors(), [None, None]);
    assert!(gateway.readings.iter().all(|it| gateway.time(it).wall_ms == it.true_ms));
    gateway.compare(Basis::Hub);
    assert_eq!(gateway.errors(), [Some(0); 2]);
}

#[test]
fn a_time_server_overrules_a_hub() {
    let mut gateway = Gateway::new(5);
    gateway.follow(START_MS + HOUR_MS, Basis::Hub);
    gateway.read();
    assert_eq!(gateway.errors(), [Some(3_600_000)]);
    gateway.compare(Basis::Synchronized);
    assert_eq!(gateway.errors(), [Some(0)]);
}

#[test]
fn a_machine_that_was_frozen_between_processes_has_no_wrong_time_without_a_mark() {
    let mut gateway = Gateway::new(START_MS);
    gateway.compare(Basis::Hub);
    for _ in 0..2 {
        gateway.read();
        gateway.true_ms += HOUR_MS;
        gateway.restart(1_000);
    }
    gateway.read();
    gateway.compare(Basis::Hub);
    assert_eq!(gateway.errors(), [Some(0), None, Some(0)]);
}

#[test]
fn a_loop_of_restarts_costs_no_time_and_endless_cuts_cost_only_certainty() {
    let mut gateway = Gateway::new(START_MS);
    gateway.compare(Basis::Hub);
    gateway.read();
    for _ in 0..2 * CLOCK_SPANS_MAX {
        gateway.stamps_jump = false;
        gateway.restart(1_000);
    }
    assert_eq!(gateway.errors(), [Some(0)]);
    for _ in 0..CLOCK_SPANS_MAX {
        gateway.cut(HOUR_MS, 5);
        gateway.read();
        gateway.compare(Basis::Hub);
    }
    assert_eq!(gateway.timeline.spans().len(), CLOCK_SPANS_MAX);
    let errors = gateway.errors();
    assert_eq!((errors[0], errors[errors.len() - 1]), (None, Some(0)));
    assert!(errors.iter().flatten().all(|error| *error == 0), "{errors:?}");
}

#[test]
fn damaged_spans_do_not_panic() {
    let mut rng = ChaCha8Rng::seed_from_u64(1);
    let mut any = || [0, 1, u64::MAX, 1 << 63, rng.next_u64()][rng.next_u32() as usize % 5];
    for count in 0..300 {
        let span = |_| Span {
            first_seq: any(),
            boot: any(),
            began_ms: any(),
            ended_ms: any(),
            wall_shift_ms: any().cast_signed(),
            uptime_shift_ms: any().cast_signed(),
            error_ms: any().cast_signed(),
            basis: [Basis::None, Basis::Hub][any() as usize % 2],
        };
        let spans = (0..count).map(span).collect();
        let at = Moment { seq: 7, stamp_ms: any(), wall_ms: START_MS, uptime_ms: any() };
        let timeline = Timeline::begin(spans, 1, at, Basis::Synchronized);
        _ = timeline.by_stamp(any(), any());
        assert_eq!(timeline.by_wall(7, START_MS).map(|it| it.basis), Some(Basis::Synchronized));
    }
}

#[test]
fn the_property_holds_a_time_and_its_mark() {
    let with = |properties| Message {
        id: MessageId { node: NodeId(1), seq: 1 },
        topic: "t".into(),
        payload: "".into(),
        qos: QoS::AtLeastOnce,
        retain: false,
        properties: Some(Box::new(properties)),
        accepted_wall_ms: 0,
        expiry_s: None,
    };
    let mut properties = MessageProperties::default();
    for (is_uncertain, text) in [(false, "17"), (true, "17 uncertain")] {
        let time = StatedTime { wall_ms: 17, is_uncertain };
        time.write(&mut properties);
        assert_eq!(properties.user, [(TIME_PROPERTY.into(), text.into())]);
        assert_eq!(StatedTime::of(&with(properties.clone())), Some(time));
    }
    for text in ["", " uncertain", "-1", "17 sure", "281474976710656", "1e3"] {
        properties.user[0].1 = text.into();
        assert_eq!(StatedTime::of(&with(properties.clone())), None, "{text}");
    }
}

#[test]
fn a_lone_node_takes_the_first_setting_forward_and_a_return_for_corrections() {
    let errors_h = |settings_h: &[i64]| {
        let mut gateway = Gateway::new(START_MS - 3 * HOUR_MS);
        gateway.timeline = Timeline::begin(Vec::new(), 1, gateway.moment(), Basis::Own);
        gateway.read();
        for error_h in settings_h {
            gateway.pass(HOUR_MS);
            gateway.wall_ms = gateway.true_ms.saturating_add_signed(error_h * signed(HOUR_MS));
            gateway.timeline.observe_alone(gateway.moment());
            gateway.read();
        }
        gateway.errors().into_iter().flatten().map(|ms| ms / signed(HOUR_MS)).collect::<Vec<_>>()
    };
    assert_eq!(errors_h(&[0]), [0, 0]);
    assert_eq!(errors_h(&[0, 5]), [0, 0, 5], "a second setting moves nothing");
    assert_eq!(errors_h(&[0, 5, 0]), [0; 4]);
    assert_eq!(errors_h(&[0, -9, 0]), [0; 4]);
    assert_eq!(errors_h(&[-9]), [] as [i64; 0], "a setting back leaves both times uncertain");
    assert_eq!(errors_h(&[-9, 0]), [0; 3]);
    assert_eq!(errors_h(&[0, -9, 0, -9]), [] as [i64; 0], "a time that was wrong stays in doubt");
    assert_eq!(errors_h(&[0, -9, 0, -9, 0]), [0; 6]);
}

struct Reading {
    at: Moment,
    boot: u64,
    true_ms: u64,
}

struct Gateway {
    timeline: Timeline,
    true_ms: u64,
    wall_ms: u64,
    stamp_ms: u64,
    /// The stamps of a process overlap those of the process before.
    stamps_jump: bool,
    uptime_ms: u64,
    boot: u64,
    /// The boots whose clock was compared with a right one.
    compared: Vec<u64>,
    readings: Vec<Reading>,
}

impl Gateway {
    fn new(wall_ms: u64) -> Self {
        let at = Moment { seq: 0, stamp_ms: START_MS, wall_ms, uptime_ms: 0 };
        Self {
            timeline: Timeline::begin(Vec::new(), 1, at, Basis::None),
            true_ms: START_MS,
            wall_ms,
            stamp_ms: START_MS,
            stamps_jump: true,
            uptime_ms: 0,
            boot: 1,
            compared: Vec::new(),
            readings: Vec::new(),
        }
    }

    fn moment(&self) -> Moment {
        let Self { stamp_ms, wall_ms, uptime_ms, .. } = *self;
        Moment { seq: self.readings.len() as u64, stamp_ms, wall_ms, uptime_ms }
    }

    fn pass(&mut self, ms: u64) {
        for clock in [&mut self.true_ms, &mut self.wall_ms, &mut self.stamp_ms, &mut self.uptime_ms]
        {
            *clock += ms;
        }
    }

    fn read(&mut self) {
        self.readings.push(Reading { at: self.moment(), boot: self.boot, true_ms: self.true_ms });
        self.timeline.reach(self.stamp_ms);
    }

    fn restart(&mut self, down_ms: u64) {
        self.pass(down_ms);
        self.stamp_ms -= if self.stamps_jump { 600_000 } else { 0 };
        let spans = self.timeline.spans().to_vec();
        self.timeline = Timeline::begin(spans, self.boot, self.moment(), Basis::None);
    }

    fn cut(&mut self, dark_ms: u64, wall_ms: u64) {
        self.true_ms += dark_ms;
        self.wall_ms = wall_ms;
        self.uptime_ms = 0;
        self.boot += 1;
        self.restart(0);
    }

    fn set_clock(&mut self, wall_ms: u64) {
        if std::mem::replace(&mut self.wall_ms, wall_ms) != wall_ms {
            self.timeline.observe(self.moment(), Basis::Inferred);
        }
    }

    fn follow(&mut self, wall_ms: u64, basis: Basis) {
        self.set_clock(wall_ms);
        self.timeline.observe(self.moment(), basis);
    }

    fn compare(&mut self, basis: Basis) {
        self.follow(self.true_ms, basis);
        self.compared.push(self.boot);
    }

    fn time(&self, reading: &Reading) -> Dated {
        let Moment { seq, stamp_ms, wall_ms, .. } = reading.at;
        let time = self.timeline.by_stamp(seq, stamp_ms).expect("the first span begins at 0");
        if self.timeline.spans().len() < CLOCK_SPANS_MAX {
            assert_eq!(self.timeline.by_wall(seq, wall_ms), Some(time));
        }
        time
    }

    /// The error of each reading. `None`: its time is uncertain.
    fn errors(&self) -> Vec<Option<i64>> {
        let error = |reading: &Reading| {
            let time = self.time(reading);
            (time.basis > Basis::None).then(|| signed(time.wall_ms) - signed(reading.true_ms))
        };
        self.readings.iter().map(error).collect()
    }

    fn check(&self, seed: u64) {
        let is_known = |reading: &&Reading| self.compared.contains(&reading.boot);
        for (place, (reading, error)) in self.readings.iter().zip(self.errors()).enumerate() {
            assert_eq!(error, is_known(&reading).then_some(0), "seed {seed}, reading {place}");
            let before = self.readings[..place].iter().rfind(is_known).map(|it| it.true_ms);
            let after = self.readings[place..].iter().find(is_known).map(|it| it.true_ms);
            let wall_ms = self.time(reading).wall_ms;
            let between = before.unwrap_or(0)..=after.unwrap_or(u64::MAX);
            assert!(between.contains(&wall_ms), "seed {seed}: {wall_ms} is not in {between:?}");
            if reading.at.wall_ms == reading.true_ms {
                assert_eq!(wall_ms, reading.true_ms, "seed {seed}: a right time was moved");
            }
        }
    }
}
