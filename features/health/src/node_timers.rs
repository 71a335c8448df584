//! The limit of each site and member, and the [bad time](crate::bad_time) that counts against it: one timer for the link, and one
//! for the node's problems.

use minicbor::{Decode, Encode};

use crate::bad_time::{BadTime, CALM_MS, Rule, WORKS_MS};
use crate::table::OWN;
use crate::{Cause, Health, Id, Limit, Ms, NEVER, Settings, Verdict};

/// So many further breaks of a link fill the limit, however short they are. The next link of a node that has crashed often
/// replaces the former link before that one is missed.
const BREAKS: Ms = 10;

/// Two members that meet may dial each other, and one link then replaces the other within this time.
const MEETING_MS: Ms = 2_000;

/// A site that returns renews its report within this time. Until then, a failure in the report may be over.
const REPORT_MS: Ms = 20_000;

#[derive(Debug, Clone, Copy, Encode, Decode)]
pub(crate) struct Timers {
    #[n(0)]
    away: BadTime,
    #[n(1)]
    failing: BadTime,
    /// The breaks of the link so far. A hub passes the count on, because the other members miss short breaks.
    #[n(2)]
    pub breaks: u32,
    /// The last break was put down to [`MEETING_MS`], so the next one counts.
    #[cbor(skip)]
    has_met: bool,
}

impl Health {
    /// The bad time that raises the alarm of another node. `None`: a person has turned that alarm off.
    pub(crate) fn node_limit(&self, id: Id) -> (Limit, Option<Ms>) {
        let entry = self.at(id);
        if let Some(limit_s) = entry.profile.silent_after_s {
            return (Limit::Configured, (limit_s > 0).then(|| Ms::from(limit_s) * 1_000));
        }
        let of = |settings: &Settings| match self.hub_of(&entry.name) {
            Some(_) if self.is_new_site(id) => settings.silent_after_ms,
            Some(_) => settings.site_alarm_after_ms,
            None => settings.settle_ms(),
        };
        let limit_ms = of(&self.settings);
        let is_default = limit_ms == of(&Settings::default());
        (if is_default { Limit::Default } else { Limit::Configured }, Some(limit_ms))
    }

    /// Brings the timer of the link in step with the link.
    pub(crate) fn time_link(&mut self, id: Id) {
        self.set_away(id, !self.is_linked(&self.at(id).name));
    }

    /// A new link has replaced one that was not missed yet.
    pub(crate) fn note_break(&mut self, id: Id) {
        self.set_away(id, true);
        self.time_link(id);
        self.touch(id);
    }

    /// Another member has ended the alarm. The timers of members differ a little, and this one must not raise the alarm again.
    pub(crate) fn clear_gaps(&mut self, id: Id) {
        self.timers_mut(id).away.clear();
    }

    /// Brings the timer of the problems in step, and returns whether they are reason for an alarm.
    pub(crate) fn time_problems(&mut self, id: Id, has_problems: bool) -> bool {
        let now = self.observed_now();
        let rule = self.problem_rule(id);
        if self.timers_mut(id).failing.set(has_problems, now, rule, 0) {
            self.mark_dirty(id);
        }
        let timer = self.timers(id).failing;
        self.follow(id, timer, rule);
        let was_failing = self.at(id).verdict.cause == Some(Cause::Failing);
        let goes_on = was_failing && timer.well_at(rule).is_none_or(|at| now < at);
        goes_on || timer.is_over_limit(now, rule)
    }

    /// The time from which a node without a link is `lost`.
    pub(crate) fn lost_at(&mut self, id: Id) -> Option<Ms> {
        self.time_link(id);
        let away = self.timers(id).away;
        let rule = self.link_rule(id);
        self.follow(id, away, rule);
        let settled_at = self.when_observed(away.bad_since()?) + self.settings.settle_ms();
        let due_at = self.when_observed(away.due_at(rule)?);
        // The time to return after a pause of this node cannot hold back an alarm again and again.
        let held_until = if self.is_new_site(id) { due_at } else { self.at(id).hold_until.ms() };
        Some(settled_at.max(held_until.min(due_at)))
    }

    pub(crate) fn is_flapping_node(&self, id: Id) -> bool {
        let is_flapping =
            |it: &Timers| it.away.is_flapping(self.observed_now(), self.link_rule(id));
        self.timers.get(&id).is_some_and(is_flapping)
    }

    /// The time from which the present verdict about another node may be announced. `None`: never, as things stand.
    pub(crate) fn verdict_due_at(&self, id: Id) -> Option<Ms> {
        let entry = self.at(id);
        let is_supervised = self.node_limit(id).1.is_some();
        let away = self.timers(id).away;
        let rule = self.link_rule(id);
        if entry.verdict.is_failure() && !is_supervised {
            return None;
        }
        if entry.verdict.cause == Some(Cause::Lost) {
            // An open alarm stands for the further gaps, and changes only when the node stays away.
            let is_open = entry.announced.is_failure();
            let at = if is_open { away.unbroken_at(rule) } else { away.due_at(rule) };
            return at.map(|at| self.when_observed(at));
        }
        if !self.is_linked(&entry.name) || self.is_returning_site(id) {
            return None;
        }
        if self.is_deserted_site(id) {
            return Some(entry.changed);
        }
        let link_holds_at = match entry.announced.cause {
            Some(Cause::Lost | Cause::Flapping) => self.when_observed(away.well_at(rule)?),
            _ => NEVER,
        };
        match (entry.verdict.cause, entry.announced.cause) {
            (Some(Cause::Flapping), Some(Cause::Lost)) => None,
            (Some(Cause::Flapping), None) => Some(entry.changed),
            (Some(Cause::Flapping), _) => self.works_at(id),
            _ if self.hub_of(&entry.name).is_none() && entry.verdict != Verdict::OK => {
                Some(link_holds_at)
            }
            (None, _) => Some(link_holds_at.max(self.works_at(id)?)),
            (_, announced) => {
                let has_returned = announced == Some(Cause::Lost);
                let reported_at = entry.changed + if has_returned { REPORT_MS } else { 0 };
                let due_at = self.timers(id).failing.due_at(self.problem_rule(id))?;
                let is_open = announced == Some(Cause::Flapping);
                let held_until = if is_open { NEVER } else { link_holds_at };
                Some(self.when_observed(due_at).max(reported_at).max(held_until))
            }
        }
    }

    pub(crate) fn restore_timers(&mut self, id: Id, stored: Timers) {
        let now = self.observed_now();
        let [away, failing] = [stored.away, stored.failing].map(|timer| timer.restored(now));
        self.timers.insert(id, Timers { away, failing, ..stored });
    }

    /// The time from which the problems of another node are over.
    fn works_at(&self, id: Id) -> Option<Ms> {
        let entry = self.at(id);
        let rule = self.problem_rule(id);
        let failing = self.timers(id).failing;
        let is_open = entry.announced.cause == Some(Cause::Failing);
        if is_open && self.hub_of(&entry.name).is_none() {
            // A member times its problems by itself, and needs a moment after its start to hand them over again.
            Some(entry.changed + rule.calm_ms.min(WORKS_MS))
        } else if is_open || failing.is_over_limit(self.observed_now(), rule) {
            failing.well_at(rule).map(|at| self.when_observed(at))
        } else {
            Some(NEVER)
        }
    }

    fn set_away(&mut self, id: Id, is_away: bool) {
        let now = self.observed_now();
        let rule = self.link_rule(id);
        let grace_ms = if is_away { self.grace_ms(id, rule) } else { 0 };
        let is_member = self.hub_of(&self.at(id).name).is_none();
        let timers = self.timers_mut(id);
        let is_young = timers.away.good_since().is_some_and(|since| now - since < MEETING_MS);
        let is_meeting = is_away && is_member && is_young && !timers.has_met;
        let grace_ms = if is_meeting { grace_ms.max(MEETING_MS) } else { grace_ms };
        if timers.away.set(is_away, now, rule, grace_ms) {
            timers.has_met = if is_away { is_meeting } else { timers.has_met };
            timers.breaks = timers.breaks.wrapping_add((is_away && grace_ms == 0).into());
            self.mark_dirty(id);
        }
    }

    /// A node needs time to return after a pause of this node. A site also needs it after an outage of its hub.
    fn grace_ms(&self, id: Id, rule: Rule) -> Ms {
        let entry = self.at(id);
        let is_hub_away = self.other_hub_of(&entry.name).is_some_and(|hub| !self.is_linked(hub));
        let of_hub_ms = if is_hub_away { self.settings.return_ms().min(rule.limit_ms) } else { 0 };
        of_hub_ms.max(entry.hold_until.ms() - self.now)
    }

    /// Has the entry judged when its timer runs out, and keeps the observed time on disk until then.
    fn follow(&mut self, id: Id, timer: BadTime, rule: Rule) {
        let now = self.observed_now();
        let is_open = self.at(id).verdict.is_failure() || timer.is_over_limit(now, rule);
        let end = timer.due_at(rule).or(timer.well_at(rule).filter(|_| is_open));
        if let Some(end) = end.filter(|end| *end > now) {
            self.keep_time_for(id, rule.limit_ms);
            self.wake_by(id, self.when_observed(end));
        }
    }

    fn link_rule(&self, id: Id) -> Rule {
        // A timer that is turned off has a limit that no sum reaches.
        let limit_ms = self.node_limit(id).1;
        Rule {
            limit_ms: limit_ms.unwrap_or(1 << 50),
            calm_ms: self.settings.site_alarm_after_ms.min(CALM_MS),
            relapse_ms: limit_ms.unwrap_or(0) / BREAKS,
        }
    }

    fn problem_rule(&self, id: Id) -> Rule {
        let rule = Rule { relapse_ms: 0, ..self.link_rule(id) };
        if id == OWN { Rule { limit_ms: self.settings.site_alarm_after_ms, ..rule } } else { rule }
    }

    fn timers(&self, id: Id) -> Timers {
        let new = BadTime::new(self.observed_now());
        let new = Timers { away: new, failing: new, breaks: 0, has_met: false };
        self.timers.get(&id).copied().unwrap_or(new)
    }

    fn timers_mut(&mut self, id: Id) -> &mut Timers {
        let timers = self.timers(id);
        self.timers.entry(id).or_insert(timers)
    }

    fn observed_now(&self) -> Ms {
        self.observed(self.now).ms() as Ms
    }

    fn when_observed(&self, observed: Ms) -> Ms {
        self.now + observed - self.observed_now()
    }
}
