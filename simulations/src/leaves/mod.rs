//! Three members, of which one or two are hubs, and their leaves. In half of the runs one leaf is stolen.
//!
//! ```text
//!  workload ─▶ devices ⇄ leaves ⇄ hubs ⇄ member        faults strike all of them
//!                thief ──────────▶ │ watch: each frame, while the run lasts
//!                                  └─▶ judges, once everything is healed and at rest
//! ```
//! What is real: the shard, the shadow hub, the registry's table and its exchange, the shares, and the encoding of frames.
//! What is played: certificates, the admission of a link, and the tasks that join these parts in a node.

mod faults;
mod forged;
mod judges;
mod links;
mod meter;
mod registry;
mod rights;
pub mod scale;
mod site;
mod sites;
mod thief;
pub mod turns;
mod watch;
mod workload;

use faults::Faults;
use outpost_actors::shard::ShardConfig;
use outpost_shadow::Limits;
use rights::{Rights, STOLEN_SITE};
use site::Site;
use sites::Sites;
use thief::Thief;
use watch::Watch;
use workload::Workload;

use crate::Options;
use crate::clock::{MS, SECOND};
use crate::history::History;
use crate::random::Random;

const MEMBERS: usize = 3;
/// Rounds in which each leaf has a turn: a change goes up, comes down, and its confirmation goes up.
const ROUNDS: usize = 3;

/// Runs one seed: breaks things, heals them, waits for rest, and judges.
pub(crate) fn run(seed: u64, options: Options) -> History {
    let mut random = Random::new(seed, 0);
    let mut sites = build(seed, options, &mut random);
    let mut faults = Faults::new(seed, &mut sites);
    let mut workload = Workload::new(seed, &mut sites);
    sites.leaves().for_each(|leaf| sites.cut(sites.uplink(leaf)));
    (0..sites.sites.len()).for_each(|node| sites.start(node));
    for leaf in sites.leaves() {
        let is_wide = !sites.is_stolen(leaf) && random.permille(500);
        sites.set_share(0, leaf, &Rights::of(sites.name(leaf), is_wide));
    }
    if !settle(&mut sites, faults.by_turns, 1) {
        return sites.history;
    }
    if !faults.by_turns {
        sites.leaves().for_each(|leaf| sites.mend(sites.uplink(leaf)));
    }
    let ends = sites.clock.now() + random.range(6, 20) * SECOND;
    while sites.clock.now() < ends {
        workload.step(&mut sites);
        faults.step(&mut sites, &mut workload);
        sites.attack();
        sites.run_for(random.range(0, 160 * MS));
    }
    sites.history.step(sites.clock.now(), &[30], || "---- everything is healed".to_owned());
    faults.heal(&mut sites);
    if settle(&mut sites, faults.by_turns, ROUNDS) {
        workload.probe(&mut sites);
        if settle(&mut sites, faults.by_turns, ROUNDS - 1) {
            judges::judge(&mut sites, &workload);
        }
    }
    sites.history
}

fn build(seed: u64, options: Options, random: &mut Random) -> Sites {
    let (hubs, leaves, has_thief) =
        (1 + random.index(2), 2 + random.index(2), random.permille(500));
    let mut names: Vec<String> = (0..MEMBERS).map(|member| format!("cloud{member}")).collect();
    names.extend((0..leaves).map(|leaf| format!("site-{leaf}")));
    names.extend(has_thief.then(|| STOLEN_SITE.to_owned()));
    let site = |(index, name): (usize, &String)| {
        let hub = index.checked_sub(MEMBERS).map(|leaf| (leaf % hubs, &*names[leaf % hubs]));
        Site::new(index, name, hub, options.mutant.filter(|_| index < hubs), small_windows)
    };
    let history = if options.trace { History::printing() } else { History::default() };
    let mut sites = Sites::new(seed, names.iter().enumerate().map(site).collect(), history);
    (sites.mutant, sites.watch) = (options.mutant, Some(Watch::default()));
    sites.thief = has_thief.then(|| Thief::new(seed, &mut sites.sites[MEMBERS + leaves]));
    sites
}

fn small_windows(config: &mut ShardConfig, _: &mut Limits, random: u64) {
    crate::node::narrow_window(config, random);
}

/// Lets the honest leaves exchange everything, all at once or by turns. The stolen leaf stays away.
fn settle(sites: &mut Sites, by_turns: bool, rounds: usize) -> bool {
    let (stolen, honest): (Vec<usize>, Vec<usize>) =
        sites.leaves().partition(|leaf| sites.is_stolen(*leaf));
    stolen.into_iter().for_each(|leaf| sites.cut(sites.uplink(leaf)));
    if !by_turns {
        honest.into_iter().for_each(|leaf| sites.mend(sites.uplink(leaf)));
        return sites.settle();
    }
    honest.repeat(rounds).into_iter().all(|leaf| {
        sites.give_turn(leaf);
        sites.settle()
    })
}
