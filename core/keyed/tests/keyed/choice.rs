//! The choice of the node that runs a rule once in the cluster.

use std::collections::{BTreeMap, BTreeSet};

use outpost_keyed::choice::{Announcement, Choice, Role, Traits, View};
use outpost_model::NodeId;
use proptest::prelude::*;

const RULE: u64 = 7;
const TAKEOVER_MS: u64 = 10_000;
const STEP_MS: u64 = 100;

#[test]
fn one_node_takes_a_new_rule_at_once_and_the_preferred_one_is_the_first_choice() {
    for first in 0..4 {
        let mut cluster = Cluster::new(4);
        cluster.nodes[first].traits.is_preferred = true;
        cluster.pass(3 * STEP_MS);
        assert_eq!(cluster.runners(), [first]);
        assert_eq!(cluster.takeovers, 1);
    }
}

#[test]
fn a_runner_that_restarts_in_time_keeps_the_rule_while_a_site_is_away() {
    let (mut cluster, runner) = Cluster::running(4);
    let site = (runner + 1) % 4;
    cluster.stop(site);
    cluster.stop(runner);
    cluster.pass(TAKEOVER_MS - 1_000);
    assert_eq!(cluster.runners(), [0; 0]);
    cluster.nodes[(runner + 2) % 4].traits.is_preferred = true;
    cluster.start(runner);
    cluster.pass(3 * STEP_MS);
    assert_eq!(cluster.runners(), [runner]);
    cluster.pass(60_000);
    assert_eq!((cluster.runners(), cluster.takeovers), (vec![runner], 2));
}

#[test]
fn a_lost_runner_is_replaced_and_does_not_take_the_rule_back() {
    let (mut cluster, lost) = Cluster::running(3);
    cluster.stop(lost);
    cluster.pass(TAKEOVER_MS + 3 * STEP_MS);
    let [heir] = cluster.runners()[..] else { panic!("{:?}", cluster.runners()) };
    cluster.start(lost);
    cluster.pass(60_000);
    assert_eq!((cluster.runners(), cluster.takeovers), (vec![heir], 2));
    assert_eq!(cluster.role(lost), Role::Follows(heir as u64));
}

#[test]
fn a_forgotten_or_draining_runner_is_replaced_without_a_wait() {
    let (mut cluster, runner) = Cluster::running(3);
    cluster.nodes[runner].traits.is_draining = true;
    cluster.pass(3 * STEP_MS);
    let [heir] = cluster.runners()[..] else { panic!("{:?}", cluster.runners()) };
    assert_ne!(heir, runner);
    cluster.stop(heir);
    cluster.nodes[heir].is_forgotten = true;
    cluster.pass(3 * STEP_MS);
    assert_eq!((cluster.runners(), cluster.takeovers), (vec![3 - runner - heir], 3));
}

#[test]
fn the_last_node_that_may_run_a_rule_keeps_it_while_it_drains() {
    let (mut cluster, runner) = Cluster::running(2);
    cluster.nodes[1 - runner].may_run = false;
    cluster.nodes[runner].traits.is_draining = true;
    cluster.pass(STEP_MS);
    cluster.pass(60_000);
    assert_eq!(cluster.runners(), [runner]);
    cluster.stop(runner);
    cluster.pass(TAKEOVER_MS / 2);
    assert!(!cluster.nodes[1 - runner].choice.as_ref().unwrap().is_stuck());
    cluster.pass(60_000);
    assert!(cluster.nodes[1 - runner].choice.as_ref().unwrap().is_stuck());
}

#[test]
fn each_side_of_a_cut_has_a_runner_and_the_larger_side_keeps_its_own() {
    for alone in 0..4 {
        let (mut cluster, _) = Cluster::running(4);
        for _ in 0..3 {
            cluster.nodes[alone].side = 1;
            cluster.pass(TAKEOVER_MS + 1_000);
            let mut runners = cluster.runners();
            assert!(runners.len() == 2 && runners.contains(&alone), "{runners:?}");
            runners.retain(|runner| *runner != alone);
            cluster.nodes[alone].side = 0;
            cluster.pass(3 * STEP_MS);
            assert_eq!(cluster.runners(), runners);
        }
    }
}

#[test]
fn after_a_restart_of_all_nodes_the_node_with_the_state_runs_the_rule() {
    let (mut cluster, runner) = Cluster::running(3);
    (0..3).for_each(|node| cluster.stop(node));
    cluster.nodes[(runner + 1) % 3].traits.is_preferred = true;
    for node in [runner + 1, runner + 2, runner] {
        cluster.start(node % 3);
        cluster.pass(3_000);
    }
    assert_eq!((cluster.runners(), cluster.takeovers), (vec![runner], 2));
}

#[test]
fn an_announcement_survives_its_encoding_and_other_bytes_are_no_announcement() {
    let (cluster, runner) = Cluster::running(2);
    let announcement = cluster.nodes[runner].announcement();
    assert_eq!(Announcement::from_bytes(&outpost_keyed::encode(&announcement)), announcement);
    assert_eq!(Announcement::from_bytes(b"\xff\x00"), Announcement::default());
}

proptest! {
    #[test]
    fn after_any_faults_all_nodes_follow_one_runner(
        faults in prop::collection::vec((0..5_usize, 0..6_u8, 0..130_u64), 0..25),
    ) {
        let (mut cluster, _) = Cluster::running(5);
        for (node, fault, steps) in faults {
            match fault {
                0 => cluster.stop(node),
                1 => cluster.start(node),
                2 => cluster.nodes[node].traits.is_draining ^= true,
                side => cluster.nodes[node].side = side - 3,
            }
            cluster.pass(steps * STEP_MS);
        }
        for node in 0..5 {
            cluster.nodes[node].side = 0;
            cluster.start(node);
        }
        cluster.pass(2_000);
        let runners = cluster.runners();
        let takeovers = cluster.takeovers;
        prop_assert_eq!(runners.len(), 1);
        for node in (0..5).filter(|node| *node != runners[0]) {
            prop_assert_eq!(cluster.role(node), Role::Follows(runners[0] as u64));
        }
        cluster.pass(30_000);
        prop_assert_eq!((cluster.runners(), cluster.takeovers), (runners, takeovers));
    }
}

/// Nodes whose announcements take one step to arrive.
struct Cluster {
    nodes: Vec<Node>,
    now_ms: u64,
    /// Times that a node has begun to run the rule.
    takeovers: usize,
}

#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "each is a fault of its own")]
struct Node {
    traits: Traits,
    may_run: bool,
    /// Nodes of one side reach each other.
    side: u8,
    is_stopped: bool,
    is_forgotten: bool,
    has_state: bool,
    started_ms: u64,
    choice: Option<Choice>,
}

impl Cluster {
    fn new(nodes: usize) -> Self {
        let nodes = (0..nodes).map(|_| Node { may_run: true, ..Node::default() }).collect();
        Self { nodes, now_ms: 0, takeovers: 0 }
    }

    fn running(nodes: usize) -> (Self, usize) {
        let mut cluster = Self::new(nodes);
        cluster.pass(2 * TAKEOVER_MS);
        let [runner] = cluster.runners()[..] else { panic!("{:?}", cluster.runners()) };
        (cluster, runner)
    }

    fn stop(&mut self, node: usize) {
        self.nodes[node].is_stopped = true;
        self.nodes[node].choice = None;
    }

    fn start(&mut self, node: usize) {
        if std::mem::take(&mut self.nodes[node].is_stopped) {
            self.nodes[node].started_ms = self.now_ms;
        }
    }

    fn role(&self, node: usize) -> Role {
        self.nodes[node].choice.as_ref().map_or(Role::Free, |choice| choice.part().role)
    }

    fn runners(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| matches!(self.role(*node), Role::Runs { .. })).collect()
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            self.now_ms += STEP_MS;
            let before: BTreeSet<usize> = self.runners().into_iter().collect();
            let views: Vec<_> = (0..self.nodes.len()).map(|node| self.peers_of(node)).collect();
            for ((node, peers), id) in self.nodes.iter_mut().zip(&views).zip(0..) {
                node.step(NodeId(id), peers, self.now_ms);
            }
            self.takeovers += self.runners().iter().filter(|node| !before.contains(node)).count();
        }
    }

    fn peers_of(&self, me: usize) -> BTreeMap<NodeId, Option<Announcement>> {
        let others = self.nodes.iter().enumerate();
        let others = others.filter(|(id, node)| *id != me && !node.is_forgotten);
        let reaches = |node: &Node| !node.is_stopped && node.side == self.nodes[me].side;
        others
            .map(|(id, node)| (NodeId(id as u64), reaches(node).then(|| node.announcement())))
            .collect()
    }
}

impl Node {
    fn announcement(&self) -> Announcement {
        let parts = self.choice.iter().map(|choice| (RULE, choice.part())).collect();
        Announcement { traits: self.traits, parts }
    }

    fn step(&mut self, me: NodeId, peers: &BTreeMap<NodeId, Option<Announcement>>, now_ms: u64) {
        if self.is_stopped {
            return;
        }
        let traits = self.traits;
        let started_ms = self.started_ms;
        let view = View { me, traits, peers, started_ms, takeover_ms: TAKEOVER_MS, now_ms };
        let choice = self.choice.get_or_insert_with(|| Choice::new(RULE, self.has_state, &view));
        choice.update(self.may_run, &view);
        match choice.part().role {
            Role::Runs { .. } => self.has_state = true,
            Role::Follows(_) => self.has_state = false,
            Role::Free | Role::Awaits(_) => {}
        }
    }
}
