//! The history of shadows: author, node, replaced value and conflicts.

use crate::support::Net;
use outpost_shadow::{Change, Limits, RequestKind, ShadowKey, What};
use serde_json::json;

fn limits(all: usize, each: usize) -> Limits {
    Limits { history_max: all, history_each_max: each, ..Limits::default() }
}

fn write(net: &mut Net, node: usize, client: &str, key: &ShadowKey, body: &serde_json::Value) {
    let now = net.now(node);
    let body = body.to_string();
    let client = Some(client.to_owned());
    let service = &mut net.nodes[node].service;
    service.handle_request(key.clone(), RequestKind::Update, body.as_bytes(), 1, client, now);
    net.drain(node);
    net.settle();
    net.now_ms += 1_000;
}

/// Path, new value and replaced value.
fn told(change: &Change) -> (String, Option<&str>, Option<&str>) {
    (change.path.join("."), change.replaced.as_deref(), change.value.as_deref())
}

#[test]
fn a_write_says_who_when_and_what_it_replaced_and_survives_a_crash() {
    let mut net = Net::new(1, &limits(100, 10));
    let key = ShadowKey::classic("lamp");
    write(&mut net, 0, "app", &key, &json!({"state": {"desired": {"a": {"x": 1, "y": 2}}}}));
    write(
        &mut net,
        0,
        "lamp-1",
        &key,
        &json!({"state": {"desired": {"a": 5}, "reported": {"b": 1}}}),
    );
    // Repeating it changes no value.
    write(&mut net, 0, "lamp-1", &key, &json!({"state": {"reported": {"b": 1}}}));
    net.ask(0, &key, RequestKind::Delete, b"", None);
    net.settle();
    for crashed in [false, true] {
        if crashed {
            net.crash(0);
        }
        let history = net.nodes[0].service.history(&key, 10);
        let whats: Vec<What> = history.iter().map(|entry| entry.what).collect();
        assert_eq!(whats, [What::Deleted, What::Written, What::Written]);
        let second = &history[1];
        assert_eq!((second.version, second.client.as_deref()), (2, Some("lamp-1")));
        assert_eq!(second.at_ms, 1_700_000_001_000);
        let mut changes: Vec<_> = second.changes.iter().map(told).collect();
        changes.sort();
        assert_eq!(
            changes,
            [
                ("desired.a".to_owned(), None, Some("5")),
                ("desired.a.x".to_owned(), Some("1"), None),
                ("desired.a.y".to_owned(), Some("2"), None),
                ("reported.b".to_owned(), None, Some("1")),
            ]
        );
        assert!(second.changes.iter().all(|change| !change.conflict));
    }
}

#[test]
fn a_client_of_another_node_is_known_where_it_asked() {
    let mut net = Net::meshed(2, &limits(100, 10));
    let key = ShadowKey::classic("lamp");
    write(&mut net, 0, "app", &key, &json!({"state": {"desired": {"a": 1}}}));
    write(&mut net, 1, "phone", &key, &json!({"state": {"desired": {"a": 2}}}));
    let home = &net.nodes[0].service.history(&key, 1)[0];
    assert_eq!((home.what, home.client.as_deref()), (What::Written, None));
    assert_eq!(home.from, Some(net.nodes[1].id.to_string()), "a client of that node");
    let there = &net.nodes[1].service.history(&key, 1)[0];
    assert_eq!((there.what, there.client.as_deref()), (What::Merged, Some("phone")));
    assert_eq!(there.changes[0].node, net.nodes[0].id.to_string(), "decided at home");
}

#[test]
fn both_sides_of_a_partition_know_of_the_conflict() {
    let mut net = Net::meshed(2, &limits(100, 10));
    let key = ShadowKey::classic("lamp");
    write(&mut net, 0, "app", &key, &json!({"state": {"desired": {"a": 1, "b": 1}}}));
    net.cut(0, 1);
    write(&mut net, 0, "app", &key, &json!({"state": {"desired": {"a": 2}, "reported": {"r": 1}}}));
    write(&mut net, 1, "phone", &key, &json!({"state": {"desired": {"a": 3, "b": 2}}}));
    net.connect(0, 1);
    net.settle();
    net.assert_equal("after the heal");

    let loser = net.nodes[0].service.why(&key, &["desired".into(), "a".into()], 10).remove(0);
    assert_eq!((loser.value.as_deref(), loser.node), (Some("3"), net.nodes[1].id.to_string()));
    let merged = &loser.history[0];
    assert_eq!(merged.what, What::Merged);
    let change = merged.changes.iter().find(|c| c.path == ["desired", "a"]).expect("it changed");
    assert_eq!((change.replaced.as_deref(), change.conflict), (Some("2"), true));
    let other = merged.changes.iter().find(|c| c.path == ["desired", "b"]).expect("it changed");
    assert!(!other.conflict, "only one side wrote it: {other:?}");

    let winner = net.nodes[1].service.why(&key, &["desired".into(), "a".into()], 10).remove(0);
    let kept = winner.history.iter().find(|e| e.what == What::Kept).expect("it is told there too");
    let change = &kept.changes[0];
    assert_eq!((change.replaced.as_deref(), change.value.as_deref()), (Some("2"), Some("3")));
    assert!(change.conflict);
    let apart = winner.history.iter().find(|e| e.what == What::WrittenApart).expect("the write");
    assert_eq!(apart.client.as_deref(), Some("phone"));
}

#[test]
fn the_history_is_bounded_for_each_shadow_and_for_all_also_on_disk() {
    let mut net = Net::new(1, &limits(20, 5));
    for round in 0..40 {
        for thing in ["a", "b", "c", "d", "e", "f"] {
            let body = json!({"state": {"reported": {"n": round}}});
            write(&mut net, 0, "app", &ShadowKey::classic(thing), &body);
        }
    }
    let rows = |net: &Net| net.nodes[0].disk.rows().keys().filter(|key| key[0] == b'H').count();
    let count =
        |net: &Net, thing| net.nodes[0].service.history(&ShadowKey::classic(thing), 100).len();
    let all: usize = ["a", "b", "c", "d", "e", "f"].iter().map(|thing| count(&net, thing)).sum();
    assert_eq!((all, rows(&net)), (20, 2), "blocks of 16");
    for round in 100..140 {
        let body = json!({"state": {"reported": {"n": round}}});
        write(&mut net, 0, "app", &ShadowKey::classic("a"), &body);
    }
    assert_eq!(count(&net, "a"), 5);
    assert!(count(&net, "f") > 0, "a busy shadow does not crowd the others out");
    net.crash(0);
    assert_eq!((count(&net, "a"), rows(&net) <= 4), (5, true));
    let newest = &net.nodes[0].service.history(&ShadowKey::classic("a"), 1)[0];
    assert_eq!(newest.changes[0].value.as_deref(), Some("139"));
}

#[test]
fn a_limit_that_was_lowered_holds_for_what_is_on_disk() {
    for left in [3, 0] {
        let mut net = Net::new(1, &limits(100, 50));
        let key = ShadowKey::classic("lamp");
        for round in 0..20 {
            write(&mut net, 0, "app", &key, &json!({"state": {"desired": {"a": round}}}));
        }
        net.set_limits(&limits(left, 50));
        net.crash(0);
        net.tick(0);
        net.settle();
        let rows = net.nodes[0].disk.rows().keys().filter(|key| key[0] == b'H').count();
        assert_eq!((net.nodes[0].service.history(&key, 100).len(), rows), (left, left.min(1)));
    }
}

#[test]
fn without_room_nothing_is_remembered_and_nothing_written() {
    let mut net = Net::new(1, &limits(0, 5));
    let key = ShadowKey::classic("lamp");
    write(&mut net, 0, "app", &key, &json!({"state": {"desired": {"a": 1}}}));
    assert!(net.nodes[0].service.history(&key, 10).is_empty());
    assert!(!net.nodes[0].disk.rows().keys().any(|key| key[0] == b'H'));
    let why = net.nodes[0].service.why(&key, &[], 10);
    assert_eq!((why.len(), why[0].value.as_deref()), (1, Some("1")), "the stamp still tells");
}

#[test]
fn a_conflict_is_the_same_at_every_node_until_its_key_is_written_again() {
    let mut net = Net::meshed(3, &limits(100, 4));
    let key = ShadowKey::classic("lamp");
    let desire = |net: &mut Net, node, desired| {
        write(net, node, "app", &key, &json!({"state": {"desired": desired}}))
    };
    let why = |net: &Net, node: usize| {
        net.nodes[node].service.why(&key, &["desired".into(), "a".into()], 9).remove(0)
    };
    desire(&mut net, 0, json!({"a": 1}));
    (1..3).for_each(|node| net.cut(0, node));
    desire(&mut net, 1, json!({"a": 2}));
    desire(&mut net, 0, json!({"a": 3}));
    net.connect(0, 1);
    net.settle();
    let flags: Vec<bool> = why(&net, 2).history.iter().map(|it| it.changes[0].conflict).collect();
    assert_eq!(flags, [true, false, false], "at a node that only got both writes");
    (0..70).for_each(|number| desire(&mut net, 0, json!({ "other": number })));
    for node in 0..3 {
        net.crash(node);
        let reason = why(&net, node);
        let rivals: Vec<_> = reason.rivals.iter().map(|it| (&*it.value, it.node.clone())).collect();
        assert_eq!(
            (reason.value.as_deref(), rivals),
            (Some("3"), vec![("2", net.nodes[1].id.to_string())])
        );
    }
    net.connect_all();
    net.settle();
    desire(&mut net, 2, json!({"a": 3}));
    assert!((0..3).all(|node| why(&net, node).rivals.is_empty()));
    desire(&mut net, 0, json!(null));
    let removed = why(&net, 1);
    assert_eq!((removed.value, removed.node), (None, net.nodes[0].id.to_string()));
}

#[test]
fn the_entries_of_release_0_3_move_into_blocks() {
    let row = json!({"thing": "lamp", "name": null, "at_ms": 9, "version": 2, "what": "merged", "client": "app",
        "from": "00000000000000a7", "left_out": 1, "changes": [
            {"path": ["desired", "a", "x"], "value": "1", "written_ms": 8, "node": "00000000000000a7", "replaced": null, "conflict": true},
            {"path": ["reported", "b"], "value": null, "written_ms": 9, "node": "unknown", "replaced": "2", "conflict": false}]});
    let expected: outpost_shadow::Entry = serde_json::from_value(row.clone()).unwrap();
    let mut net = Net::new(1, &limits(100, 10));
    let key = ShadowKey::classic("lamp");
    let row_key = b"h\0\0\0\0\0\0\0\x05".to_vec();
    net.nodes[0].service.load_row(&row_key, row.to_string().as_bytes()).unwrap();
    let now = net.now(0);
    net.nodes[0].service.handle_tick(now);
    let effects = std::iter::from_fn(|| net.nodes[0].service.poll_effect());
    let rows = effects.flat_map(|effect| match effect {
        outpost_shadow::Effect::Commit { rows, .. } => rows,
        outpost_shadow::Effect::Now(_) => Vec::new(),
    });
    let rows: Vec<_> = rows.collect();
    assert!(rows.contains(&(row_key, None)), "the old row is deleted");
    let mut again = Net::new(1, &limits(100, 10));
    for (row_key, row) in rows.iter().filter(|(key, _)| key[0] == b'H') {
        again.nodes[0].service.load_row(row_key, row.as_ref().unwrap()).unwrap();
    }
    assert_eq!(again.nodes[0].service.history(&key, 10), [expected]);
}
