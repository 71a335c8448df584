//! The code of a job leaves the nodes and comes back, in each order.

use outpost_keyed::{Needs, Standing};

use crate::model::{Cluster, TAKEOVER_MS, id};

const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];

#[test]
fn a_rollback_in_any_order_loses_no_message() {
    for (out, back) in ORDERS.into_iter().flat_map(|out| ORDERS.map(|back| (out, back))) {
        for pause_ms in [0, 3 * TAKEOVER_MS] {
            let mut cluster = Cluster::running(3, Needs::Half);
            for (node, keeps) in
                out.map(|it| (it, false)).into_iter().chain(back.map(|it| (it, true)))
            {
                (0..3).for_each(|source| cluster.publish(source));
                cluster.pass(pause_ms);
                cluster.deploy(node, keeps);
            }
            cluster.pass(3 * TAKEOVER_MS);
            assert_eq!(cluster.check_end(), Ok(()), "{out:?} {back:?} {pause_ms}");
        }
    }
}

#[test]
fn a_copy_that_lacks_no_message_still_waits_for_the_last_keeper() {
    let mut cluster = Cluster::running(3, Needs::Half);
    for node in 0..3 {
        cluster.deploy(node, false);
        cluster.pass(3 * TAKEOVER_MS);
    }
    cluster.deploy(0, true);
    cluster.pass(3 * TAKEOVER_MS);
    assert_eq!(cluster.job(0).standing(), Standing::Outdated(id(2)));
    // The others learn of the code before the node speaks.
    cluster.deploy(2, true);
    cluster.kill(2);
    cluster.pass(3 * TAKEOVER_MS);
    assert_eq!(cluster.job(0).standing(), Standing::Outdated(id(2)));
    assert_eq!(cluster.check_end(), Ok(()));
    assert_eq!(cluster.runners(), [2]);
}

#[test]
fn no_state_begins_while_a_canary_that_was_rolled_back_has_one() {
    for is_away in [false, true] {
        let mut cluster = Cluster::new(3);
        (0..3).for_each(|node| cluster.nodes[node].keeps = node == 0);
        (0..3).for_each(|node| cluster.start(node));
        cluster.publish(0);
        cluster.pass(3 * TAKEOVER_MS);
        cluster.deploy(0, false);
        if is_away {
            cluster.kill(0);
        }
        (1..3).for_each(|node| cluster.deploy(node, true));
        cluster.publish(1);
        cluster.pass(3 * TAKEOVER_MS);
        assert_eq!(cluster.job(1).standing(), Standing::Outdated(id(0)));
        cluster.deploy(0, true);
        cluster.pass(3 * TAKEOVER_MS);
        assert_eq!(cluster.check_end(), Ok(()));
    }
}

#[test]
fn a_runner_that_dies_and_returns_without_the_code_holds_up_nobody() {
    for hops in 0..9 {
        let mut cluster = Cluster::running(3, Needs::Half);
        (0..3).for_each(|source| cluster.publish(source));
        (0..hops).for_each(|_| _ = cluster.hop());
        cluster.deploy(0, false);
        assert_eq!(cluster.check_end(), Ok(()), "{hops}");
    }
}

#[test]
fn the_copy_of_a_node_that_was_alone_and_now_forwards_holds_up_nobody() {
    let mut cluster = Cluster::new(2);
    cluster.nodes[1].keeps = false;
    cluster.start(0);
    cluster.pass(3 * TAKEOVER_MS);
    cluster.nodes[0].keeps = false;
    cluster.deploy(1, true);
    cluster.publish(0);
    cluster.pass(3 * TAKEOVER_MS);
    assert_eq!((cluster.runners(), cluster.list(1)), (vec![1], vec![0]));
}
