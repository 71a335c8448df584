//! The terms and lines of the contract, each at its border. A flow has messages at 100, 110 and 120 s.

use super::run::{A, B, C, LEAF, Run, cut, s};
use crate::judge::{Check, Coverage, Excuse};
use crate::record::Subscription;
use crate::scenario::{Fault, Path};
use crate::timeline::Backup;

const SUBSCRIBER: usize = 1;

#[test]
fn a_fault_lasts_fifteen_seconds_and_counts_only_for_the_nodes_that_it_touches() {
    for (fault, until, judged) in [
        (cut(A, B), 80, 3),
        (cut(A, B), 90, 2),
        (cut(A, B), 100, 1),
        (isolate(C), 130, 3),
        (cut(B, C), 130, 3),
    ] {
        let mut run = flow(&[0, 1, 2]);
        run.moves(SUBSCRIBER, A, 75);
        run.fault(fault, 70, until);
        for check in [Check::Once, Check::Order] {
            assert_eq!(
                run.verdict().of(check).coverage[1],
                Coverage { judged, excusable: 3 - judged },
                "{fault:?} until {until}"
            );
        }
    }
}

#[test]
fn a_subscription_that_ends_is_owed_its_messages_until_then_and_no_later_ones() {
    for (arrived, wrong) in [(&[0][..], 0), (&[0, 1], 0), (&[], 1), (&[0, 1, 2], 1)] {
        let mut run = flow(arrived);
        let it = &mut run.record.clients[SUBSCRIBER].subscriptions[0];
        it.unsubscribed = Some(s(115));
        it.removed = Some(s(116));
        run.expect(Check::Delivery, wrong, &[]);
        let mut run = flow(arrived);
        start_clean(&mut run, 115);
        run.expect(Check::Delivery, wrong, &[]);
    }
}

#[test]
fn a_node_that_was_apart_at_the_suback_needs_contact_unless_it_still_has_the_filter() {
    for (earlier, wrong, excused) in
        [("other", 1, &[(Excuse::NoContact, 2)]), ("#", 2, &[(Excuse::NoContact, 1)])]
    {
        let mut run = flow(&[]);
        run.fault(isolate(A), 90, 101);
        start_clean(&mut run, 91);
        let all = &mut run.record.clients[SUBSCRIBER].subscriptions;
        all.push(Subscription { asked: s(92), granted: Some(s(93)), ..all[0].clone() });
        all[0].filter = earlier.to_owned();
        run.expect(Check::Delivery, wrong, excused);
    }
}

#[test]
fn a_step_of_a_clock_parts_the_nodes_until_it_is_noticed_and_they_have_dialled() {
    for (step, wrong, excused) in [(95, 3, &[][..]), (96, 2, &[(Excuse::NoContact, 1)])] {
        let mut run = flow(&[]);
        run.record.redial = Some(s(1));
        run.fault(Fault::Clock { node: A, seconds: 30 }, step, 1_000);
        let first = &mut run.record.clients[SUBSCRIBER].subscriptions[0];
        first.asked = s(99);
        first.granted = Some(s(99));
        run.expect(Check::Delivery, wrong, excused);
    }
}

#[test]
fn a_session_is_present_unless_it_moves_in_a_fault_or_has_lost_its_disk() {
    for (node, fault, at, excuse) in [
        (B, Fault::Kill { node: B }, 125, None),
        (C, Fault::Restart { node: B }, 125, None),
        (C, Fault::Kill { node: B }, 100, None),
        (C, Fault::Kill { node: B }, 125, Some(Excuse::MoveInFault)),
        (B, Fault::LoseDisk { node: B }, 50, Some(Excuse::LostDisk)),
        (B, Fault::LoseDisk { node: A }, 125, None),
    ] {
        let mut run = flow(&[0, 1, 2]);
        run.moves(SUBSCRIBER, node, 130);
        run.record.clients[SUBSCRIBER].connections[1].session_present = false;
        run.fault(fault, at, at + 1);
        run.expect(Check::Once, excuse.is_none().into(), excuse.map(|it| (it, 1)).as_slice());
    }
}

#[test]
fn neither_the_backup_nor_a_later_message_is_exposed_for_a_sleeper() {
    let mut run = restored(false);
    run.expect(Check::Delivery, 2, &[(Excuse::Exposed, 1)]);
    run.timeline.episodes[0].backup = None;
    run.expect(Check::Delivery, 1, &[(Excuse::Exposed, 2)]);
}

#[test]
fn a_message_that_a_session_has_brought_along_is_exposed_only_if_it_came_after_the_backup() {
    for (moved, wrong, exposed) in [(103, 2, 0), (113, 0, 2)] {
        let mut run = Run::new();
        run.flow(A, C, 2);
        run.record.streams[0].sent.truncate(1);
        let first = run.record.streams[0].sent[0];
        run.record.streams[0].sent.push(first);
        run.moves(SUBSCRIBER, B, moved);
        run.moves(SUBSCRIBER, B, 130);
        let connections = &mut run.record.clients[SUBSCRIBER].connections;
        connections[0].ended = Some(s(90));
        connections[1].ended = Some(s(moved));
        run.fault(Fault::Restore { node: B }, 115, 116);
        let episode = &mut run.timeline.episodes[0];
        episode.lost_data = true;
        episode.backup = Some(Backup { at: s(110), of: B, is_silent: false });
        run.expect(
            Check::Delivery,
            wrong,
            &[(Excuse::Exposed, exposed)][usize::from(exposed == 0)..],
        );
    }
}

#[test]
fn a_silent_rollback_may_lose_qos_2_only_for_a_resumed_session() {
    let mut run = restored(true);
    run.expect(Check::Delivery, 0, &[(Excuse::Rollback, 2), (Excuse::Exposed, 1)]);
    run.record.clients[SUBSCRIBER].connections[1].session_present = false;
    run.expect(Check::Delivery, 2, &[(Excuse::Exposed, 1)]);
}

#[test]
fn a_leaf_keeps_its_order_unless_a_second_member_fails_and_never_repeats() {
    let mut run = Run::new();
    run.flow(LEAF, B, 2);
    [0, 2, 1, 1].into_iter().for_each(|number| run.arrive(0, SUBSCRIBER, number, 140));
    run.fault(Fault::LoseDisk { node: A }, 105, 150);
    run.expect(Check::Order, 1, &[]);
    run.fault(Fault::Kill { node: C }, 120, 121);
    run.expect(Check::Order, 0, &[(Excuse::SecondMember, 1)]);
    run.expect(Check::Once, 1, &[]);
}

#[test]
fn a_share_group_gets_each_message_once() {
    for (second, lost, repeated) in [(&[2][..], 0, 0), (&[], 1, 0), (&[1, 2], 0, 1)] {
        let mut run = flow(&[0, 1]);
        run.record.clients[SUBSCRIBER].subscriptions[0].filter = "$share/g/#".to_owned();
        let other = run.client("other", C, &["$share/g/#"]);
        run.arrive_in_time(0, other, second);
        run.expect(Check::Delivery, lost, &[]);
        run.expect(Check::Once, repeated, &[]);
    }
}

#[test]
fn the_messages_of_a_member_that_has_gone_are_owed_to_its_share_group_and_may_repeat_at_qos_1() {
    for (second, lost) in [(&[1, 2][..], 0), (&[1], 1)] {
        let mut run = flow(&[0, 1]);
        run.record.arrivals.iter_mut().for_each(|it| it.qos = 1);
        run.record.streams[0].sent.iter_mut().for_each(|it| it.qos = 1);
        run.record.streams[0].qos = 1;
        let gone = &mut run.record.clients[SUBSCRIBER];
        gone.subscriptions[0].filter = "$share/g/#".to_owned();
        gone.connections[0].ended = Some(s(200));
        let other = run.client("other", C, &["$share/g/#"]);
        run.arrive_in_time(0, other, second);
        run.expect(Check::Delivery, lost, &[]);
        run.expect(Check::Once, 0, &[]);
    }
}

#[test]
fn a_rule_gets_each_message_once_through_a_crash() {
    for (numbers, wrong) in [(&[0, 1, 2][..], 0), (&[0, 2], 1), (&[0, 1, 1, 2], 1)] {
        let mut run = flow(&[]);
        run.fault(Fault::Kill { node: A }, 111, 112);
        run.record.copies = Some(("#".to_owned(), numbers.iter().map(|it| (0, *it)).collect()));
        run.expect(Check::Sink, wrong, &[]);
    }
}

#[test]
fn a_node_answers_a_connect_unless_it_stands_still_itself() {
    for (fault, wrong) in [(isolate(B), 1), (Fault::Pause { node: B }, 0)] {
        let mut run = flow(&[]);
        run.moves(SUBSCRIBER, B, 130);
        run.record.clients[SUBSCRIBER].connections[1].opened = s(145);
        run.fault(fault, 125, 145);
        run.expect(Check::Service, wrong, &[]);
    }
}

#[test]
fn a_will_yields_only_to_a_connection_during_a_fault() {
    for (fault, back, wrong) in [(isolate(A), 105, 0), (isolate(A), 140, 1), (isolate(C), 105, 1)] {
        let mut run = Run::new();
        let device = run.client("device", A, &[]);
        run.client("subscriber", B, &["#"]);
        run.stream("will", crate::record::Kind::Will, 1, &[(device, 100)]);
        run.moves(device, B, back);
        run.fault(fault, 95, 110);
        run.expect(Check::Delivery, wrong, &[(Excuse::DuringFault, 1)][wrong as usize..]);
    }
}

fn flow(arrived: &[u32]) -> Run {
    let mut run = Run::new();
    run.flow(A, B, 2);
    run.arrive_in_time(0, SUBSCRIBER, arrived);
    run
}

/// The subscriber sleeps from 90 to 117 s. At 115 s, its node gets its disk of 105 s back.
fn restored(is_silent: bool) -> Run {
    let mut run = flow(&[]);
    run.moves(SUBSCRIBER, B, 117);
    run.record.clients[SUBSCRIBER].connections[0].ended = Some(s(90));
    run.fault(Fault::Restore { node: B }, 115, 116);
    let episode = &mut run.timeline.episodes[0];
    episode.lost_data = true;
    episode.backup = Some(Backup { at: s(105), of: B, is_silent });
    run
}

fn start_clean(run: &mut Run, at: u64) {
    run.moves(SUBSCRIBER, B, at);
    run.record.clients[SUBSCRIBER].connections[1].is_clean = true;
}

fn isolate(from: usize) -> Fault {
    Fault::Partition { path: Path { from, to: None, one_way: false } }
}
