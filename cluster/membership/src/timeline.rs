//! The true time of readings on a machine whose wall clock may be wrong.
//!
//! The numbers of a node's messages only rise, and are cut into *spans*. A span ends with the process, or when the wall clock is
//! set. So the wall clock has one error in a span. The spans of one boot share a monotonic clock, so one comparison with a trusted
//! clock gives the errors of all of them. A boot without a comparison has uncertain times, which lie between those of its neighbours.

pub mod property;

pub use outpost_model::node_time::Basis;

/// Spans that a store remembers. Each start and each setting of the clock begins one. Beyond this, spans with equal errors become
/// one, or the readings of the two oldest spans get uncertain times. Metric: `outpost_messages_uncertain_times_total`.
pub const CLOCK_SPANS_MAX: usize = 256;

/// Two clocks within this distance agree. Lower: a leaf that keeps its own clock, 10 s from its hub's, is never confirmed; higher:
/// a time may be wrong by as much.
pub const AGREE_MS: u64 = 20_000;

/// A smaller error moves no time. Lower: the delay of a comparison moves right times; higher: a time may be wrong by as much.
pub const EXACT_MS: u64 = 2_000;

/// 2020-01-01. An earlier clock has no date.
pub const DATED_MS: i64 = 1_577_836_800_000;

/// The clocks of a node at one moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Moment {
    /// The number of the next message.
    pub seq: u64,
    /// The clock that messages are stamped with. No setting moves it.
    pub stamp_ms: u64,
    pub wall_ms: u64,
    /// Time since the boot.
    pub uptime_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Span {
    pub first_seq: u64,
    /// Names the boot. 0: the boot is unknown or over.
    pub boot: u64,
    /// The stamps at both ends.
    pub began_ms: u64,
    pub ended_ms: u64,
    /// The wall clock minus the stamps.
    pub wall_shift_ms: i64,
    /// The uptime minus the stamps.
    pub uptime_shift_ms: i64,
    /// The true time minus the wall clock. It is an estimate without a basis.
    pub error_ms: i64,
    pub basis: Basis,
}

/// The time of one reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dated {
    pub wall_ms: u64,
    pub basis: Basis,
    pub is_of_this_process: bool,
}

/// All spans, the oldest first. The last one is the present.
#[derive(Debug, Clone)]
pub struct Timeline {
    spans: Vec<Span>,
    /// The place of the first span of this process.
    own: usize,
    boot: u64,
}

impl Timeline {
    /// Continues the spans of earlier processes. `basis` is the reason to believe the wall clock now.
    pub fn begin(mut spans: Vec<Span>, boot: u64, at: Moment, basis: Basis) -> Self {
        for span in &mut spans {
            span.first_seq = span.first_seq.min(at.seq);
            // A virtual machine may return to a snapshot, with the same boot.
            let is_past = shifted(span.began_ms, span.uptime_shift_ms) <= signed(at.uptime_ms);
            if span.boot != boot || !is_past {
                span.boot = 0;
            }
        }
        let mut timeline = Self { own: spans.len(), spans, boot };
        timeline.observe(at, basis);
        timeline
    }

    /// The wall clock was set, or a trusted clock agrees with it.
    pub fn observe(&mut self, at: Moment, basis: Basis) {
        let is_start = self.own == self.spans.len();
        if !is_start {
            self.reach(at.stamp_ms);
        }
        let mut new = Span::at(at, self.boot, basis);
        let is_known = |place: &usize| self.is_of_boot(*place) && self.spans[*place].is_known();
        if let Some(place) = (0..self.spans.len()).rfind(is_known) {
            let known = self.spans[place];
            let carried = if place < self.own { Basis::Inferred } else { known.basis };
            if known.agrees_with(&new) {
                new.basis = basis.max(carried);
            } else if basis <= Basis::Inferred {
                // The monotonic clock may have stood still in a sleep. The uptime at a start includes the sleep.
                new.basis = if is_start { carried } else { Basis::None };
                new.error_ms = known.boot_ms().saturating_sub(new.boot_ms());
            }
        }
        if self.outranks_own_clock(&new) {
            for place in self.places_of_boot() {
                self.spans[place].basis = self.spans[place].basis.min(Basis::Inferred);
            }
        }
        self.correct_by(&new);
        let goes_on = |last: &Span| {
            (last.wall_shift_ms, last.error_ms, last.basis)
                == (new.wall_shift_ms, new.error_ms, new.basis)
        };
        if is_start || !self.spans.last().is_some_and(goes_on) {
            self.spans.push(new);
        }
        while self.spans.len() > CLOCK_SPANS_MAX {
            self.merge_two();
        }
        self.place_uncertain();
    }

    /// The own clock of a lone node was set. A hub takes [`Timeline::observe`], because its doubt would mark the times of all sites.
    pub fn observe_alone(&mut self, at: Moment) {
        if !self.contradicts_own_clock(&Span::at(at, self.boot, Basis::Own)) {
            return self.observe(at, Basis::Own);
        }
        for place in self.places_of_boot() {
            self.spans[place].basis = Basis::None;
        }
        self.observe(at, Basis::None);
    }

    /// The present span lasts at least until this stamp.
    pub fn reach(&mut self, stamp_ms: u64) {
        if let Some(last) = self.spans.last_mut() {
            last.ended_ms = last.ended_ms.max(stamp_ms);
        }
    }

    /// The state for [`Timeline::begin`].
    pub fn spans(&self) -> &[Span] {
        &self.spans
    }

    pub fn present(&self) -> &Span {
        self.spans.last().expect("each start adds a span")
    }

    /// The time of the message with this number and stamp. `None`: the message is older than all spans.
    pub fn by_stamp(&self, seq: u64, stamp_ms: u64) -> Option<Dated> {
        let place = self.place_of(seq)?;
        Some(self.dated(place, shifted(stamp_ms, self.spans[place].wall_shift_ms)))
    }

    /// Like [`Timeline::by_stamp`], for a time that the wall clock showed when the number was issued.
    pub fn by_wall(&self, seq: u64, wall_ms: u64) -> Option<Dated> {
        Some(self.dated(self.place_of(seq)?, signed(wall_ms)))
    }

    /// The stamp of such a time, if this process has issued the number.
    pub fn stamp_ms(&self, seq: u64, wall_ms: u64) -> Option<u64> {
        let place = self.place_of(seq).filter(|place| *place >= self.own)?;
        Some(wall_ms.saturating_add_signed(self.spans[place].wall_shift_ms.saturating_neg()))
    }

    /// The time from which a comparison would still correct the readings: the first start in this boot.
    pub fn first_ms_of_boot(&self) -> u64 {
        let first = (0..self.spans.len()).find(|place| self.is_of_boot(*place));
        first.map_or(0, |place| self.spans[place].first_ms().max(0).cast_unsigned())
    }

    fn place_of(&self, seq: u64) -> Option<usize> {
        self.spans.partition_point(|span| span.first_seq <= seq).checked_sub(1)
    }

    fn dated(&self, place: usize, wall_ms: i64) -> Dated {
        let span = &self.spans[place];
        let latest_ms = if span.is_known() { None } else { self.next_known_ms(place) };
        let wall_ms = wall_ms.saturating_add(span.error_ms).min(latest_ms.unwrap_or(i64::MAX));
        let wall_ms = wall_ms.max(0).cast_unsigned();
        Dated { wall_ms, basis: span.basis, is_of_this_process: place >= self.own }
    }

    fn next_known_ms(&self, place: usize) -> Option<i64> {
        self.spans[place..].iter().find(|span| span.is_known()).map(Span::first_ms)
    }

    fn is_of_boot(&self, place: usize) -> bool {
        place >= self.own || self.spans[place].boot != 0
    }

    fn places_of_boot(&self) -> Vec<usize> {
        (0..self.spans.len()).filter(|place| self.is_of_boot(*place)).collect()
    }

    /// Whether a setting of a node's own clock is a correction. The first setting of a boot is one if it goes forward, because a
    /// machine without a clock chip boots behind. So is a return to a time that the clock has kept earlier in this boot.
    fn outranks_own_clock(&self, new: &Span) -> bool {
        let spans: Vec<_> = self.places_of_boot().into_iter().map(|at| self.spans[at]).collect();
        let is_trusted = |span: &Span| span.basis > Basis::Own;
        if new.basis != Basis::Own
            || spans.iter().any(is_trusted)
            || spans.iter().all(|span| span.agrees_with(new))
        {
            return false;
        }
        let at_boot = &spans[0];
        let is_first = spans.iter().all(|span| span.has_clock_of(at_boot));
        let is_forward = new.shown_boot_ms() > at_boot.shown_boot_ms();
        (is_first && is_forward) || is_return(&spans, new)
    }

    /// Whether a node's own clock is set back to a time that it has not kept in this boot. One of the two times is wrong, and
    /// nothing shows which.
    fn contradicts_own_clock(&self, new: &Span) -> bool {
        let spans: Vec<_> = self.places_of_boot().into_iter().map(|at| self.spans[at]).collect();
        self.present().is_known()
            && new.shown_boot_ms() < self.present().shown_boot_ms()
            && spans.iter().all(|span| span.basis <= Basis::Own)
            && !is_return(&spans, new)
    }

    /// Gives the weaker spans of this boot the time of a new span.
    fn correct_by(&mut self, new: &Span) {
        let of_boot = self.places_of_boot();
        let is_rival = |span: &Span| span.basis >= new.basis && !span.agrees_with(new);
        // Either a trusted clock is wrong, or the uptime has stood still between two processes.
        let is_disputed = of_boot.iter().any(|place| is_rival(&self.spans[*place]));
        for place in of_boot {
            let span = &mut self.spans[place];
            if span.basis >= new.basis {
                continue;
            }
            if is_disputed && place < self.own {
                if span.basis == Basis::Inferred && !span.agrees_with(new) {
                    span.basis = Basis::None;
                }
                continue;
            }
            let error_ms =
                span.error_ms.saturating_add(new.boot_ms().saturating_sub(span.boot_ms()));
            span.error_ms = if error_ms.unsigned_abs() <= EXACT_MS { 0 } else { error_ms };
            span.basis = new.basis;
        }
    }

    /// An uncertain span stays where it is if that is possible, because the machine may have a clock chip. Otherwise it follows
    /// the span before it.
    fn place_uncertain(&mut self) {
        let mut earliest_ms = None;
        let mut before_ms = None;
        for place in 0..self.spans.len() {
            let latest_ms = self.next_known_ms(place);
            let span = &mut self.spans[place];
            let length_ms = span.last_ms().saturating_sub(span.first_ms());
            let last_start_ms = latest_ms.map(|ms| ms.saturating_sub(length_ms));
            let fits = |ms: &i64| {
                (earliest_ms.unwrap_or(DATED_MS)..=last_start_ms.unwrap_or(i64::MAX)).contains(ms)
            };
            if span.is_known() {
                earliest_ms = Some(span.last_ms());
            } else if !fits(&span.first_ms())
                && let Some(first_ms) = before_ms.filter(fits).or(earliest_ms).or(last_start_ms)
            {
                let by_ms = first_ms.saturating_sub(span.first_ms());
                span.error_ms = span.error_ms.saturating_add(by_ms);
            }
            before_ms = Some(span.last_ms());
        }
    }

    fn merge_two(&mut self) {
        let terms = |span: &Span| (span.wall_shift_ms, span.error_ms, span.is_known());
        let are_alike = |pair: &[Span]| {
            let (wall_a, error_a, known_a) = terms(&pair[0]);
            let (wall_b, error_b, known_b) = terms(&pair[1]);
            (wall_a, known_a) == (wall_b, known_b) && error_a.abs_diff(error_b) <= EXACT_MS
        };
        let alike = self.spans[..self.own].windows(2).position(are_alike);
        let place = alike.unwrap_or(0);
        let second = self.spans.remove(place + 1);
        let first = &mut self.spans[place];
        first.basis = if alike.is_some() { first.basis.min(second.basis) } else { Basis::None };
        first.ended_ms = first.ended_ms.max(second.ended_ms);
        first.boot = 0;
        // The merged span has no single uptime, so no later comparison may correct it.
        self.own = self.own.saturating_sub(1).max(place + 1);
    }
}

impl Span {
    pub fn is_known(&self) -> bool {
        self.basis > Basis::None
    }

    fn at(at: Moment, boot: u64, basis: Basis) -> Self {
        Self {
            first_seq: at.seq,
            boot,
            began_ms: at.stamp_ms,
            ended_ms: at.stamp_ms,
            wall_shift_ms: signed(at.wall_ms).saturating_sub(signed(at.stamp_ms)),
            uptime_shift_ms: signed(at.uptime_ms).saturating_sub(signed(at.stamp_ms)),
            error_ms: 0,
            basis,
        }
    }

    fn first_ms(&self) -> i64 {
        shifted(self.began_ms, self.wall_shift_ms).saturating_add(self.error_ms)
    }

    fn last_ms(&self) -> i64 {
        shifted(self.ended_ms, self.wall_shift_ms).saturating_add(self.error_ms)
    }

    /// The time of the boot, by this span.
    fn boot_ms(&self) -> i64 {
        self.shown_boot_ms().saturating_add(self.error_ms)
    }

    /// The time of the boot, by the wall clock of this span without its correction.
    fn shown_boot_ms(&self) -> i64 {
        self.wall_shift_ms.saturating_sub(self.uptime_shift_ms)
    }

    fn has_clock_of(&self, other: &Self) -> bool {
        self.shown_boot_ms().abs_diff(other.shown_boot_ms()) <= AGREE_MS
    }

    fn agrees_with(&self, other: &Self) -> bool {
        self.boot_ms().abs_diff(other.boot_ms()) <= AGREE_MS
    }
}

/// Whether a clock is set to a time that it has kept in these spans of one boot. A time that was found wrong does not count, except
/// the one at the boot, because only a guess has overruled that one.
fn is_return(spans: &[Span], new: &Span) -> bool {
    let counts =
        |span: &&Span| span.error_ms.unsigned_abs() <= AGREE_MS || span.has_clock_of(&spans[0]);
    spans.iter().filter(counts).any(|span| span.has_clock_of(new))
}

fn signed(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

fn shifted(ms: u64, by_ms: i64) -> i64 {
    signed(ms).saturating_add(by_ms)
}

#[cfg(test)]
mod tests;
