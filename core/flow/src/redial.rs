//! The schedule of attempts to reach one address.
//!
//! A failed dial costs kilobytes, and a probe some fifty bytes. A node without any link dials often. A linked node
//! sends probes, and dials when one is answered.

use crate::backoff::{exponential_ms, jittered_ms};

/// Longest pause between dials of an address that answers no probe. Lower: more bytes for nodes that are gone; higher:
/// a node that ignores probes is found later.
pub const DIAL_PAUSE_MS_MAX: u64 = 6 * 3_600_000;
/// Failed dials after answered probes that are tolerated; each further one doubles the pause between probes.
const FALSE_ANSWERS: u32 = 2;
/// The pause between dials that are not urgent doubles this often with each failure.
const DIAL_DOUBLINGS: u32 = 5;
/// The pause between probes is the length of the outage divided by this.
const OUTAGE_DIVISOR: u64 = 8;

/// Urgent dials without an answer after which a metered line gets probes in their place, and the pause between further dials.
const SILENT_DIALS: u32 = 3;
const SILENT_DIAL_PAUSE_MS: u64 = 30_000;

/// The pauses of a [`Redial`].
#[derive(Debug, Clone, Copy)]
pub struct Pauses {
    /// After the first failed dial.
    pub first_ms: u64,
    /// Between urgent dials, and between the first probes.
    pub urgent_ms: u64,
    /// Between probes in a long outage.
    pub probe_ms: u64,
    /// The longest pause between probes of an address that answers them and refuses the link.
    pub refused_ms: u64,
}

/// The circumstances of an attempt.
#[derive(Debug, Clone, Copy)]
pub struct Demand {
    /// Time matters more than bytes.
    pub is_urgent: bool,
    /// The line may be metered or narrow, and the last dial has got no answer.
    pub prefers_probes: bool,
    /// Addresses that share one budget of bytes. Pauses grow by this factor.
    pub sharers: u64,
}

/// The driver's next task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Dial,
    Probe,
    /// Poll again after these milliseconds, or when the [`Demand`] changes.
    Wait(u64),
}

/// The attempts of one outage.
#[derive(Debug, Clone)]
pub struct Redial {
    pauses: Pauses,
    since_ms: u64,
    dialled_ms: u64,
    probed_ms: u64,
    failures: u32,
    urgent_failures: u32,
    is_answered: bool,
    false_answers: u32,
    random: u32,
}

/// When a leaf without a link dials urgently. Outside these times the leaf only probes, because its line may be metered.
#[derive(Debug, Clone, Copy, Default)]
pub struct Search {
    began_ms: u64,
    /// Times that a member's request to knock again has renewed the search.
    renewals: u32,
}

impl Search {
    /// Long enough for the restart of a hub, and for another member to take the leaf.
    const URGENT_MS: u64 = 120_000;

    /// The link has ended.
    pub fn new(now_ms: u64) -> Self {
        Self { began_ms: now_ms, renewals: 0 }
    }

    pub fn is_urgent(&self, now_ms: u64) -> bool {
        now_ms < self.began_ms + Self::URGENT_MS
    }

    /// A member takes the leaf if the leaf keeps knocking. A member that never does so causes ever rarer searches.
    pub fn handle_wait(&mut self, now_ms: u64) {
        let pause_ms = exponential_ms(Self::URGENT_MS / 2, DIAL_PAUSE_MS_MAX, self.renewals);
        if now_ms >= self.began_ms + pause_ms {
            *self = Self { began_ms: now_ms, renewals: self.renewals + 1 };
        }
    }
}

impl Redial {
    /// A schedule whose first dial is due at `start_ms`.
    pub fn new(pauses: Pauses, start_ms: u64) -> Self {
        Self {
            pauses,
            since_ms: start_ms,
            dialled_ms: start_ms,
            probed_ms: start_ms,
            failures: 0,
            urgent_failures: 0,
            is_answered: false,
            false_answers: 0,
            random: 0,
        }
    }

    pub fn poll(&self, demand: Demand, now_ms: u64) -> Step {
        let sharers = demand.sharers.max(1);
        let probes_urgently =
            demand.is_urgent && demand.prefers_probes && self.failures >= SILENT_DIALS;
        let (dial_pause_ms, probe_pause_ms) = if probes_urgently {
            (SILENT_DIAL_PAUSE_MS, self.pauses.urgent_ms)
        } else {
            (self.dial_pause_ms(demand.is_urgent), self.probe_pause_ms(sharers))
        };
        let dial_ms = self.dialled_ms + dial_pause_ms * sharers;
        let probe_ms = self.probed_ms + probe_pause_ms;
        if self.is_answered || now_ms >= dial_ms {
            Step::Dial
        } else if now_ms >= probe_ms {
            Step::Probe
        } else {
            Step::Wait(dial_ms.min(probe_ms) - now_ms)
        }
    }

    /// Records a dial that gave no link. `random` is 32 random bits.
    pub fn handle_failure(&mut self, demand: Demand, now_ms: u64, random: u32) {
        self.failures = self.failures.saturating_add(1);
        if demand.is_urgent {
            // The fault may be this node's own line, so the outage of the address counts from now.
            self.urgent_failures = self.urgent_failures.saturating_add(1);
            self.since_ms = now_ms;
        } else if self.is_answered {
            self.false_answers += 1;
        }
        self.is_answered = false;
        self.dialled_ms = now_ms;
        self.probed_ms = now_ms;
        self.random = random;
    }

    /// Records the result of the probe that left at `sent_ms`.
    pub fn handle_probe(&mut self, is_answered: bool, sent_ms: u64) {
        self.is_answered = is_answered;
        self.probed_ms = sent_ms;
    }

    /// Failed dials so far.
    pub fn failures(&self) -> u32 {
        self.failures
    }

    fn dial_pause_ms(&self, is_urgent: bool) -> u64 {
        let Pauses { first_ms, urgent_ms, .. } = self.pauses;
        let pause_ms = match self.failures {
            0 => 0,
            failures if is_urgent => exponential_ms(first_ms, urgent_ms, failures - 1),
            failures => {
                let doublings = (failures - self.urgent_failures).saturating_mul(DIAL_DOUBLINGS);
                exponential_ms(first_ms, DIAL_PAUSE_MS_MAX, doublings)
            }
        };
        jittered_ms(pause_ms, self.random)
    }

    fn probe_pause_ms(&self, sharers: u64) -> u64 {
        let by_outage_ms = self.probed_ms.saturating_sub(self.since_ms) / OUTAGE_DIVISOR;
        // The jitter spreads the probes of addresses that failed together.
        let by_outage_ms = jittered_ms(by_outage_ms, self.random);
        let pause_ms = by_outage_ms.min(self.pauses.probe_ms * sharers).max(self.pauses.urgent_ms);
        let doublings = self.false_answers.saturating_sub(FALSE_ANSWERS);
        exponential_ms(pause_ms, pause_ms.max(self.pauses.refused_ms * sharers), doublings)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAUSES: Pauses =
        Pauses { first_ms: 100, urgent_ms: 1_000, probe_ms: 30_000, refused_ms: DIAL_PAUSE_MS_MAX };
    const LINKED: Demand = Demand { is_urgent: false, prefers_probes: false, sharers: 1 };
    const ISOLATED: Demand = Demand { is_urgent: true, ..LINKED };
    const LEAF: Demand = Demand { prefers_probes: true, ..ISOLATED };
    const DAY_MS: u64 = 86_400_000;

    #[test]
    fn absent_nodes_share_a_budget_even_when_probes_mislead() {
        for (sharers, answers) in [(1, false), (1, true), (100, false), (100, true)] {
            let mut redial = Redial::new(PAUSES, 0);
            let demand = Demand { sharers, ..LINKED };
            run(&mut redial, demand, 0..DAY_MS, answers);
            let (dials, probes) = run(&mut redial, demand, DAY_MS..31 * DAY_MS, answers);
            let bytes_a_day = (dials * 8_000 + probes * 50) * sharers / 30;
            assert!((1..250_000).contains(&bytes_a_day), "{sharers}, {answers}: {bytes_a_day}");
        }
    }

    #[test]
    fn a_node_that_returns_after_a_day_is_dialled_after_one_probe() {
        let mut redial = Redial::new(PAUSES, 0);
        run(&mut redial, LINKED, 0..DAY_MS, false);
        assert_eq!(run(&mut redial, LINKED, DAY_MS..DAY_MS + 30_000, true), (1, 1));
    }

    #[test]
    fn a_node_that_loses_its_last_link_dials_every_second() {
        let mut redial = Redial::new(PAUSES, 0);
        run(&mut redial, LINKED, 0..DAY_MS, false);
        assert_eq!(run(&mut redial, ISOLATED, DAY_MS..DAY_MS + 60_000, false), (60, 0));
    }

    #[test]
    fn a_leaf_that_reaches_no_member_sends_little_and_still_finds_one_that_returns() {
        let mut redial = Redial::new(PAUSES, 0);
        let search = Search::new(0);
        let urgent_ms = (0..DAY_MS).find(|now_ms| !search.is_urgent(*now_ms)).unwrap();
        let first = run(&mut redial, LEAF, 0..urgent_ms, false);
        let later = run(&mut redial, LINKED, urgent_ms..DAY_MS, false);
        // An unanswered dial is four packets of 1,250 bytes.
        let bytes = (first.0 + later.0) * 5_000 + (first.1 + later.1) * 80;
        assert!(bytes < 400_000, "{bytes} bytes for one address on the first day");
        assert_eq!(run(&mut redial, LINKED, DAY_MS..DAY_MS + 30_000, true), (1, 1));
    }

    #[test]
    fn a_leaf_probes_a_silent_hub_each_second_and_dials_at_its_answer() {
        let mut redial = Redial::new(PAUSES, 0);
        let (dials, probes) = run(&mut redial, LEAF, 0..100_000, false);
        assert!(dials == 6 && probes > 90, "{dials} dials and {probes} probes");
        assert_eq!(run(&mut redial, LEAF, 100_000..101_000, true), (1, 1));
    }

    #[test]
    fn a_member_that_never_takes_the_leaf_causes_few_searches() {
        let mut search = Search::new(0);
        let is_urgent = |now_ms: &u64| {
            search.handle_wait(*now_ms);
            search.is_urgent(*now_ms)
        };
        let urgent_s = (0..DAY_MS).step_by(1_000).filter(is_urgent).count();
        assert!((600..1_800).contains(&urgent_s), "{urgent_s}");
    }

    /// Dials and probes in a span of time in which all dials fail.
    fn run(
        redial: &mut Redial,
        demand: Demand,
        span: std::ops::Range<u64>,
        answers: bool,
    ) -> (u64, u64) {
        let mut now_ms = span.start;
        let mut dials = 0;
        let mut probes = 0;
        while now_ms < span.end {
            match redial.poll(demand, now_ms) {
                Step::Dial => {
                    dials += 1;
                    redial.handle_failure(demand, now_ms, u32::MAX);
                }
                Step::Probe => {
                    probes += 1;
                    redial.handle_probe(answers, now_ms);
                }
                Step::Wait(ms) => now_ms += ms,
            }
        }
        (dials, probes)
    }
}
