//! The windows of a rule in a turn: when they close, and what an operator learns when one closes without a node's messages.

use outpost_actors::shard::FeedEntry;
use outpost_model::NodeId;
use outpost_rule_sql::{Event, Sources};

use super::turn::{Cause, Turn};
use crate::backlog::{SHARED_WINDOW_WAIT_MS_MAX, Waits};
use crate::judge::Window;

impl Turn<'_, '_> {
    /// Notes how far the node of an entry has come.
    pub(super) fn note_progress(&mut self, entry: &FeedEntry) {
        if let Some((node, arrived_ms)) = entry.source.zip(entry.arrived_ms)
            && self.program.plan.is_stateful()
        {
            let cluster = self.round.cluster;
            let link = cluster.links.get(&node.0).or_else(|| cluster.sites.get(&node.0));
            self.rule.progress.handle_message(
                node.0,
                entry.wall_ms.min(arrived_ms),
                // The entry of a shared rule has waited at its member since then.
                if self.shared.is_some() { self.round.now.wall_ms } else { arrived_ms },
                link,
            );
        }
    }

    /// Closes the windows that are due at a time of arrival. `false`: the turn was over first.
    pub(super) fn close_windows(&mut self, wall_ms: u64) -> bool {
        if self.is_catching_up() {
            return true;
        }
        let cluster = self.round.cluster;
        let shared = self.shared;
        let settings = self.round.judge.settings;
        let program = self.program;
        let definition = self.program.definition();
        let is_site =
            |node| cluster.sites.contains_key(&node) || cluster.peer(NodeId(node)).is_none();
        // After the takeover, such a node has a runner of its own, and no backlog for this one.
        let runs_itself =
            |node| definition.once && !is_site(node) && definition.runs_on(cluster.name(node));
        let away_ms = |node| {
            settings.backlog_wait_ms.min(if runs_itself(node) {
                settings.takeover_ms
            } else if shared.is_some_and(|it| it.links.contains_key(&node)) {
                // The devices of a member move to another one, so its return may be far off.
                SHARED_WINDOW_WAIT_MS_MAX
            } else {
                u64::MAX
            })
        };
        let is_starting =
            cluster.first_look_ms.is_some_and(|first_ms| wall_ms < first_ms + settings.takeover_ms);
        let now_ms = if shared.is_some() { self.round.now.wall_ms } else { wall_ms };
        let me = self.round.me;
        let unlisted = |node| {
            let may_be_site = shared.is_some() && node != me.0;
            may_be_site.then(|| cluster.link_of_unlisted(NodeId(node), &settings.pool, now_ms))?
        };
        let waits = Waits {
            links: shared.map_or(&cluster.links, |shared| shared.links),
            sites: &cluster.sites,
            unlisted: &unlisted,
            reads_cluster: definition.cluster
                || shared.is_some()
                || self.rule.reads_cluster == Some(true),
            is_shared: is_starting || program.plan.has_one_group(),
            away_ms: &away_ms,
        };
        self.rule.gathering.update(&program.plan, &settings.gathering);
        let lag_ms = shared.map_or(0, |shared| shared.lag_ms);
        while !self.is_over() {
            let (progress, gathering) = (&self.rule.progress, &self.rule.gathering);
            let reached_ms = |sources| {
                let wait_ms = gathering.wait_ms(sources, program.plan.has_one_group());
                let place = (wall_ms, lag_ms);
                let reached_ms = progress.reached_in_queue_ms(sources, place, now_ms, &waits);
                reached_ms.saturating_sub(wait_ms).min(wall_ms)
            };
            let closed =
                self.round.judge.window(program, &mut self.rule.state, (wall_ms, &reached_ms));
            let Some((window, judgement)) = closed else { return true };
            let Window { last, sources, is_early, is_partial, is_time_uncertain } = window;
            let absent = self.rule.progress.absent(sources, now_ms, &waits);
            if is_partial {
                self.rule.counts.add("windows_partial", 1);
            } else if let Some(node) = absent.filter(|node| !runs_itself(*node)) {
                let name = if is_site(node) { "a site" } else { cluster.name(node) };
                self.count_incomplete(&format!(
                    "while {name} is away (rules.backlog_wait_s, SHARED_WINDOW_WAIT_MS_MAX)"
                ));
            } else if is_early {
                self.count_incomplete("before a backlog has reached its end (WAITING_PANES_MAX)");
            }
            let source = if let Sources::Node(node) = sources { Some(node) } else { None };
            self.settle(
                &Event { source, is_time_uncertain, ..last.event() },
                judgement,
                Cause::Window,
            );
        }
        false
    }

    fn count_incomplete(&mut self, when: &str) {
        self.rule.counts.add("windows_incomplete", 1);
        let cause =
            format!("a window has closed {when}; late messages give a second result for it");
        self.rule.report(&cause, self.round.now.mono_ms);
    }
}
