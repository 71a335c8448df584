//! Many cores under one virtual clock: nodes, their disks, links and devices in one thread, with every fault drawn
//! from a seed. The same seed gives the same run, to the last byte.
//!
//! ```text
//!  workload ─▶ clients ⇄ bytes ⇄ Node(Shard, ShadowService, Disk) ⇄ frames ⇄ Node …      faults strike all of them
//!                 └──────────── history ◀───── versions ─────────┘
//!                                  └─▶ the judge and the checkers, once everything is healed and at rest
//! ```
//! What is real: the shard, the shadow service, the rule engine, the MQTT codec, the peers' protocol, the memory store. What is played: sockets,
//! QUIC, disks, clocks and threads.

pub mod checkers;
pub mod client;
pub mod clock;
pub mod disk;
pub mod faults;
pub mod fleet;
pub mod history;
mod judged;
pub mod leaves;
mod lines;
pub mod links;
pub mod maintain;
mod mesh;
pub mod moved;
pub mod network;
pub mod node;
pub mod profile;
mod queued;
pub mod random;
pub mod restoring;
pub mod roaming;
pub mod rules;
mod schedule;
mod stages;
mod stalls;
pub mod tally;
pub mod topology;
pub mod workload;
pub mod world;

use std::collections::BTreeMap;

use tally::Tally;
use world::World;

/// One in so many seeds of line 5 has leaves, whose hub starts from its copy.
const HUB_RECOVERY_EVERY: u64 = 25;

/// A bug planted in the driver's part, to prove that the checkers see it. The cores stay as they are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// The driver reports batches as synced before they are.
    AcksBeforeSync,
    /// Answers and frames of the hub leave before their rows are durable.
    ShadowBeforeSync,
    /// After a crash the disk is empty.
    DiskKeepsNothing,
    /// A crash loses the cursors of peers, so events are accepted twice.
    CursorsLost,
    OutboxLost,
    SubscriptionsLost,
    /// After a crash the QoS 2 packet ids of clients are forgotten.
    ReceivedIdsLost,
    /// A live link occasionally loses an event.
    EventsVanish,
    /// A live link occasionally loses a shadow frame.
    ShadowFramesVanish,
    LanesReorder,
    /// A retained slot gets the receiver's wall clock as its stamp.
    RetainedByWallClock,
    /// A live link occasionally loses a retained change.
    RetainedVanishes,
    /// An event arrives without the names of the share groups it is for.
    ShareNamesLost,
    /// Each node that gets an event serves all share groups with it.
    SharesEverywhere,
    /// A relay occasionally loses an event.
    RelayLoses,
    /// A message crosses a link once for each node behind it.
    RepeatsInFull,
    /// A crash loses the state of rules, but not their cursors.
    RuleStateLost,
    /// An orderly stop ends the process without telling the shard.
    StopIsSilent,
    /// Nodes do not hear of each other's connections.
    ConnectionsUnannounced,
    /// A crash loses the wills.
    WillsLost,
    /// The disk of a leaving node is deleted as soon as its clients are gone.
    LeavesEarly,
    /// An I/O thread closes a connection while bytes for it are unwritten.
    CloseOvertakes,
    /// An I/O thread takes the newest batch of the shard first.
    BatchesReorder,
    /// An I/O thread reads more than its credit.
    CreditIgnored,
    /// A move occasionally loses a queued delivery.
    MoveLoses,
    /// A move brings a message again that the client has had.
    MoveRepeats,
    /// A move swaps neighbours in the queue.
    MoveReorders,
    /// A hub is given a share that lets all topics and shadows go down.
    HubSendsEverything,
    /// A hub is given a share that lets all topics come up.
    HubTakesEverything,
    /// A hub does not learn that a share has shrunk.
    ShrinkingIgnored,
    /// A hub publishes the messages of its leaves again as its own.
    HubEchoes,
    /// A message loses its expiry on the way to a hub.
    ExpiryLost,
    /// The removal of a retained message does not reach a leaf.
    RemovalsVanish,
    /// A hub replicates its registry to a leaf as to a member.
    RegistryUnfiltered,
}

impl Mutant {
    /// All of them, with the name the command line uses.
    pub const ALL: [(&'static str, Self); 27] = [
        ("acks-before-sync", Self::AcksBeforeSync),
        ("shadow-before-sync", Self::ShadowBeforeSync),
        ("disk-keeps-nothing", Self::DiskKeepsNothing),
        ("cursors-lost", Self::CursorsLost),
        ("outbox-lost", Self::OutboxLost),
        ("subscriptions-lost", Self::SubscriptionsLost),
        ("received-ids-lost", Self::ReceivedIdsLost),
        ("events-vanish", Self::EventsVanish),
        ("shadow-frames-vanish", Self::ShadowFramesVanish),
        ("lanes-reorder", Self::LanesReorder),
        ("retained-by-wall-clock", Self::RetainedByWallClock),
        ("retained-vanishes", Self::RetainedVanishes),
        ("share-names-lost", Self::ShareNamesLost),
        ("shares-everywhere", Self::SharesEverywhere),
        ("relay-loses", Self::RelayLoses),
        ("repeats-in-full", Self::RepeatsInFull),
        ("rule-state-lost", Self::RuleStateLost),
        ("stop-is-silent", Self::StopIsSilent),
        ("connections-unannounced", Self::ConnectionsUnannounced),
        ("wills-lost", Self::WillsLost),
        ("leaves-early", Self::LeavesEarly),
        ("close-overtakes", Self::CloseOvertakes),
        ("batches-reorder", Self::BatchesReorder),
        ("credit-ignored", Self::CreditIgnored),
        ("move-loses", Self::MoveLoses),
        ("move-repeats", Self::MoveRepeats),
        ("move-reorders", Self::MoveReorders),
    ];

    /// The bugs that runs with leaves can have. They are planted in the hubs.
    pub const OF_HUBS: [(&'static str, Self); 10] = [
        ("acks-before-sync", Self::AcksBeforeSync),
        ("cursors-lost", Self::CursorsLost),
        ("outbox-lost", Self::OutboxLost),
        ("hub-sends-everything", Self::HubSendsEverything),
        ("hub-takes-everything", Self::HubTakesEverything),
        ("shrinking-ignored", Self::ShrinkingIgnored),
        ("hub-echoes", Self::HubEchoes),
        ("expiry-lost", Self::ExpiryLost),
        ("removals-vanish", Self::RemovalsVanish),
        ("registry-unfiltered", Self::RegistryUnfiltered),
    ];

    /// The bugs for runs with leaves, or for all other runs.
    pub fn all(has_leaves: bool) -> &'static [(&'static str, Self)] {
        if has_leaves { &Self::OF_HUBS } else { &Self::ALL }
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Options {
    pub trace: bool,
    /// Draws only the faults of this line of the contract, from 1 to 7. It cannot be combined with the modes below.
    pub line: Option<u8>,
    /// Clients reconnect at other nodes. When off, this has no effect on a seed's run.
    pub roam: bool,
    /// Disks are restored and copied. When off, this has no effect on a seed's run.
    pub restore: bool,
    /// Nodes relay for each other, in the seed's [`topology::Topology`].
    pub relay: bool,
    /// Each node runs rules. When off, this has no effect on a seed's run.
    pub rules: bool,
    /// An operator stops, drains and destroys nodes, and the cluster is compared with one broker. When off, this has no effect
    /// on a seed's run. It cannot be combined with `restore`, `relay` or `rules`.
    pub maintain: bool,
    /// Clients reach their shard through the queues of I/O threads. When off, this has no effect on a seed's run. It cannot
    /// be combined with `maintain`.
    pub queued: bool,
    /// Nodes keep only a few waiting messages in memory, as if each backlog had millions.
    pub paged: bool,
    /// Two or three [`leaves`] join the members. When off, this has no effect on a seed's run. It cannot be combined with `relay`,
    /// `rules` or `queued`.
    pub leaves: bool,
    /// Overrides the number of nodes.
    pub nodes: Option<usize>,
    pub mutant: Option<Mutant>,
}

impl Options {
    /// The command that shows a run again.
    pub fn replay_command(&self, seed: u64) -> String {
        let modes = [
            ("--roam", self.roam),
            ("--restore", self.restore),
            ("--relay", self.relay),
            ("--rules", self.rules),
            ("--maintain", self.maintain),
            ("--queued", self.queued),
            ("--paged", self.paged),
            ("--leaves", self.leaves),
        ];
        let mut words = vec![format!("cargo sim --replay {seed} --trace")];
        words.extend(self.line.map(|line| format!("--line {line}")));
        words.extend(modes.iter().filter(|(_, is_on)| *is_on).map(|(flag, _)| (*flag).to_owned()));
        words.extend(self.nodes.map(|nodes| format!("--nodes {nodes}")));
        let mutant =
            Mutant::all(self.leaves).iter().find(|(_, mutant)| Some(*mutant) == self.mutant);
        words.extend(mutant.map(|(name, _)| format!("--mutant {name}")));
        words.join(" ")
    }
}

#[derive(Debug, Clone)]
pub struct Outcome {
    pub violations: Vec<String>,
    pub hash: u64,
    pub steps: u64,
    pub faults: BTreeMap<&'static str, u64>,
    /// Messages published, and delivered.
    pub messages: (usize, usize),
    pub tally: Tally,
}

/// Runs one seed: breaks things, heals them, waits for rest, and checks.
pub fn run(seed: u64, options: Options) -> Outcome {
    if options.line == Some(7) {
        return leaves::hubs::run_line(seed, options.trace);
    }
    if options.line == Some(5) && seed % HUB_RECOVERY_EVERY == HUB_RECOVERY_EVERY - 1 {
        return leaves::hubs::run_recovery(seed, options.trace);
    }
    let mut world = World::new(
        seed,
        Options { maintain: options.maintain || options.line.is_some(), ..options },
    );
    if let Some(line) = options.line {
        lines::play(&mut world, seed, line);
    }
    world.run();
    Outcome::of(world)
}

impl Outcome {
    fn of(World { history, .. }: World) -> Self {
        Self {
            hash: history.hash(),
            steps: history.steps,
            faults: history.faults,
            messages: (history.publishes.len(), history.deliveries.len()),
            violations: history.violations,
            tally: history.tally,
        }
    }
}
