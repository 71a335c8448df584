//! The first half of a round on the shard: the entries of the rules that are due.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use outpost_actors::shard::{FeedEntry, FeedError, NodesView, Shard};
use outpost_model::node_time::Stamp;
use outpost_model::{NodeId, Now, Time};

use crate::held::{self, Present};
use crate::{Program, RULE_FEEDS};

/// Entries that one round reads for all rules. Further rules follow in the next round.
const ROUND_ENTRIES: usize = 2_048;

/// Bytes of entries that one round reads for one rule. The last entry may exceed them.
const READ_BYTES: usize = 256 << 10;

/// Entries that a member sends to the runner of a rule at once.
const PAGE_ENTRIES: usize = 1_024;

#[derive(Debug, Default)]
pub struct Request {
    pub(crate) wishes: Vec<Wish>,
    pub(crate) needs_nodes: bool,
    pub(crate) needs_sites: bool,
    /// An earlier commit still waits for the disk.
    pub(crate) is_disk_behind: bool,
}

#[derive(Debug)]
pub(crate) struct Wish {
    pub feed: Arc<str>,
    pub count: usize,
    /// The rule is quarantined, and only looks at the entries behind this one.
    pub looks_after: Option<u64>,
    /// The rule reads on when this receiver has room.
    pub congestion: Option<Congestion>,
    pub shared: Option<SharedWish>,
    /// The program of a rule that still needs the values which were held at its start, and the other members whose values count.
    pub starting: Option<(Arc<Program>, BTreeSet<NodeId>)>,
    pub in_stall: InStall,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum SharedWish {
    /// The number of the feed's next entry, with which the job opens.
    Start,
    /// The entries behind this number.
    Page(u64),
    /// The first entries, if the outbox for this member has room.
    Forward(NodeId),
    Nothing,
}

/// The work of a rule while the disk takes no write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum InStall {
    /// All its results need the disk.
    Waits,
    /// It takes the entries that are in memory.
    Runs,
    /// The same, unless entries wait for the disk, which its windows would lack.
    RunsInOrder,
    /// It only holds outputs at the ticks of a timer, so it does not wait for a slow disk either.
    NeedsNoDisk,
}

/// A receiver of results that is full, where `limits.queue_full` refuses publishers.
#[derive(Debug, Clone)]
pub(crate) struct Congestion {
    pub topic: String,
    /// `None`: a subscriber of the topic.
    pub feed: Option<String>,
}

#[derive(Debug)]
pub struct Input {
    /// The time of the round.
    pub time: Time,
    /// The start of the shard.
    pub(crate) started: Stamp,
    pub(crate) me: NodeId,
    /// The feeds with new entries.
    pub(crate) ready: Vec<Arc<str>>,
    pub(crate) readings: Vec<(Arc<str>, Reading)>,
    /// By the feeds of the starting rules that have no further entries.
    pub(crate) held: BTreeMap<Arc<str>, Present>,
    pub(crate) nodes: Option<NodesView>,
    /// Whether each site of this hub has a link.
    pub(crate) sites: Option<BTreeMap<NodeId, bool>>,
}

#[derive(Debug)]
pub(crate) enum Reading {
    Congested,
    Unreadable(FeedError),
    /// `is_all`: each message that was accepted up to now is among the entries, or was acknowledged.
    Entries {
        entries: Vec<FeedEntry>,
        is_all: bool,
    },
    /// The disk takes no write, and the rule waits for it.
    Stalled,
    /// Entries from memory, while the disk takes no write.
    Live {
        entries: Vec<FeedEntry>,
        is_all: bool,
    },
    /// Entries that a quarantined rule looks at.
    Waiting(Vec<FeedEntry>),
    Shared(SharedReading),
}

#[derive(Debug, Default)]
pub(crate) struct SharedReading {
    pub next_seq: Option<u64>,
    /// The number behind which the entries were read. `None`: they were not.
    pub after: Option<u64>,
    pub entries: Vec<FeedEntry>,
    pub is_all: bool,
    pub is_feed_short: bool,
    pub is_congested: bool,
}

impl Request {
    pub fn read(self, shard: &mut Shard, now: Now) -> Input {
        let time = shard.time(now);
        let started = shard.started();
        let me = shard.node();
        let ready = shard.take_ready_feeds(RULE_FEEDS);
        let nodes = self.needs_nodes.then(|| shard.nodes());
        let sites = self.needs_sites.then(|| shard.site_links());
        let mut input = Input {
            time,
            started,
            me,
            ready,
            readings: Vec::new(),
            held: BTreeMap::new(),
            nodes,
            sites,
        };
        let mut count = 0;
        for wish in self.wishes {
            if count >= ROUND_ENTRIES {
                break;
            }
            let reading = wish.read_in_any_state(shard, self.is_disk_behind);
            if let Reading::Entries { entries, .. }
            | Reading::Live { entries, .. }
            | Reading::Shared(SharedReading { entries, .. })
            | Reading::Waiting(entries) = &reading
            {
                count += entries.len();
            }
            if let (
                Some((program, members)),
                Reading::Entries { is_all: true, .. } | Reading::Shared(_),
            ) = (&wish.starting, &reading)
            {
                input.held.insert(
                    Arc::clone(&wish.feed),
                    held::present_values(program, members, shard, now, time.date),
                );
            }
            input.readings.push((wish.feed, reading));
        }
        // The turn of a rule covers its news.
        input.ready.retain(|feed| input.readings.iter().all(|(read, _)| read != feed));
        input
    }
}

impl Input {
    pub fn has_turns(&self) -> bool {
        !self.readings.is_empty()
    }

    /// Such turns need a store that shows all earlier commits.
    pub fn has_shared_turns(&self) -> bool {
        self.readings.iter().any(|(_, reading)| matches!(reading, Reading::Shared(_)))
    }

    /// The store does not show them, so these rules wait.
    pub fn stall_shared_turns(&mut self) {
        let readings = self.readings.iter_mut().map(|(_, reading)| reading);
        readings
            .filter(|it| matches!(it, Reading::Shared(_)))
            .for_each(|it| *it = Reading::Stalled);
    }
}

impl Wish {
    /// A stalled store gets one commit at a time, because the deletions of a backlog may give it room.
    fn read_in_any_state(&self, shard: &mut Shard, is_disk_behind: bool) -> Reading {
        let stored = (!is_disk_behind).then(|| self.read(shard));
        let is_idle = |reading: &Reading| match reading {
            Reading::Entries { entries, .. } => entries.is_empty(),
            _ => false,
        };
        let passes_slow_disk = is_disk_behind && self.in_stall == InStall::NeedsNoDisk;
        if !shard.is_stalled() && !passes_slow_disk {
            return stored.unwrap_or(Reading::Congested);
        }
        if self.in_stall == InStall::Waits
            || self.looks_after.is_some()
            || !stored.as_ref().is_none_or(is_idle)
        {
            return stored.unwrap_or(Reading::Stalled);
        }
        match shard.read_live(&self.feed, self.count) {
            Ok(live) if live.has_waiting && self.in_stall == InStall::RunsInOrder => {
                Reading::Stalled
            }
            Ok(live) => {
                Reading::Live { is_all: live.entries.len() < self.count, entries: live.entries }
            }
            Err(error) => Reading::Unreadable(error),
        }
    }

    fn read(&self, shard: &mut Shard) -> Reading {
        let is_congested = self.congestion.as_ref().is_some_and(|it| it.lasts(shard, &self.feed));
        if let Some(wish) = self.shared {
            let reading = SharedReading { is_congested, ..SharedReading::default() };
            return wish
                .read(&self.feed, reading, shard)
                .map_or_else(Reading::Unreadable, Reading::Shared);
        }
        if is_congested {
            return Reading::Congested;
        }
        if let Some(after) = self.looks_after {
            let entries = shard.read_feed(&self.feed, after, ROUND_ENTRIES, READ_BYTES);
            return entries.map_or_else(Reading::Unreadable, Reading::Waiting);
        }
        match shard.read_page(&self.feed, 0, self.count, READ_BYTES) {
            Ok((entries, is_all)) => {
                Reading::Entries { is_all: is_all && shard.is_feed_synced(&self.feed), entries }
            }
            Err(error) => Reading::Unreadable(error),
        }
    }
}

impl SharedWish {
    fn read(
        self,
        feed: &str,
        reading: SharedReading,
        shard: &mut Shard,
    ) -> Result<SharedReading, FeedError> {
        let after = match self {
            Self::Start => {
                let own = shard.feeds(feed).into_iter().find(|it| *it.name == *feed);
                return Ok(SharedReading {
                    next_seq: Some(own.map_or(0, |it| it.next_seq)),
                    ..reading
                });
            }
            Self::Page(after) => after,
            Self::Forward(runner) if shard.may_forward(runner) => 0,
            Self::Forward(_) | Self::Nothing => return Ok(reading),
        };
        let (entries, is_all) = shard.read_page(feed, after, PAGE_ENTRIES, READ_BYTES)?;
        let is_feed_short = shard.is_feed_short(feed);
        Ok(SharedReading { after: Some(after), entries, is_all, is_feed_short, ..reading })
    }
}

impl Congestion {
    pub fn lasts(&self, shard: &Shard, reader: &str) -> bool {
        match &self.feed {
            Some(feed) => shard.feed_refuses(feed, &self.topic),
            None => shard.refuses_topic(&self.topic, reader),
        }
    }
}

impl fmt::Display for Congestion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.feed {
            Some(feed) => write!(f, "the queue of {feed}"),
            None => write!(f, "a queue for the topic {:?}", self.topic),
        }?;
        f.write_str(" is full, and limits.queue_full refuses more")
    }
}
