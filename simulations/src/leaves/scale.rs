//! What a leaf and its hub cost with 10 leaves and with many: memory, stored bytes, bytes on the link and CPU time.
//!
//! Memory is what the cores have allocated. CPU time is that of the cores and of the encoding of frames. Neither includes
//! QUIC, TLS or a store on disk.

use std::fmt;

use outpost_actors::shard::{LocalPublish, ShardConfig};
use outpost_model::QoS;
use outpost_shadow::{Limits, ShadowKey};

use super::judges::messages::{self, Excuses};
use super::rights::Rights;
use super::site::Site;
use super::sites::Sites;
use crate::clock::{MS, Micros, SECOND};
use crate::history::{History, Published};
use crate::tally::Tally;

/// The size of the small fleet. The figures of a leaf are the mean of so many leaves in both fleets.
const FEW: usize = 10;
const HUB: usize = 0;
const BROADCASTS: usize = 50;
/// Messages that wait at each leaf when the fleet returns, and commands that wait for each leaf.
const BACKLOG: usize = 20;

#[derive(Debug, Default)]
pub struct Figures {
    pub leaves: usize,
    pub shadows: usize,
    pub hub_memory: u64,
    /// When half of the backlog of a returning fleet has arrived.
    pub hub_memory_returning: u64,
    pub hub_stored: u64,
    pub leaf_memory: u64,
    pub leaf_stored: u64,
    pub link_bytes: u64,
    /// Virtual time from the return of the fleet to its rest.
    pub return_ms: u64,
    pub return_hub_cpu_ms: u64,
    /// For one broadcast and one leaf.
    pub broadcast_leaf_ns: u64,
    pub broadcast_hub_ns: u64,
    pub violations: Vec<String>,
}

#[derive(Debug)]
pub struct Comparison {
    pub few: Figures,
    pub many: Figures,
}

impl Comparison {
    pub fn violations(&self) -> Vec<String> {
        [&self.few.violations[..], &self.many.violations].concat()
    }
}

/// Measures a fleet of 10 leaves and a fleet of `leaves`, with so many shadows at each leaf.
pub fn compare(leaves: usize, shadows: usize) -> Comparison {
    Comparison { few: measure(FEW, shadows), many: measure(leaves.max(FEW), shadows) }
}

/// One running hub with its leaves. Their links are cut.
pub(super) fn one_hub(seed: u64, leaves: usize) -> Sites {
    let leaf = |index| {
        Site::new(index, &format!("site-{index:04}"), Some((HUB, "cloud")), None, shipped_limits)
    };
    let all = [Site::new(HUB, "cloud", None, None, shipped_limits)]
        .into_iter()
        .chain((1..=leaves).map(leaf));
    let mut sites = Sites::new(seed, all.collect(), History::default());
    cut_all(&mut sites);
    (0..=leaves).for_each(|node| sites.start(node));
    sites
        .leaves()
        .for_each(|leaf| sites.set_share(HUB, leaf, &Rights::of(sites.name(leaf), false)));
    sites
}

/// The operator of such a fleet raises `limits.shadows_max`. A shard reserves 6 MB of addresses for the default number of
/// connections, and does not touch them. That would hide all differences between leaves.
fn shipped_limits(config: &mut ShardConfig, limits: &mut Limits, _: u64) {
    config.queue_full.clear();
    config.connections_max = 16;
    *limits = Limits { shadows_max: 20_000_000, ..Limits::default() };
}

fn measure(leaves: usize, shadows: usize) -> Figures {
    let mut figures = Figures { leaves, shadows: leaves * shadows, ..Figures::default() };
    let sites = &mut one_hub(1, leaves);
    sites.add_client(HUB, &["+/data".to_owned()]);
    for leaf in sites.leaves() {
        sites.add_client(leaf, &["all/#".to_owned(), format!("cmd/{}/#", sites.name(leaf))]);
    }
    super::settle(sites, false, 1);
    for thing in 0..shadows {
        sites.leaves().for_each(|leaf| update(sites, leaf, leaf, thing, "reported"));
        sites.run_for(20 * MS);
    }
    sites.settle();

    let began = leave_and_return(sites, shadows, 0);
    (figures.return_hub_cpu_ms, _) = timed(sites, |sites| _ = sites.settle());
    figures.return_hub_cpu_ms /= 1_000_000;
    figures.return_ms = (sites.last_work - began) / MS;

    let (hub_ns, leaves_ns) = timed(sites, |sites| {
        for _ in 0..BROADCASTS {
            sites.publish(Published::new(HUB, "all/notice", QoS::AtLeastOnce), None);
            sites.run_for(200 * MS);
        }
    });
    let each = (BROADCASTS * leaves) as u64;
    (figures.broadcast_hub_ns, figures.broadcast_leaf_ns) = (hub_ns / each, leaves_ns / each);
    sites.settle();

    figures.hub_stored = stored(sites, HUB);
    figures.leaf_stored = mean(|leaf| stored(sites, leaf));
    figures.link_bytes = mean(|leaf| sites.wire((HUB, leaf)).bytes);
    figures.leaf_memory = mean(|leaf| sites.weigh(leaf));
    figures.hub_memory = sites.weigh(HUB);
    sites.settle();

    leave_and_return(sites, shadows, 1);
    let events_in =
        |sites: &Sites| sites.sites[HUB].node.shard().map_or(0, |shard| shard.ledger().accepted);
    let (half, until) =
        (events_in(sites) + (leaves * BACKLOG / 2) as u64, sites.clock.now() + 60 * SECOND);
    while events_in(sites) < half && sites.clock.now() < until {
        sites.run_for(5 * MS);
    }
    figures.hub_memory_returning = sites.weigh(HUB);
    sites.settle();

    figures.violations = std::mem::take(&mut sites.history.violations);
    figures.violations.extend(
        messages::lost(sites, &Excuses::default(), &mut Tally::default()).into_iter().take(3),
    );
    figures
        .violations
        .extend(sites.leaves().filter_map(|leaf| difference(sites, leaf, shadows)).take(3));
    figures
}

/// All leaves are cut off, both sides collect a backlog, and all links are mended at once. Returns the time of that.
fn leave_and_return(sites: &mut Sites, shadows: usize, round: usize) -> Micros {
    cut_all(sites);
    sites.settle();
    for leaf in sites.leaves() {
        let name = sites.name(leaf).to_owned();
        for _ in 0..BACKLOG {
            sites.publish(Published::new(leaf, &format!("{name}/data"), QoS::AtLeastOnce), None);
            sites.publish(Published::new(HUB, &format!("cmd/{name}/do"), QoS::AtLeastOnce), None);
        }
        (round..shadows).step_by(10).for_each(|thing| update(sites, leaf, leaf, thing, "reported"));
        (round..shadows).step_by(100).for_each(|thing| update(sites, HUB, leaf, thing, "desired"));
        sites.run_for(MS);
    }
    sites.settle();
    sites.leaves().for_each(|leaf| sites.mend((HUB, leaf)));
    sites.clock.now()
}

fn cut_all(sites: &mut Sites) {
    sites.leaves().for_each(|leaf| sites.cut((HUB, leaf)));
}

fn key(sites: &Sites, leaf: usize, thing: usize) -> ShadowKey {
    ShadowKey::classic(&format!("{}-{thing:05}", sites.name(leaf)))
}

/// `node` updates a shadow of a leaf.
fn update(sites: &mut Sites, node: usize, leaf: usize, thing: usize, section: &str) {
    let topic = format!("$aws/things/{}/shadow/update", key(sites, leaf, thing).thing);
    let level = 1_000 + sites.random.range(0, 9_000);
    let payload = format!(r#"{{"state":{{"{section}":{{"level":{level},"valve":"open"}}}}}}"#);
    let publish = LocalPublish::new(topic, payload);
    sites.at(node, |site, now| site.node.shard_mut().map(|shard| shard.publish(publish, 0, now)));
}

/// The CPU time of the hub and of all leaves, in nanoseconds.
fn timed(sites: &mut Sites, work: impl FnOnce(&mut Sites)) -> (u64, u64) {
    sites.is_timed = true;
    work(sites);
    sites.is_timed = false;
    let mut times = sites.sites.iter_mut().map(|site| std::mem::take(&mut site.cpu_ns));
    (times.next().unwrap_or(0), times.sum())
}

fn mean(of_leaf: impl FnMut(usize) -> u64) -> u64 {
    (1..=FEW).map(of_leaf).sum::<u64>() / FEW as u64
}

fn stored(sites: &Sites, node: usize) -> u64 {
    sites.sites[node]
        .node
        .disk
        .rows()
        .iter()
        .map(|((_, key), value)| (key.len() + value.len()) as u64)
        .sum()
}

/// How the shadows of a leaf differ from those of the hub.
fn difference(sites: &Sites, leaf: usize, shadows: usize) -> Option<String> {
    let (Some(ours), Some(theirs)) = (sites.sites[leaf].node.hub(), sites.sites[HUB].node.hub())
    else {
        return Some(format!("{} or the hub is down", sites.name(leaf)));
    };
    if ours.stats().shadows != shadows {
        return Some(format!("{} has {} shadows", sites.name(leaf), ours.stats().shadows));
    }
    let differs = |key: &ShadowKey| {
        ours.version_and_home(key) != theirs.version_and_home(key)
            || ours.state_and_delta(key) != theirs.state_and_delta(key)
    };
    (0..shadows)
        .map(|thing| key(sites, leaf, thing))
        .find(differs)
        .map(|key| format!("SHADOW {} differs", key.thing))
}

impl Figures {
    fn rows(&self) -> [(&'static str, u64); 12] {
        [
            ("leaves", self.leaves as u64),
            ("shadows", self.shadows as u64),
            ("hub: memory at rest, bytes", self.hub_memory),
            ("hub: memory while the fleet returns", self.hub_memory_returning),
            ("hub: stored bytes", self.hub_stored),
            ("leaf: memory, bytes", self.leaf_memory),
            ("leaf: stored bytes", self.leaf_stored),
            ("leaf: bytes on its link", self.link_bytes),
            ("return: virtual ms until rest", self.return_ms),
            ("return: CPU ms of the hub", self.return_hub_cpu_ms),
            ("broadcast: CPU ns of a leaf", self.broadcast_leaf_ns),
            ("broadcast: CPU ns of the hub, a leaf", self.broadcast_hub_ns),
        ]
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for ((name, few), (_, many)) in self.few.rows().into_iter().zip(self.many.rows()) {
            let percent = (many as f64 / few.max(1) as f64 - 1.0) * 100.0;
            writeln!(f, "{name:<38}{few:>14}{many:>14}{percent:>+12.1} %")?;
        }
        Ok(())
    }
}
