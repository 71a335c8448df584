//! Two leaves that are online by turns exchange messages of QoS 2, while both and their hub are killed.

use std::fmt;

use outpost_model::QoS;

use super::judges::messages::{self, Excuses};
use super::scale::one_hub;
use super::sites::Sites;
use crate::clock::MS;
use crate::history::Published;
use crate::random::Random;
use crate::tally::Tally;

const LEAVES: [usize; 2] = [1, 2];
const TOPICS: usize = 8;
const TURNS_MIN: usize = 20;
/// Messages that a leaf publishes for one turn. They must fit into the queue of the receiver's session.
const TURN_MESSAGES_MAX: usize = 10_000;

#[derive(Debug)]
pub struct Exchange {
    pub acknowledged: usize,
    pub delivered: usize,
    pub turns: usize,
    /// Of the hub and of the two leaves.
    pub kills: [usize; 3],
    /// Messages that were lost, repeated or out of order.
    pub violations: Vec<String>,
}

pub fn run(seed: u64, messages: usize) -> Exchange {
    let (mut sites, mut random) = (one_hub(seed, LEAVES.len()), Random::new(seed, 0));
    for leaf in LEAVES {
        sites.add_client(leaf, &[format!("mail/{}/#", sites.name(leaf))]);
    }
    let mut is_going = super::settle(&mut sites, true, 1);
    let turns = messages.div_ceil(TURN_MESSAGES_MAX).max(TURNS_MIN);
    let mut kills = [0; 3];
    for turn in 0..turns {
        let leaf = LEAVES[turn % 2];
        let (from, to) = (sites.name(leaf).to_owned(), sites.name(LEAVES[1 - turn % 2]).to_owned());
        for number in messages * turn / turns..messages * (turn + 1) / turns {
            let topic = format!("mail/{to}/{from}/{}", number % TOPICS);
            sites.publish(Published::new(leaf - 1, &topic, QoS::ExactlyOnce), None);
        }
        sites.give_turn(leaf);
        for victim in [0, leaf, random.index(3)] {
            wait_for_link(&mut sites, leaf);
            sites.run_for(random.range(0, 200 * MS));
            kills[victim] += usize::from(sites.sites[victim].node.is_up());
            sites.crash(victim, "kill");
        }
        // Every third turn ends with messages still on their way.
        wait_for_link(&mut sites, leaf);
        is_going = is_going && (turn % 3 == 2 || sites.settle());
    }
    if is_going && super::settle(&mut sites, true, 2) {
        let excuses = Excuses::default();
        let found = [messages::lost, messages::deliveries]
            .map(|judge| judge(&sites, &excuses, &mut Tally::default()));
        sites.history.violations.extend(found.concat());
    }
    let acknowledged = sites.history.publishes.iter().filter(|it| it.acked.is_some()).count();
    let delivered = sites.history.deliveries.len();
    Exchange { acknowledged, delivered, turns, kills, violations: sites.history.violations }
}

/// A kill should strike while messages cross. A link that stays down shows at the end, as a lack of rest.
fn wait_for_link(sites: &mut Sites, leaf: usize) {
    for _ in 0..1_000 {
        if !sites.is_linked(0, leaf) {
            sites.run_for(10 * MS);
        }
    }
}

impl fmt::Display for Exchange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { acknowledged, delivered, turns, kills: [hub, first, second], violations } = self;
        writeln!(
            f,
            "{acknowledged} messages acknowledged and {delivered} delivered in {turns} turns"
        )?;
        writeln!(f, "kills: {hub} of the hub, {first} and {second} of the leaves")?;
        write!(f, "{} lost, repeated or out of order", violations.len())
    }
}
