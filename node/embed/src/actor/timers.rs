//! The timers of an actor, over all of its lives. The caller passes the time.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// The pause before a timer that has failed comes again. It doubles from the first to the second value.
const PAUSES: (Duration, Duration) = (Duration::from_millis(100), Duration::from_mins(1));

#[derive(Debug, Default)]
pub(super) struct Timers(BTreeMap<String, Timer>);

#[derive(Debug, Default)]
struct Timer {
    /// `None`: its one time has come, or the clock cannot hold that time.
    due: Option<Instant>,
    period: Option<Duration>,
    failure: Option<Failure>,
    /// An earlier life has set the timer.
    is_inherited: bool,
}

#[derive(Debug)]
struct Failure {
    cause: String,
    pause: Duration,
    again: Instant,
}

impl Timers {
    pub(super) fn begin_life(&mut self) {
        self.0.values_mut().for_each(|timer| timer.is_inherited = true);
    }

    /// Replaces the timer of this name. Each `start` sets its repeating timers again, so those keep their beat. A timer that has failed
    /// still comes again.
    pub(super) fn set(
        &mut self,
        name: &str,
        wait: Duration,
        period: Option<Duration>,
        now: Instant,
    ) {
        let timer = self.0.entry(name.to_owned()).or_default();
        let was_inherited = std::mem::take(&mut timer.is_inherited);
        if !(was_inherited && period.is_some() && period == timer.period) {
            timer.due = now.checked_add(wait);
            timer.period = period;
        }
    }

    pub(super) fn cancel(&mut self, name: &str) {
        self.0.remove(name);
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.0.values().filter_map(Timer::next).min()
    }

    /// The name of a timer that has failed, with the cause.
    pub(super) fn first_failure(&self) -> Option<(&str, &str)> {
        self.0.iter().find_map(|(name, it)| Some((&**name, &*it.failure.as_ref()?.cause)))
    }

    /// The timer that has been due longest. A repeating timer keeps its beat, but does not catch up on the beats that it has missed.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<String> {
        let due = self.0.iter_mut().filter(|(_, timer)| timer.next().is_some_and(|it| it <= now));
        let (name, timer) = due.min_by_key(|(_, timer)| timer.next())?;
        if let Some(due) = timer.due.take_if(|due| *due <= now) {
            let wait = timer.period.map(|period| period.checked_sub(now - due).unwrap_or(period));
            timer.due = wait.and_then(|wait| now.checked_add(wait));
        }
        Some(name.clone())
    }

    /// The handler of a timer has returned. With a cause, the timer comes again.
    pub(super) fn end(&mut self, name: &str, cause: Option<String>, now: Instant) {
        let Some(timer) = self.0.get_mut(name) else { return };
        let pause = timer.failure.as_ref().map_or(PAUSES.0, |it| PAUSES.1.min(2 * it.pause));
        timer.failure = cause.map(|cause| Failure { cause, pause, again: now + pause });
        if timer.next().is_none() {
            self.0.remove(name);
        }
    }
}

impl Timer {
    /// The pause of a failure holds for the beats too, because the actor restarts without one.
    fn next(&self) -> Option<Instant> {
        self.failure.as_ref().map(|it| it.again).or(self.due)
    }
}
