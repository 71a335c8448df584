//! The time up to which the messages of each node have reached a rule. A window closes when its sources have passed its end.
//!
//! ```text
//!  the node is           it has reached
//!  away                  its last message, until the wait is over
//!  sending a backlog     the last message of that backlog
//!  up to date            its last message, and at least the time five seconds ago
//! ```
//! Links do not report their backlog, so a node counts as sending one while its messages arrive late. Topics without a backlog
//! overtake the others, so a fresh message does not end that state. Times are dates, at the arrival of an entry.

use std::collections::BTreeMap;

use outpost_rule_sql::Sources;

/// Time that a window of several nodes, or of a shared rule, waits for a member that is away, if `rules.backlog_wait_s` is not less. The backlog of that
/// node then gives second results (`outpost_rules_windows_incomplete_total`). Higher: one lost site delays the results of all.
pub const SHARED_WINDOW_WAIT_MS_MAX: u64 = 60_000;

/// A message that takes longer from its node is part of a backlog.
const TRANSIT_MS: u64 = 1_000;

/// A backlog has ended after this time without a late message. A cut link with traffic is noticed within this time too.
const QUIET_MS: u64 = 5_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Link {
    pub is_up: bool,
    /// The time at which this node has first seen the link in this state.
    pub since_ms: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Progress(BTreeMap<u64, Sender>);

#[derive(Debug, Default, Clone, Copy)]
struct Sender {
    reached_ms: u64,
    behind_until_ms: u64,
}

/// The other nodes, and the waits of one rule.
pub(crate) struct Waits<'a> {
    pub links: &'a BTreeMap<u64, Link>,
    /// A site is awaited only by the windows that have its messages alone.
    pub sites: &'a BTreeMap<u64, Link>,
    /// The link of a source that is in neither list, if it may be a site of an absent hub.
    pub unlisted: &'a dyn Fn(u64) -> Option<Link>,
    /// The rule gets the messages of other nodes.
    pub reads_cluster: bool,
    /// Any node may have messages for any group: the rule has one group, or this node has just started.
    pub is_shared: bool,
    /// The longest wait for a node that is away.
    pub away_ms: &'a dyn Fn(u64) -> u64,
}

impl Link {
    pub fn observe(links: &mut BTreeMap<u64, Self>, node: u64, is_up: bool, wall_ms: u64) {
        let link = links.entry(node).or_insert(Self { is_up, since_ms: wall_ms });
        if link.is_up != is_up || link.since_ms > wall_ms {
            *link = Self { is_up, since_ms: wall_ms };
        }
    }
}

impl Waits<'_> {
    fn link_of_only_source(&self, node: u64) -> Option<Link> {
        let listed = self.links.get(&node).or_else(|| self.sites.get(&node));
        listed.copied().or_else(|| (self.unlisted)(node))
    }

    fn shared_away_ms(&self, node: u64) -> u64 {
        SHARED_WINDOW_WAIT_MS_MAX.min((self.away_ms)(node))
    }
}

impl Progress {
    pub fn handle_message(
        &mut self,
        node: u64,
        wall_ms: u64,
        arrived_ms: u64,
        link: Option<&Link>,
    ) {
        let sender = self.0.entry(node).or_default();
        if arrived_ms > wall_ms + TRANSIT_MS {
            sender.behind_until_ms = arrived_ms + QUIET_MS;
        } else if sender.is_behind(link, arrived_ms) {
            return;
        }
        sender.reached_ms = wall_ms.saturating_sub(TRANSIT_MS);
    }

    /// A member has more entries than it has sent.
    pub fn handle_backlog(&mut self, node: u64, now_ms: u64) {
        self.0.entry(node).or_default().behind_until_ms = now_ms + QUIET_MS;
    }

    pub fn follow_step(&mut self, by_ms: i64) {
        for sender in self.0.values_mut() {
            sender.reached_ms = sender.reached_ms.saturating_add_signed(by_ms);
            sender.behind_until_ms = sender.behind_until_ms.saturating_add_signed(by_ms);
        }
    }

    /// For a rule that has come to the entries of `arrived_ms`, and may lack those of the last `lag_ms`. A site that is up to date
    /// now may have linked after that place in the queue, and its backlog then lies further down.
    pub fn reached_in_queue_ms(
        &self,
        sources: Sources,
        (arrived_ms, lag_ms): (u64, u64),
        now_ms: u64,
        waits: &Waits<'_>,
    ) -> u64 {
        let by_now_ms = self.reached_ms(sources, now_ms, waits).saturating_sub(lag_ms);
        let place_ms = arrived_ms.min(now_ms.saturating_sub(lag_ms));
        match sources {
            Sources::Node(node) if place_ms < now_ms && waits.sites.contains_key(&node) => {
                let link = waits.sites.get(&node);
                by_now_ms.min(self.of_node(node, link, place_ms, (waits.away_ms)(node)))
            }
            _ => by_now_ms,
        }
    }

    fn reached_ms(&self, sources: Sources, now_ms: u64, waits: &Waits<'_>) -> u64 {
        let own_ms = match sources {
            Sources::Node(node) => {
                let link = waits.link_of_only_source(node);
                self.of_node(node, link.as_ref(), now_ms, (waits.away_ms)(node))
            }
            Sources::Local | Sources::Several => now_ms,
        };
        let is_open = waits.reads_cluster && !waits.links.is_empty();
        let is_shared = sources == Sources::Several || is_open && waits.is_shared;
        let nodes =
            waits.links.keys().filter(|_| is_open).chain(self.0.keys()).filter(|_| is_shared);
        let others = nodes.map(|node| {
            self.of_node(*node, waits.links.get(node), now_ms, waits.shared_away_ms(*node))
        });
        others
            .fold(own_ms.min(now_ms.saturating_sub(if is_open { TRANSIT_MS } else { 0 })), u64::min)
    }

    /// A node that may still hold messages for a window of these sources, and that is no longer awaited.
    pub fn absent(&self, sources: Sources, now_ms: u64, waits: &Waits<'_>) -> Option<u64> {
        let is_given_up = |link: Option<Link>, wait_ms| {
            link.is_some_and(|it| !it.is_up && now_ms >= it.since_ms.saturating_add(wait_ms))
        };
        match sources {
            Sources::Local => None,
            Sources::Node(node) => {
                is_given_up(waits.link_of_only_source(node), (waits.away_ms)(node)).then_some(node)
            }
            Sources::Several => self.0.keys().copied().find(|node| {
                is_given_up(waits.links.get(node).copied(), waits.shared_away_ms(*node))
            }),
        }
    }

    fn of_node(&self, node: u64, link: Option<&Link>, now_ms: u64, wait_ms: u64) -> u64 {
        let sender = self.0.get(&node).copied().unwrap_or_default();
        let silent_ms = match link {
            Some(Link { is_up: false, since_ms }) => {
                let is_over = now_ms >= since_ms.saturating_add(wait_ms);
                if is_over { now_ms } else { 0 }
            }
            // An entry from before the link tells nothing about the messages that the link will bring.
            Some(link) if now_ms < link.since_ms => 0,
            _ if sender.is_behind(link, now_ms) => 0,
            Some(_) => now_ms.saturating_sub(QUIET_MS),
            // This node, or one that is forgotten.
            None => now_ms.saturating_sub(TRANSIT_MS),
        };
        sender.reached_ms.max(silent_ms)
    }
}

impl Sender {
    fn is_behind(self, link: Option<&Link>, now_ms: u64) -> bool {
        // A clock that was set back must not lengthen the state.
        let is_recent =
            |until_ms: u64| (until_ms.saturating_sub(QUIET_MS)..until_ms).contains(&now_ms);
        is_recent(self.behind_until_ms)
            || link.is_some_and(|link| is_recent(link.since_ms + QUIET_MS))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SITE: u64 = 7;
    const HOUR_MS: u64 = 3_600_000;

    #[test]
    fn the_windows_of_a_site_wait_for_it_and_follow_its_backlog() {
        let mut progress = Progress::default();
        let site = Sources::Node(SITE);
        let up = Link { is_up: true, since_ms: 0 };
        let away = Link { is_up: false, since_ms: 103_000 };
        progress.handle_message(SITE, 100_000, 100_020, Some(&up));
        assert_eq!(reached(&progress, site, up, 100_020), 99_000);
        assert_eq!(reached(&progress, site, away, HOUR_MS), 99_000);
        assert_eq!(reached(&progress, Sources::Local, away, HOUR_MS), HOUR_MS - 1_000);

        let back = Link { is_up: true, since_ms: HOUR_MS };
        progress.handle_message(SITE, HOUR_MS, HOUR_MS + 5, Some(&back));
        assert_eq!(
            reached(&progress, site, back, HOUR_MS + 5),
            99_000,
            "this message has overtaken"
        );
        progress.handle_message(SITE, 200_000, HOUR_MS + 4_000, Some(&back));
        assert_eq!(reached(&progress, site, back, HOUR_MS + 8_000), 199_000);
        assert_eq!(reached(&progress, site, back, HOUR_MS + 9_000), HOUR_MS + 4_000);
    }

    #[test]
    fn a_lost_site_holds_shared_windows_for_a_minute_and_its_own_for_the_whole_wait() {
        let progress = Progress::default();
        let away = Link { is_up: false, since_ms: 0 };
        assert_eq!(reached(&progress, Sources::Several, away, 59_000), 0);
        assert_eq!(reached(&progress, Sources::Several, away, 60_000), 59_000);
        assert_eq!(reached(&progress, Sources::Node(SITE), away, 2 * HOUR_MS - 1), 0);
        assert_eq!(reached(&progress, Sources::Node(SITE), away, 2 * HOUR_MS), 2 * HOUR_MS - 1_000);
    }

    #[test]
    fn the_backlog_of_a_site_that_has_linked_later_is_awaited_in_a_long_queue() {
        let mut progress = Progress::default();
        progress.handle_message(SITE, 24_000, 24_010, None);
        let waits = Waits {
            links: &BTreeMap::new(),
            sites: &BTreeMap::from([(SITE, Link { is_up: true, since_ms: 33_000 })]),
            unlisted: &|_| None,
            reads_cluster: true,
            is_shared: false,
            away_ms: &|_| 2 * HOUR_MS,
        };
        let at = |place| progress.reached_in_queue_ms(Sources::Node(SITE), place, 89_000, &waits);
        let entries = [31_000, 34_000, 50_000, 89_000].map(|arrived_ms| at((arrived_ms, 0)));
        assert_eq!(entries, [23_000, 23_000, 45_000, 84_000]);
        // Between two pages of the queue, the rule has no entry, and only its lag tells its place.
        let between_pages = [57_000, 39_000].map(|lag_ms| at((89_000, lag_ms)));
        assert_eq!(between_pages, [23_000, 45_000]);
    }

    fn reached(progress: &Progress, sources: Sources, link: Link, now_ms: u64) -> u64 {
        let links = &BTreeMap::from([(SITE, link)]);
        let waits = Waits {
            links,
            sites: &BTreeMap::new(),
            unlisted: &|_| None,
            reads_cluster: true,
            is_shared: false,
            away_ms: &|_| 2 * HOUR_MS,
        };
        progress.reached_ms(sources, now_ms, &waits)
    }
}
