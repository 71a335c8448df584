//! A fault excuses only the messages that a move has touched.

use super::run::{A, B, C, Run, cut};
use crate::judge::{Check, Coverage, Excuse};

#[test]
fn a_right_delivery_that_would_have_had_an_excuse_is_not_counted_as_judged() {
    let mut run = Run::new();
    let (stream, subscriber) = run.flow(A, B, 2);
    run.arrive_in_time(stream, subscriber, &[0, 1, 2]);
    run.moves(subscriber, C, 99);
    let coverage =
        |run: &Run| [Check::Once, Check::Order].map(|it| run.verdict().of(it).coverage[1]);
    assert_eq!(coverage(&run), [Coverage { judged: 3, excusable: 0 }; 2]);
    run.fault(cut(B, C), 98, 130);
    assert_eq!(coverage(&run), [Coverage { judged: 2, excusable: 1 }; 2]);
}

#[test]
fn a_cut_excuses_nothing_after_the_publishers_node_has_reached_the_moved_client() {
    let mut run = Run::new();
    let (stream, subscriber) = run.flow(A, B, 2);
    run.moves(subscriber, C, 99);
    run.fault(cut(B, C), 98, 130);
    for (number, at) in [(0, 101), (2, 121), (1, 122), (1, 123)] {
        run.arrive(stream, subscriber, number, at);
    }
    run.expect(Check::Order, 1, &[]);
    run.expect(Check::Once, 1, &[]);
}

#[test]
fn a_later_move_excuses_a_repeat_only_if_the_message_was_still_on_its_way_to_a_member() {
    for (reaches_c, wrong) in [(101, 1), (130, 0)] {
        let mut run = Run::new();
        let (stream, subscriber) = run.flow(A, B, 2);
        let witness = run.client("witness", C, &["#"]);
        run.fault(cut(A, C), 100, 130);
        run.arrive(stream, subscriber, 0, 101);
        run.arrive(stream, witness, 0, reaches_c);
        run.moves(subscriber, C, 115);
        assert_eq!(run.verdict().of(Check::Once).coverage[1].judged, wrong);
        run.arrive(stream, subscriber, 0, 130);
        run.expect(Check::Once, wrong, &[(Excuse::BothSidesOfCut, 1)][wrong as usize..]);
    }
}
