//! The ticks of a rule's timers. They fall on multiples of their period, and each fires once, whatever the date does.
//!
//! A tick fires only if it lies after the start of the timer, and half a period after the last one. A step of the date moves
//! both of these times with it. After a step to an uncertain date, the next tick waits for a whole period.

use std::collections::BTreeMap;

use outpost_model::Date;
use outpost_model::node_time::{Observed, whole_ms};
use outpost_rule_sql::Step;

/// The start of the keys of the last ticks, among the rows of the rule's state. The topic of the timer follows.
const ROWS: &[u8] = b"tick/";

/// The last tick of a shorter timer is not stored. A restart takes about as long, and each tick would cost a sync.
const STORED_PERIOD_MS_MIN: u64 = 60_000;

/// A key and its value.
type Row = (Vec<u8>, Vec<u8>);

#[derive(Debug, Default)]
pub(super) struct Timers {
    /// In the order of the program. Empty until the rule runs.
    running: Vec<Timer>,
    /// The last tick of each topic.
    fired_ms: BTreeMap<String, u64>,
    /// The same from the store with its observed time, until the timers begin.
    restored: BTreeMap<String, (u64, Option<Observed>)>,
    /// Another node may go on with these timers, so each one has a row.
    is_shared: bool,
    /// The last tick is made up if the timers begin within this time after it.
    grace_ms: u64,
}

#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_field_names, reason = "each name has its unit")]
struct Timer {
    period_ms: u64,
    began_ms: u64,
    /// The date at the start, or just after the last step.
    stepped_ms: u64,
    /// The least time from the last tick to the next one.
    rest_ms: u64,
    next_ms: u64,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Tick {
    /// The multiple of the period.
    pub at_ms: u64,
    /// A skipped tick is due at the step. Its commands would otherwise have expired before they were sent.
    pub due_ms: u64,
}

impl Timers {
    pub fn shared(grace_ms: u64) -> Self {
        Self { is_shared: true, grace_ms, ..Self::default() }
    }

    /// `false`: the row is no tick.
    pub fn restore(&mut self, key: &[u8], value: &[u8]) -> bool {
        let topic = key.strip_prefix(ROWS).and_then(|topic| str::from_utf8(topic).ok());
        let mut numbers = value.as_chunks().0.iter().map(|bytes| u64::from_be_bytes(*bytes));
        let Some((topic, tick_ms)) = topic.zip(numbers.next()) else { return false };
        self.restored.insert(topic.to_owned(), (tick_ms, numbers.next().map(Observed::from_ms)));
        true
    }

    pub fn stop(&mut self) {
        self.running.clear();
    }

    /// Starts the timers unless they run. Returns the rows of those that begin for the first time, and are shared.
    pub fn begin(
        &mut self,
        timers: &[(Box<str>, u64)],
        date: Date,
        observed: Observed,
    ) -> Vec<Row> {
        let mut rows = Vec::new();
        if !self.running.is_empty() {
            return rows;
        }
        let now_ms = date.unix_ms();
        for (topic, period_ms) in timers {
            // A certain date shows that a clock was far ahead, and the tick may truly be long ago.
            let counts = |(ms, _): &(u64, _)| date.is_uncertain() || *ms < now_ms + period_ms / 2;
            let mut began_ms = now_ms;
            if let Some((stored_ms, then)) = self.restored.remove(&**topic).filter(counts) {
                // Whatever the date says, the tick is at least as old as the time observed since.
                let age_ms = then.map_or(0, |then| whole_ms(observed - then));
                let fired_ms = stored_ms.min(now_ms.saturating_sub(age_ms));
                self.fired_ms.insert(topic.to_string(), fired_ms);
                began_ms = stored_ms.clamp(now_ms.saturating_sub(self.grace_ms), now_ms);
            } else if self.is_shared {
                rows.push(row(topic, now_ms / period_ms * period_ms, observed));
            }
            let next_ms = (began_ms / period_ms + 1) * period_ms;
            self.running.push(Timer {
                period_ms: *period_ms,
                began_ms,
                stepped_ms: now_ms,
                rest_ms: period_ms / 2,
                next_ms,
            });
        }
        self.fired_ms.retain(|topic, _| timers.iter().any(|(own, _)| **own == **topic));
        rows
    }

    /// The last tick by the new date is due, because it may have been skipped.
    pub fn follow(&mut self, step: Step, is_uncertain: bool) {
        for timer in &mut self.running {
            timer.began_ms = timer.began_ms.saturating_add_signed(step.by_ms);
            timer.stepped_ms = step.after_ms();
            timer.rest_ms = if is_uncertain { timer.period_ms } else { timer.period_ms / 2 };
            timer.next_ms = step.after_ms() / timer.period_ms * timer.period_ms;
        }
        self.fired_ms.values_mut().for_each(|ms| *ms = step.moved_ms(*ms));
    }

    pub fn next_ms(&self) -> Option<u64> {
        self.running.iter().map(|timer| timer.next_ms).min()
    }

    /// The tick of a timer that is to fire at this date. Missed ticks are not made up.
    pub fn poll(&mut self, index: usize, topic: &str, date_ms: u64) -> Option<Tick> {
        let timer = self.running.get_mut(index).filter(|timer| timer.next_ms <= date_ms)?;
        let tick_ms = date_ms / timer.period_ms * timer.period_ms;
        let is_rested = |fired_ms: &u64| tick_ms >= fired_ms + timer.rest_ms;
        if tick_ms > timer.began_ms && self.fired_ms.get(topic).is_none_or(is_rested) {
            return Some(Tick { at_ms: tick_ms, due_ms: tick_ms.max(timer.stepped_ms) });
        }
        timer.next_ms = tick_ms + timer.period_ms;
        None
    }

    /// Notes a tick of [`Timers::poll`]. Returns the key and the value of its row, if it needs one.
    pub fn fire(
        &mut self,
        index: usize,
        topic: &str,
        tick_ms: u64,
        observed: Observed,
    ) -> Option<Row> {
        let timer = self.running.get_mut(index)?;
        timer.next_ms = tick_ms + timer.period_ms;
        timer.rest_ms = timer.period_ms / 2;
        self.fired_ms.insert(topic.to_owned(), tick_ms);
        (self.is_shared || timer.period_ms >= STORED_PERIOD_MS_MIN)
            .then(|| row(topic, tick_ms, observed))
    }
}

fn row(topic: &str, tick_ms: u64, observed: Observed) -> Row {
    ([ROWS, topic.as_bytes()].concat(), [tick_ms, observed.ms()].map(u64::to_be_bytes).concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    const MIDNIGHT_H: u64 = 480_000;
    const DAILY: &str = "$timer/1d";

    #[test]
    fn a_step_fires_a_skipped_tick_only_if_the_timer_has_run_at_its_true_time() {
        let ticks = |true_start_h: u64| {
            let mut node = Node::start(true_start_h - 5, false, Vec::new());
            node.wait(2);
            node.step(5);
            node.ticks
        };
        assert_eq!(ticks(MIDNIGHT_H - 1), [MIDNIGHT_H]);
        assert_eq!(ticks(MIDNIGHT_H + 1), [] as [u64; 0]);
    }

    #[test]
    fn a_clock_that_is_set_back_and_forth_repeats_no_tick_and_loses_none() {
        for by_h in [-3, 3, 30, -2_000] {
            let mut node = Node::start(MIDNIGHT_H - 1, false, Vec::new());
            node.wait(2);
            node.step(by_h);
            node.wait(4);
            node.step(-by_h);
            node.wait(24);
            assert_eq!(node.ticks, [MIDNIGHT_H, MIDNIGHT_H + 24], "{by_h}");
        }
    }

    #[test]
    fn a_step_to_an_uncertain_date_never_shortens_a_period() {
        let hours_between = |is_uncertain| {
            let mut node = Node::start(MIDNIGHT_H - 1, false, Vec::new());
            node.wait(2);
            node.is_uncertain = is_uncertain;
            node.step(-18);
            (2..48).find(|_| {
                node.wait(1);
                node.ticks.len() == 2
            })
        };
        assert_eq!([false, true].map(hours_between), [Some(18), Some(42)]);
    }

    #[test]
    fn a_boot_with_an_earlier_clock_does_not_repeat_the_last_tick() {
        let mut before = Node::start(MIDNIGHT_H - 1, false, Vec::new());
        before.wait(2);
        for is_uncertain in [false, true] {
            let mut node = Node::start(MIDNIGHT_H - 2, is_uncertain, before.rows.clone());
            node.wait(27);
            assert_eq!(node.ticks, [MIDNIGHT_H + 24]);
        }
    }

    #[test]
    fn a_boot_with_an_earlier_clock_skips_no_tick_if_the_last_one_is_known_to_be_old() {
        let mut before = Node::start(MIDNIGHT_H - 1, false, Vec::new());
        before.wait(2);
        let mut timers = Timers::default();
        before.rows.iter().for_each(|(key, value)| assert!(timers.restore(key, value)));
        let date = Date::new((MIDNIGHT_H - 49) * HOUR_MS, true);
        timers.begin(&[(DAILY.into(), 24 * HOUR_MS)], date, Observed::from_ms(20 * HOUR_MS));
        assert!(timers.poll(0, DAILY, (MIDNIGHT_H - 48) * HOUR_MS).is_some());
    }

    #[test]
    fn a_stored_tick_in_the_far_future_does_not_silence_the_timer() {
        let mut before = Node::start(MIDNIGHT_H + 24 * 365 - 1, false, Vec::new());
        before.wait(2);
        let mut node = Node::start(MIDNIGHT_H - 2, false, before.rows);
        node.wait(3);
        assert_eq!(node.ticks, [MIDNIGHT_H]);
    }

    #[test]
    fn a_new_runner_makes_up_a_tick_of_the_takeover_and_repeats_none() {
        let midnight_ms = MIDNIGHT_H * HOUR_MS;
        let daily = [(DAILY.into(), 24 * HOUR_MS)];
        let run = |rows: &[Row], date_ms: u64| {
            let mut timers = Timers::shared(40_000);
            rows.iter().for_each(|(key, value)| assert!(timers.restore(key, value)));
            let observed = Observed::from_ms(date_ms);
            let mut rows = timers.begin(&daily, Date::new(date_ms, false), observed);
            let tick = timers.poll(0, DAILY, date_ms).map(|tick| (tick.at_ms, tick.due_ms));
            rows.extend(tick.and_then(|(at_ms, _)| timers.fire(0, DAILY, at_ms, observed)));
            (tick, rows)
        };
        let (tick, begun) = run(&[], midnight_ms - HOUR_MS);
        assert_eq!(tick, None);
        let (tick, fired) = run(&begun, midnight_ms + 13_000);
        assert_eq!(tick, Some((midnight_ms, midnight_ms + 13_000)));
        assert_eq!(run(&fired, midnight_ms + 26_000).0, None);
        assert_eq!(run(&begun, midnight_ms + 41_000).0, None);
    }

    struct Node {
        timers: Timers,
        date_ms: u64,
        started_ms: u64,
        is_uncertain: bool,
        ticks: Vec<u64>,
        rows: Vec<(Vec<u8>, Vec<u8>)>,
    }

    impl Node {
        fn start(date_h: u64, is_uncertain: bool, rows: Vec<(Vec<u8>, Vec<u8>)>) -> Self {
            let mut timers = Timers::default();
            rows.iter().for_each(|(key, value)| assert!(timers.restore(key, value)));
            let date_ms = date_h * HOUR_MS;
            timers.begin(
                &[(DAILY.into(), 24 * HOUR_MS)],
                Date::new(date_ms, is_uncertain),
                Observed::default(),
            );
            Self { timers, date_ms, started_ms: date_ms, is_uncertain, ticks: Vec::new(), rows }
        }

        fn wait(&mut self, hours: u64) {
            for _ in 0..hours {
                self.date_ms += HOUR_MS;
                self.look();
            }
        }

        fn step(&mut self, by_h: i64) {
            let by_ms = by_h * HOUR_MS as i64;
            let step = Step { at_ms: self.date_ms, by_ms, started_ms: self.started_ms };
            self.timers.follow(step, self.is_uncertain);
            self.date_ms = self.date_ms.saturating_add_signed(by_ms);
            self.started_ms = self.started_ms.saturating_add_signed(by_ms);
            self.look();
        }

        fn look(&mut self) {
            if let Some(Tick { at_ms, due_ms }) = self.timers.poll(0, DAILY, self.date_ms) {
                assert_eq!(due_ms, self.date_ms, "a tick is new when it fires");
                self.rows.extend(self.timers.fire(0, DAILY, at_ms, Observed::default()));
                self.ticks.push(at_ms / HOUR_MS);
            }
        }
    }
}
