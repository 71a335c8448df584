//! All short schedules of three keepers, and long random ones. `KEYED_FAULTS=3` enumerates longer schedules.

use outpost_keyed::{Frame, Needs, decode};
use proptest::prelude::*;

use crate::model::{Cluster, TAKEOVER_MS};

#[derive(Debug, Clone, Copy, PartialEq)]
enum Step {
    Publish(usize),
    Hops(usize),
    Turn(usize),
    Deliver(usize, usize),
    Relink(usize, usize),
    Restart(usize),
    Kill(usize),
    Start(usize),
    Cut(usize),
    Heal,
    Drain(usize),
    Wait,
    Tick(u64),
}

use Step::{Cut, Deliver, Drain, Heal, Hops, Kill, Publish, Relink, Restart, Start, Wait};

/// Node 0 runs at first, and the two others are alike. A message is released after 7 hops, so a fault meets each of its states.
const FIRST_FAULTS: [Step; 7] =
    [Restart(0), Restart(1), Kill(0), Kill(1), Cut(0), Cut(1), Drain(0)];
const HOPS_TO_RELEASE: usize = 9;

#[test]
fn each_short_schedule_counts_each_message_once() {
    let faults = std::env::var("KEYED_FAULTS").map_or(2, |count| count.parse().unwrap());
    for needs in [Needs::Half, Needs::Any] {
        let calm = Cluster::running(3, needs);
        let mut schedules = 0;
        for (hops, fault) in (0..HOPS_TO_RELEASE).flat_map(|it| FIRST_FAULTS.map(|f| (it, f))) {
            let steps = [Publish(0), Publish(1), Hops(hops), fault];
            schedules += explore(&calm, &steps, &mut Vec::new(), faults - 1);
        }
        println!("{needs:?}: {schedules} schedules");
    }
}

#[test]
fn drains_and_quick_restarts_repeat_no_output_and_mark_none() {
    let calm = Cluster::running(3, Needs::Half);
    for (first, second) in (0..HOPS_TO_RELEASE).flat_map(|it| (0..12).map(move |then| (it, then))) {
        for fault in [Drain(0), Restart(0), Restart(1), Relink(0, 1)] {
            let mut cluster = calm.clone();
            let all = [Publish(0), Publish(1), Publish(2)];
            let steps = [&all[..], &[Hops(first), fault], &all, &[Hops(second)], &all, &[Hops(30)]];
            steps.concat().into_iter().for_each(|step| cluster.take(step));
            assert_eq!(cluster.runners() == [0], fault != Drain(0), "{steps:?}");
            assert_eq!(cluster.check_end(), Ok(()), "{steps:?}");
            assert_eq!(cluster.outputs.len(), 9, "{steps:?}");
            assert!(cluster.outputs.iter().all(|output| !output.is_repeat), "{steps:?}");
        }
    }
}

/// The keeper's disk goes back, so its confirmation has come before its write.
#[test]
fn a_release_before_the_last_keeper_has_the_effect_fails_the_check() {
    let mut cluster = Cluster::running(3, Needs::Half);
    let before = cluster.nodes[2].disk.clone();
    cluster.publish(1);
    cluster.settle();
    assert_eq!(cluster.check_release(), Ok(()));
    cluster.nodes[2].disk = before;
    assert_eq!(cluster.check_release(), Err("message 0 is released, and keeper 2 lacks it".into()));
}

proptest! {
    #[test]
    fn a_long_schedule_counts_each_message_once(
        count in 2..=4_usize,
        needs in prop::sample::select(vec![Needs::Any, Needs::Half, Needs::Majority]),
        steps in prop::collection::vec(any_step(), 0..150),
    ) {
        let mut cluster = Cluster::running(count, needs);
        for step in steps {
            cluster.take(step);
        }
        prop_assert_eq!(cluster.check_end(), Ok(()));
    }

    #[test]
    fn a_changed_frame_never_panics(hops in 0..HOPS_TO_RELEASE, place: usize, byte: u8) {
        let mut cluster = Cluster::running(2, Needs::Half);
        [Publish(1), Hops(hops), Step::Turn(0), Step::Turn(1)].into_iter().for_each(|it| cluster.take(it));
        for frame in cluster.wires.values_mut().flatten() {
            let mut bytes = outpost_keyed::encode(frame);
            let place = place % bytes.len();
            bytes[place] = byte;
            if let Ok(changed) = decode::<Frame>("a frame", &bytes) {
                *frame = changed;
            }
        }
        [Deliver(0, 1), Deliver(1, 0), Step::Turn(1)].into_iter().for_each(|it| cluster.take(it));
        prop_assert!(cluster.nodes.iter().all(|node| node.job.is_some()));
    }
}

/// Checks these steps, and each way to go on with further faults. Returns the number of schedules.
fn explore(before: &Cluster, steps: &[Step], path: &mut Vec<Step>, faults: usize) -> usize {
    let mut cluster = before.clone();
    path.extend(steps);
    steps.iter().for_each(|step| cluster.take(*step));
    let mut schedules = 1;
    let later = (0..3).flat_map(|node| [Restart(node), Kill(node), Cut(node)]).chain([Heal]);
    for fault in later.filter(|_| faults > 0) {
        for (pause, hops) in [(Hops(0), 2), (Wait, 2), (Wait, 4)] {
            let steps = [pause, Publish(0), Publish(1), Publish(2), Hops(hops), fault, Wait];
            schedules += explore(&cluster, &steps, path, faults - 1);
        }
    }
    assert_eq!(cluster.check_end(), Ok(()), "{path:?}");
    path.truncate(path.len() - steps.len());
    schedules
}

fn any_step() -> impl Strategy<Value = Step> {
    let node = || 0..4_usize;
    prop_oneof![
        6 => node().prop_map(Publish),
        12 => node().prop_map(Step::Turn),
        16 => (node(), node()).prop_map(|(from, to)| Deliver(from, to)),
        6 => (1..4_usize).prop_map(Hops),
        2 => (node(), node()).prop_map(|(a, b)| Relink(a, b)),
        1 => node().prop_map(Restart),
        1 => node().prop_map(Kill),
        2 => node().prop_map(Start),
        2 => node().prop_map(Cut),
        2 => Just(Heal),
        1 => node().prop_map(Drain),
        1 => Just(Wait),
        4 => (1..TAKEOVER_MS).prop_map(Step::Tick),
    ]
}

impl Cluster {
    fn take(&mut self, step: Step) {
        let count = self.nodes.len();
        match step {
            Publish(node) => self.publish(node % count),
            Hops(hops) => (0..hops).for_each(|_| _ = self.hop()),
            Step::Turn(node) => _ = self.turn(node % count),
            Deliver(from, to) => _ = self.deliver(from % count, to % count),
            Relink(a, b) => self.relink(a % count, b % count),
            Restart(node) => [Kill(node), Start(node)].into_iter().for_each(|it| self.take(it)),
            Kill(node) => self.kill(node % count),
            Start(node) => self.start(node % count),
            Cut(node) => self.cut(node % count),
            Heal => self.heal(),
            Drain(node) => self.nodes[node % count].is_draining = true,
            Wait => self.pass(TAKEOVER_MS),
            Step::Tick(ms) => self.now_ms += ms,
        }
    }
}
