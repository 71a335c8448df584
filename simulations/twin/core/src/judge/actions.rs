//! Pairs the actions that are due with those that a far end has seen.
//!
//! The world says which actions are due. The calm run must do each at the world's time, and the disturbed run at the
//! calm run's time.

use super::allowed::{DELAY, TIME_ERROR};
use super::{Case, Excuse, Flaw, shown};
use crate::time::{Ms, Span};

/// The actions of one kind, such as the alarms of one device.
pub(super) struct Series<'a> {
    pub name: String,
    /// The devices, rules and sinks on the way. A problem must name one of them.
    pub subjects: &'a [&'a str],
    pub timing: Timing,
    /// The far end is at the site, so that neither the link nor the hub is on the path.
    pub is_local: bool,
    /// The moment of the action is only known so well, because it depends on a reading.
    pub slack: Ms,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Timing {
    /// The action follows its cause at once.
    Prompt,
    /// The action ends a hold time or a silence.
    Wait,
    /// The action has a date, and so a wrong clock is on its path.
    Calendar,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Due {
    /// Only a seen action with this key counts.
    pub key: i64,
    pub at: Ms,
    /// The time for which the cause lasts.
    pub cause: Span,
    /// The excuse if the action is missing.
    pub if_missing: Option<Excuse>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Seen {
    pub key: i64,
    pub at: Ms,
}

impl Due {
    pub(super) fn new(key: i64, at: Ms, if_missing: Option<Excuse>) -> Self {
        Self { key, at, cause: Span { from: at, until: Ms::MAX }, if_missing }
    }
}

impl Case<'_> {
    /// Returns the place of the due action for each seen one.
    pub(super) fn compare(
        &mut self,
        series: &Series<'_>,
        dues: &[Due],
        seen: &[Seen],
    ) -> Vec<Option<usize>> {
        let mut open: Vec<usize> = (0..dues.len()).collect();
        let mut places = Vec::new();
        for action in seen {
            let place = self.pair(series, dues, &open, *action);
            open.retain(|other| Some(*other) != place);
            match place {
                Some(place) => self.check_time(series, place, &dues[place], action.at),
                None => self.extra(series, *action),
            }
            places.push(place);
        }
        for place in open {
            self.missing(series, place, &dues[place]);
        }
        places
    }

    /// Each run has its own moments of polls, so a series that depends on them is held against the world alone.
    pub(super) fn forget_calm_times(&mut self, series: &Series<'_>) {
        if let Some(calm) = &mut self.calm {
            calm.retain(|(name, _), _| *name != series.name);
        }
    }

    /// Prefers a due action that is on time, and among those the first that must not be missing.
    fn pair(&self, series: &Series<'_>, dues: &[Due], open: &[usize], seen: Seen) -> Option<usize> {
        let is_caused = |due: &Due| due.key == seen.key && due.cause.from <= seen.at + TIME_ERROR;
        let candidates = open.iter().copied().filter(|place| is_caused(&dues[*place]));
        let is_on_time = |place: &usize| {
            let due = &dues[*place];
            self.excuse_for_delay(series, due, self.due_at(series, *place, due), seen.at).is_some()
        };
        let is_owed = |place: &usize| self.excuse_of(series, *place, &dues[*place]).is_none();
        let on_time = candidates.clone().filter(is_on_time);
        let first_owed = on_time.clone().find(is_owed);
        first_owed.or(on_time.max()).or_else(|| candidates.filter(is_owed).max()).or_else(|| {
            // A key of its own names the action, however late it comes.
            let mut same = (0..dues.len()).filter(|place| dues[*place].key == seen.key);
            same.next().filter(|place| same.next().is_none() && open.contains(place))
        })
    }

    fn due_at(&self, series: &Series<'_>, place: usize, due: &Due) -> Ms {
        let calm = self.calm.as_ref().and_then(|calm| calm.get(&(series.name.clone(), place)));
        calm.copied().unwrap_or(due.at)
    }

    fn check_time(&mut self, series: &Series<'_>, place: usize, due: &Due, at: Ms) {
        self.done.insert((series.name.clone(), place), at);
        let due_at = self.due_at(series, place, due);
        let text = || format!("{}: due at {}, came at {}", series.name, shown(due_at), shown(at));
        let margin = DELAY + series.slack;
        if series.timing == Timing::Wait && at < due_at - margin {
            self.fail(Flaw::Early, text());
        } else if at <= due_at + margin {
            self.agree();
        } else {
            self.differ(self.excuse_for_delay(series, due, due_at, at), Flaw::Late, text);
        }
    }

    fn excuse_for_delay(
        &self,
        series: &Series<'_>,
        due: &Due,
        due_at: Ms,
        at: Ms,
    ) -> Option<Excuse> {
        if at <= self.deadline(series, due, due_at) {
            return Some(Excuse::Delay);
        }
        let listed = self.overdue_until(series, due, due_at)?;
        (at <= self.delayed(series, listed)).then_some(Excuse::Problem)
    }

    fn overdue_until(&self, series: &Series<'_>, due: &Due, due_at: Ms) -> Option<Ms> {
        let end = self.end_of_wait(series, due, due_at);
        self.listed_until(series.subjects, end).filter(|_| series.timing == Timing::Wait)
    }

    fn extra(&mut self, series: &Series<'_>, seen: Seen) {
        let is_tick = series.timing == Timing::Calendar && series.is_local;
        let excuse = self.once(Span::lasting(seen.at, 1)).filter(|_| is_tick);
        self.differ(excuse, Flaw::Extra, || {
            format!(
                "{}: an action at {} is not due (key {})",
                series.name,
                shown(seen.at),
                seen.key
            )
        });
    }

    fn missing(&mut self, series: &Series<'_>, place: usize, due: &Due) {
        let due_at = self.due_at(series, place, due);
        let excuse = self.excuse_of(series, place, due);
        let is_prompt = series.timing != Timing::Wait;
        let excuse = excuse.or(self.problem(series.subjects, due_at).filter(|_| is_prompt));
        self.differ(excuse, Flaw::Missing, || {
            format!("{}: the action that is due at {} never came", series.name, shown(due_at))
        });
    }

    fn excuse_of(&self, series: &Series<'_>, place: usize, due: &Due) -> Option<Excuse> {
        due.if_missing.or_else(|| self.outlasted(series, due, self.due_at(series, place, due)))
    }

    /// A wait may outlast its cause, if a gap has prolonged it or a problem is listed.
    pub(super) fn outlasted(&self, series: &Series<'_>, due: &Due, due_at: Ms) -> Option<Excuse> {
        if series.timing == Timing::Wait && self.end_of_wait(series, due, due_at) >= due.cause.until
        {
            return Some(Excuse::Delay);
        }
        (self.overdue_until(series, due, due_at)? >= due.cause.until).then_some(Excuse::Problem)
    }
}
