//! Backlogs, deaths, retries and the doubles of a leaf.

use outpost_entities::{Engine, Guard, Letter, Mail, Moment, Order, Place, read_key};
use outpost_keyed::{MemoryRows, Rows, encode};
use proptest::prelude::*;

use crate::node::{Node, Script, program};

#[test]
fn after_an_outage_a_reminder_keeps_its_place_among_the_waiting_messages() {
    let mut node = Node::new();
    ["early", "late"].into_iter().for_each(|key| node.send(key, &["remind 100"]));
    node.now_ms += 50;
    (0..2_500).for_each(|key| node.accept(&key.to_string(), "x"));
    node.accept("early", "cancel");
    node.now_ms += 100;
    node.accept("late", "cancel");
    node.now_ms += 1_000;
    node.restart();
    node.settle();
    assert_eq!(
        [node.state("early"), node.state("late")],
        ["remind 100;cancel;", "remind 100;r;cancel;"]
    );
}

#[test]
fn thousands_of_reminders_fire_once_and_leave_no_row() {
    let mut node = Node::new();
    (0..3_000).for_each(|key| node.accept(&key.to_string(), &format!("remind {}", 1 + key % 3)));
    node.settle();
    node.restart();
    node.pass(10);
    assert!(
        (0..3_000)
            .all(|key| node.state(&key.to_string()).ends_with(&format!("{};r;", 1 + key % 3)))
    );
    // Beside the keys: the summary, and the head of the job.
    assert_eq!(node.rows.scan(&[], &[], usize::MAX).unwrap().len(), 3_000 + 2);
}

#[test]
fn a_failing_reminder_comes_again_until_it_succeeds() {
    let mut node = Node::new();
    node.script.failing.lock().unwrap().insert("r".into());
    node.send("a", &["remind 5"]);
    node.pass(600_000);
    node.send("a", &["x"]);
    assert_eq!(node.troubles().keys[0].cause.as_deref(), Some("reminder \"r\": r"));
    node.script.failing.lock().unwrap().clear();
    node.pass(60_000);
    assert_eq!((node.state("a"), node.summary().troubled), ("remind 5;x;r;".to_owned(), 0));
}

#[test]
fn a_deadly_message_or_reminder_ends_four_processes_and_costs_no_other_step() {
    for (deadly, aside, troubled) in [("bomb", 1, 0), ("r", 0, 1)] {
        let mut node = Node::new();
        node.deadly = Some(deadly);
        node.send("a", &["x", "x", "bomb", "remind 5", "y"]);
        node.pass(100_000);
        node.send("a", &["z"]);
        let state = if deadly == "r" { "x;x;bomb;remind 5;y;z;" } else { "x;x;remind 5;y;r;z;" };
        assert_eq!((node.state("a"), node.deaths), (state.to_owned(), 4));
        assert_eq!((node.summary().aside, node.summary().troubled), (aside, troubled));
        node.deadly = None;
        assert_eq!(node.order(Order::Retry(None)), 1);
        assert!(node.state("a").ends_with(&format!("z;{deadly};")));
    }
}

#[test]
fn a_retry_takes_all_messages_that_are_set_aside_in_their_order_and_only_once() {
    let mut node = Node::new();
    let words: Vec<String> = (0..300).map(|number| format!("w{number}")).collect();
    node.script.failing.lock().unwrap().extend(words.clone());
    node.accept("b", "reject");
    words
        .iter()
        .enumerate()
        .for_each(|(number, word)| node.accept(&(number % 30).to_string(), word));
    node.pass(10 * 13_000);
    assert_eq!((node.summary().aside, node.summary().parked), (301, 0));
    node.script.failing.lock().unwrap().clear();
    assert_eq!(node.order(Order::Retry(Some("1".into()))), 10);
    assert_eq!(node.order(Order::Retry(None)), 291);
    let of_key: Vec<_> = words.iter().step_by(30).map(|word| format!("{word};")).collect();
    assert_eq!(node.state("0"), of_key.concat());
    assert_eq!([Some("a".into()), None].map(|key| node.order(Order::Discard(key))), [0, 1]);
    assert_eq!((node.summary().keys, node.summary().troubled), (30, 0));
}

#[test]
fn a_message_of_a_leaf_counts_once_whichever_hub_brings_it_first() {
    let (old, new) = (1, 2);
    let stories: [&[(u64, u64)]; 3] = [
        &[(old, 1), (old, 2), (old, 3), (new, 2), (new, 3), (new, 4)],
        &[(new, 2), (new, 3), (new, 4), (old, 1), (old, 2), (old, 3)],
        &[(old, 1), (new, 4), (old, 2), (old, 3), (old, 4)],
    ];
    for story in stories {
        let program = program("kind", Place::Pool, &Script::default());
        let mut rows = MemoryRows::default();
        for (source, seq) in story {
            let payload = seq.to_string().into();
            let letter = Letter {
                topic: "in/a".into(),
                payload,
                origin: Some((9, *seq)),
                ..Letter::default()
            };
            let (mut engine, mut guard) = (Engine::open(&rows).unwrap(), Guard::default());
            let moment = Moment { now_ms: 0, epoch: 1 };
            let mut turn = engine.begin_turn((&program, &mut guard), &rows, moment).unwrap();
            let mail =
                Mail { body: &encode(&letter), source: *source, accepted_ms: 0, is_repeat: false };
            assert!(turn.handle(mail).unwrap());
            let changes = turn.finish().changes;
            rows.apply(changes);
        }
        let mut state = read_key(&rows, "a", 0).unwrap().unwrap().state.unwrap();
        state.sort_unstable();
        assert_eq!(state, b"1234;;;;", "{story:?}");
    }
}

proptest! {
    /// The failures end in time, so each key must have all its messages in their order.
    #[test]
    fn restarts_and_passing_failures_change_no_state(
        steps in prop::collection::vec((0..3_u8, 0..6_u8), 0..60),
    ) {
        let restarts = steps.iter().filter(|(_, action)| *action == 0).count();
        let mut node = Node::new();
        let mut expected = [String::new(), String::new(), String::new()];
        for (number, (key, action)) in steps.into_iter().enumerate() {
            let word = number.to_string();
            match action {
                0 => node.restart(),
                1 => _ = node.turn(),
                2 => node.pass(150),
                _ => {
                    node.script.failing.lock().unwrap().extend((action == 3).then(|| word.clone()));
                    node.accept(&key.to_string(), &word);
                    expected[usize::from(key)].extend([&*word, ";"]);
                }
            }
        }
        node.script.failing.lock().unwrap().clear();
        node.pass(13_000);
        // A step that was open at repeated deaths is set aside as their cause, and loses its place.
        if node.summary().aside > 0 {
            prop_assert!(restarts >= 3);
            node.order(Order::Retry(None));
            let sorted = |state: String| state.split(';').map(str::to_owned).collect::<std::collections::BTreeSet<_>>();
            let states = ["0", "1", "2"].map(|key| node.state(key));
            prop_assert_eq!(states.concat().len(), expected.concat().len());
            prop_assert_eq!(states.map(sorted), expected.map(sorted));
        } else {
            prop_assert_eq!(["0", "1", "2"].map(|key| node.state(key)), expected);
        }
        prop_assert_eq!((node.summary().parked, node.summary().troubled), (0, 0));
    }
}
