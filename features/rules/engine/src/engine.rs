//! All rules of a node, and their rounds.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use bytes::Bytes;
use outpost_actors::shard::{FeedSpec, FeedView};
use outpost_keyed::{Job, Seat, Unreadable, rows_of_job};
use outpost_model::NodeId;
use outpost_rule_sql::{State, StateLimits};
use outpost_store::Store;
use outpost_wasm::{Catalog, Runtime};

use crate::aside::Asides;
use crate::cluster::Cluster;
use crate::gathering::GatheringSite;
use crate::judge::Judge;
use crate::lineage::Tokens;
use crate::placement::Spot;
use crate::request::{InStall, Reading, Wish};
use crate::rows::{self, Home, Stored};
use crate::rule::share::{Share, rule_of_job};
use crate::rule::{Counts, Round, Rule};
use crate::{
    Commit, History, Input, Program, REMEDY_FEED, RULE_FEEDS, Receipt, Request, SHADOW_FEED,
    Surroundings,
};

/// Rules with a turn in one round. Further rules follow in the next round.
const ROUND_RULES: usize = 64;

/// Wait of an earlier version whose results have no room yet.
const FORMER_RETRY_MS: u64 = 500;

#[derive(Debug, Clone)]
pub struct Settings {
    pub node: String,
    /// The names of the node's sinks.
    pub sinks: BTreeSet<String>,
    pub state: StateLimits,
    pub message_cpu_ms_max: u64,
    pub message_bytes_max: usize,
    /// `None`: only the disk limits the messages aside.
    pub aside_messages_max: Option<u64>,
    /// Time for which the nodes await the absent runner of a shared rule.
    pub takeover_ms: u64,
    /// Time for which a window awaits the backlog of a node that is away.
    pub backlog_wait_ms: u64,
    pub seat: Seat,
    /// The other members of the pool.
    pub pool: BTreeSet<NodeId>,
    pub gathering: Arc<[GatheringSite]>,
}

pub struct Engine {
    pub(crate) settings: Settings,
    pub(crate) catalog: Catalog,
    pub(crate) rules: BTreeMap<Arc<str>, Rule>,
    pub(crate) cluster: Cluster,
    /// The counts of removed rules.
    pub(crate) retired: Counts,
    pub(crate) asides: Asides,
    /// The digest of each rule's stored row.
    digests: BTreeMap<Arc<str>, u64>,
    /// The next turn of each rule that has one, by the monotonic clock.
    pub(crate) wakes: BTreeSet<(u64, Arc<str>)>,
    /// The rules that read the events of single messages.
    observers: Vec<Arc<Program>>,
    modules: Runtime,
    tokens: Tokens,
    stored: Stored,
    /// Of the states that this node has for itself.
    home: Home,
    /// A state holds rows in memory until it learns that the store shows them.
    needs_sync: bool,
    /// An earlier commit still waits for the disk.
    is_disk_behind: bool,
    /// The changes for the end of the next round.
    pub(crate) commit: Commit,
}

impl Settings {
    /// The cause, if an evaluation was too slow.
    pub(crate) fn slowness(&self, cpu_us: u64) -> Option<String> {
        let limit_ms = self.message_cpu_ms_max;
        (cpu_us > limit_ms * 1_000).then(|| {
            format!(
                "a message took {} ms of CPU time, more than {limit_ms} (rules.message_cpu_ms_max)",
                cpu_us.div_ceil(1_000)
            )
        })
    }
}

impl Engine {
    /// An engine without rules.
    pub fn new(settings: Settings) -> Self {
        Self {
            settings,
            catalog: Catalog::default(),
            rules: BTreeMap::new(),
            cluster: Cluster::default(),
            retired: Counts::default(),
            asides: Asides::default(),
            digests: BTreeMap::new(),
            wakes: BTreeSet::new(),
            observers: Vec::new(),
            modules: Runtime::default(),
            tokens: Tokens::default(),
            stored: Stored::default(),
            home: Home::default().own(),
            needs_sync: false,
            is_disk_behind: false,
            commit: Commit::default(),
        }
    }

    /// Reads the state of rules and modules. `rules` has the stored [`History`] of each name, and `feeds` those of the shard.
    /// All earlier commits must be readable.
    pub fn open(
        settings: Settings,
        rules: &BTreeMap<String, Bytes>,
        catalog: &Catalog,
        store: &Arc<dyn Store>,
        feeds: &[FeedView],
    ) -> Result<Self, Unreadable> {
        let mut engine = Self::new(settings);
        engine.home = Home::of_store(store).own();
        engine.stored = Stored::read(store, &mut engine.modules)?;
        engine.set_modules(catalog);
        engine.set_rules(rules);
        let Stored { states, jobs, asides } = std::mem::take(&mut engine.stored);
        let Self { rules, home, settings, commit, .. } = &mut engine;
        for id in states {
            let former = Rule::of_stored_state(id, home, settings, commit)?;
            let rule = former.as_ref().and_then(|former| rules.get_mut(&former.feed));
            match rule.zip(former) {
                Some((rule, former)) => rule.formers.push(former),
                None => commit.cleared.push(home.key(id, &[])),
            }
        }
        for job in jobs {
            match rules.get_mut(&*feed_of(rule_of_job(&job))).filter(|rule| rule.share.is_none()) {
                Some(rule) => rule.begin_share(Some(job.into()), settings, commit),
                None => commit.cleared.push(rows_of_job(&job)),
            }
        }
        asides.iter().for_each(|(rule, aside)| engine.asides.abandon(rule, aside));
        let is_orphan = |feed: &&FeedView| {
            feed.name.starts_with(RULE_FEEDS) && !engine.rules.contains_key(&feed.name)
        };
        engine
            .commit
            .feeds
            .extend(feeds.iter().filter(is_orphan).map(|feed| (Arc::clone(&feed.name), None)));
        Ok(engine)
    }

    /// Puts these rules in force, and removes all others. Each message meets exactly one version.
    pub fn set_rules(&mut self, rules: &BTreeMap<String, Bytes>) {
        let is_gone = |_: &Arc<str>, rule: &mut Rule| !rules.contains_key(rule.name());
        for (feed, rule) in self.rules.extract_if(.., is_gone) {
            self.digests.remove(&feed);
            rule.wake_ms.map(|wake_ms| self.wakes.remove(&(wake_ms, feed)));
            self.retired.add_all(&rule.counts);
            self.asides.abandon(rule.name(), &rule.aside);
            rule.remove(&self.cluster, &mut self.commit);
        }
        rules.iter().for_each(|(name, row)| self.set_rule(name, row));
        let programs = self.rules.values().filter_map(|rule| rule.program.clone().ok());
        let commands = programs.clone().filter_map(|program| program.timed_command());
        self.cluster.owners = commands.map(|topic| (topic, None)).collect();
        self.observers = programs.filter(|program| program.plan.reads_message_events()).collect();
        self.cluster.review();
    }

    /// Swaps all modules at once. The quarantine of a rule ends when one of its modules changes.
    pub fn set_modules(&mut self, catalog: &Catalog) {
        let version = |catalog: &Catalog, name: &str| {
            Some(Arc::as_ptr(catalog.entries().get(name)?.running.as_ref()?))
        };
        let is_changed = |name: &&str| version(&self.catalog, name) != version(catalog, name);
        for rule in self.rules.values_mut() {
            if rule
                .program
                .as_ref()
                .is_ok_and(|program| program.plan.modules().iter().any(is_changed))
            {
                rule.clear_strikes();
                wake(&mut self.wakes, rule, Some(0));
            }
        }
        self.modules.install(catalog);
        self.catalog = catalog.clone();
        self.cluster.review();
    }

    pub fn set_settings(&mut self, settings: Settings) {
        for rule in self.rules.values_mut() {
            rule.states().for_each(|state| state.set_limits(settings.state));
            rule.forget_spot(settings.seat);
            wake(&mut self.wakes, rule, Some(0));
        }
        self.settings = settings;
        self.cluster.review();
    }

    /// Replaces [`Settings::gathering`]. No rule needs a turn for that.
    pub fn set_gathering(&mut self, sites: Arc<[GatheringSite]>) {
        if self.settings.gathering != sites {
            self.settings.gathering = sites;
        }
    }

    /// Ends the quarantine of a rule.
    pub fn resume(&mut self, name: &str) {
        if let Some(rule) = self.rules.get_mut(&*feed_of(name)) {
            rule.clear_strikes();
            wake(&mut self.wakes, rule, Some(0));
        }
    }

    /// While a commit waits for a slow or stalled disk, the rules only take entries from memory, and keep their changed state.
    pub fn set_disk_behind(&mut self, is_behind: bool) {
        if std::mem::replace(&mut self.is_disk_behind, is_behind) && !is_behind {
            self.rules.values_mut().for_each(|rule| wake(&mut self.wakes, rule, Some(0)));
        }
    }

    /// Whether [`Engine::handle_sync`] would free memory.
    pub fn needs_sync(&self) -> bool {
        self.needs_sync
    }

    /// The store shows all commits that [`Engine::run`] has returned.
    pub fn handle_sync(&mut self) {
        self.needs_sync = false;
        self.rules.values_mut().flat_map(Rule::states).for_each(State::handle_sync);
    }

    pub fn has_rules(&self) -> bool {
        !self.rules.is_empty()
    }

    /// The time of the next round by the monotonic clock, unless a feed gets entries first.
    pub fn next_round_ms(&self) -> Option<u64> {
        self.wakes.first().map(|(wake_ms, _)| *wake_ms).into_iter().chain(self.cluster.due_ms).min()
    }

    /// Begins a round. Changes of the rules come first, in a round without turns.
    pub fn request(&self, now_ms: u64) -> Request {
        let due = self
            .wakes
            .iter()
            .take_while(|(wake_ms, _)| *wake_ms <= now_ms && self.commit.is_empty());
        let wish = |(_, feed): &(u64, Arc<str>)| {
            let rule = &self.rules[feed];
            Wish {
                feed: Arc::clone(feed),
                count: rule.batch,
                looks_after: rule.strikes.looks_after(now_ms),
                congestion: rule.congestion.clone(),
                shared: rule.share.as_ref().map(Share::wish),
                starting: rule.starting(),
                in_stall: match &rule.program {
                    Ok(program) if rule.share.is_none() && !rule.state.is_overfull() => {
                        program.in_stall()
                    }
                    _ => InStall::Waits,
                },
            }
        };
        let wishes: Vec<_> = due.take(ROUND_RULES).map(wish).collect();
        let has_window = |wish: &Wish| self.rules[&wish.feed].state.next_deadline_ms().is_some();
        let needs_sites = self.cluster.sites_due_ms <= now_ms
            && (self.cluster.shares_windows || wishes.iter().any(has_window));
        Request {
            wishes,
            needs_nodes: self.cluster.is_needed,
            needs_sites,
            is_disk_behind: self.is_disk_behind,
        }
    }

    pub fn run(&mut self, mut input: Input, surroundings: &mut dyn Surroundings) -> Commit {
        let now = input.time.dated_now();
        let readings = std::mem::take(&mut input.readings);
        self.observe(&mut input);
        for name in surroundings.plant().take_resets() {
            self.rules.get_mut(&*feed_of(&name)).into_iter().for_each(Rule::decide_anew);
        }
        let judge = Judge { settings: &self.settings, modules: &mut self.modules, surroundings };
        let mut round = Round {
            judge,
            tokens: &mut self.tokens,
            commit: &mut self.commit,
            cluster: &self.cluster,
            observers: &self.observers,
            now,
            time: input.time,
            started: input.started,
            me: input.me,
        };
        let mut needs_places = false;
        for (feed, reading) in readings {
            let Some(rule) = self.rules.get_mut(&feed) else { continue };
            let program = rule.runnable(&self.settings, &self.catalog).ok();
            let held = input.held.remove(&feed);
            let wake_ms = if rule.share.is_some() {
                let wake_ms = rule.take_shared_turn(reading, held, &mut round);
                needs_places |= rule.spot == Spot::Unknown;
                wake_ms
            } else if rule.formers.is_empty() || !matches!(reading, Reading::Entries { .. }) {
                let retry_ms = rule.formers.first().map(|_| now.mono_ms + FORMER_RETRY_MS);
                program.and_then(|it| rule.take_turn(&it, reading, held, &mut round)).or(retry_ms)
            } else {
                rule.end_former(&mut round);
                Some(now.mono_ms)
            };
            self.needs_sync |= rule.states().any(|state| state.needs_sync());
            wake(&mut self.wakes, rule, wake_ms);
        }
        if needs_places {
            self.cluster.review();
        }
        self.run_without_turns(input)
    }

    /// [`Engine::run`] for an input without turns. It is short, and needs no surroundings.
    pub fn run_without_turns(&mut self, mut input: Input) -> Commit {
        self.observe(&mut input);
        let now = input.time.dated_now();
        // After the turns, whose entries were read for the earlier places.
        let rules = self.rules.values_mut();
        let node = (&self.settings, &self.catalog);
        let moved = self.cluster.place(rules, node, now, &mut self.commit);
        for feed in input.ready.into_iter().chain(moved) {
            let Some(rule) = self.rules.get_mut(&feed) else { continue };
            let earliest_ms = match &rule.share {
                Some(_) => now.mono_ms,
                None if rule.runnable(&self.settings, &self.catalog).is_err() => continue,
                None => rule.strikes.reads_at_ms(now.mono_ms),
            };
            // A rule that is due keeps its place in the order.
            let wake_ms = rule.wake_ms.map_or(earliest_ms, |wake_ms| wake_ms.min(earliest_ms));
            wake(&mut self.wakes, rule, Some(wake_ms));
        }
        if !self.is_disk_behind {
            let changes = self.modules.take_changes().into_iter();
            self.commit.rows.extend(changes.map(|(key, value)| (rows::module(&key), value)));
        }
        std::mem::take(&mut self.commit)
    }

    pub fn handle_receipt(&mut self, receipt: Receipt, now_ms: u64) {
        for (feed, congestion) in receipt.congestions {
            if let Some(rule) = self.rules.get_mut(&feed) {
                rule.congestion = Some(congestion);
                wake(&mut self.wakes, rule, Some(now_ms));
            }
        }
        for feed in receipt.unreleased {
            let Some(rule) = self.rules.get_mut(&feed) else { continue };
            rule.share.iter_mut().filter_map(Share::job).for_each(Job::repeat_release);
            wake(&mut self.wakes, rule, Some(now_ms));
        }
        receipt.refusals.iter().for_each(|(feed, cause)| self.handle_refusal(feed, cause, now_ms));
    }

    /// The broker or the shadow service has rejected a result of the rule with this feed.
    pub fn handle_refusal(&mut self, feed: &str, cause: &str, now_ms: u64) {
        match self.rules.get_mut(feed) {
            Some(rule) => {
                rule.counts.add("results_refused", 1);
                rule.report(cause, now_ms);
            }
            None => self.retired.add("results_refused", 1),
        }
    }

    pub(crate) fn rule(&self, name: &str) -> Option<&Rule> {
        self.rules.get(&*feed_of(name))
    }

    fn observe(&mut self, input: &mut Input) {
        if self.cluster.observe(input.nodes.take(), input.time) {
            self.handle_thaw(input.time.mono_ms);
        }
        if let Some(sites) = input.sites.take() {
            self.cluster.observe_sites(&sites, input.time.dated_now());
            if self.cluster.shares_windows && self.settings.seat == Seat::Pool {
                self.send_site_lists();
            }
        }
    }

    fn set_rule(&mut self, name: &str, row: &[u8]) {
        let digest = BuildHasherDefault::<DefaultHasher>::default().hash_one(row);
        if self.digests.get(&*feed_of(name)) == Some(&digest) {
            return;
        }
        let mut rule = self.rules.remove(&*feed_of(name)).unwrap_or_else(|| {
            let aside = self.stored.asides.remove(name);
            let aside = aside.unwrap_or_else(|| self.asides.empty_for(name));
            Rule::new(name, aside, self.home.clone(), &self.settings)
        });
        let history = History::decode(row);
        let is_stored = self.stored.states.remove(&history.state_id);
        rule.configure(&history, is_stored, &self.settings, &mut self.commit);
        if rule.program.as_ref().is_ok_and(|program| program.writes_shadows()) {
            self.commit.feeds.push((SHADOW_FEED.into(), Some(FeedSpec::default())));
        }
        if rule.program.as_ref().is_ok_and(|program| program.has_remedies()) {
            self.commit.feeds.push((REMEDY_FEED.into(), Some(FeedSpec::default())));
        }
        wake(&mut self.wakes, &mut rule, Some(0));
        self.digests.insert(Arc::clone(&rule.feed), digest);
        self.rules.insert(Arc::clone(&rule.feed), rule);
    }
}

pub(crate) fn feed_of(name: &str) -> String {
    format!("{RULE_FEEDS}{name}")
}

pub(crate) fn wake(wakes: &mut BTreeSet<(u64, Arc<str>)>, rule: &mut Rule, wake_ms: Option<u64>) {
    if let Some(before_ms) = std::mem::replace(&mut rule.wake_ms, wake_ms) {
        wakes.remove(&(before_ms, Arc::clone(&rule.feed)));
    }
    wakes.extend(wake_ms.map(|wake_ms| (wake_ms, Arc::clone(&rule.feed))));
}
