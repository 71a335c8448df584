//! Failure detection for one link: pings are frequent around traffic and rare on an idle link.
//!
//! The driver passes the link's counters every [`SAMPLE_MS`], and more rarely on an idle link. Any packet of the peer counts as an answer, so a ping
//! that waits behind a backlog does not end the link.
//!
//! The link of a leaf saves bytes: a single message is followed by pings only if it gets no answer.

mod slow_line;

use slow_line::SlowLine;
pub use slow_line::{SLOW_LINE_SILENCE_MS_MAX, Transferred};

/// Interval of samples, and of repeated pings.
pub const SAMPLE_MS: u64 = 200;
/// Silence that ends a link while an answer is due; more on links with a long round trip. Lower: unstable links flap;
/// higher: a cut is noticed later.
pub const SILENCE_MS_MAX: u64 = 2_400;
/// Interval of pings on an idle link when neither end sets one. Many NATs drop a UDP flow after 30 s.
pub const KEEP_ALIVE_MS: u64 = 20_000;
/// Longest interval of pings that a peer can request. Higher: a dead idle link holds its memory longer.
pub const KEEP_ALIVE_MS_MAX: u64 = 3_600_000;

/// A link is idle once the peer has answered this long after the last traffic.
const ACTIVE_MS: u64 = 2_000;
/// Silence before a ping on an active link.
const ACTIVE_PING_MS: u64 = 800;
/// The same on the link of a leaf, so that a reading each second needs no ping.
const LEAF_PING_MS: u64 = 1_200;
/// Traffic that goes on for so long is a flow. Shorter traffic is a single message with its answer.
const FLOW_MS: u64 = 900;
/// A link counts as carrying a flow for so long after its start.
const START_MS: u64 = 5_000;
/// After a single message, samples go on for this time. They show a repetition that gets no answer.
const WATCH_MS: u64 = 600;
/// Interval of pings in a silence that only a slow line is allowed.
const PATIENT_PING_MS: u64 = 1_000;
/// The acceptor pings this much later, so that normally only the dialler does.
const ACCEPTOR_DELAY_MS: u64 = 400;
/// Pings that must get lost before a link ends.
const LAST_PINGS: u64 = 4;
/// A longer gap between samples means that this process stood still.
const STALL_MS: u64 = 1_000;

/// The counters of a link. Only their changes matter.
#[derive(Debug, Clone, Copy, Default)]
pub struct Sample {
    /// Grows with each authenticated packet of the peer.
    pub received: u64,
    /// Grows with data in either direction, but not with pings and acknowledgements.
    pub traffic: u64,
    /// Data waits to be sent.
    pub has_backlog: bool,
    pub rtt_ms: u64,
    pub bytes: Transferred,
}

/// The driver's task after a sample.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Wait,
    /// Send a packet that the peer must acknowledge.
    Ping,
    Close,
}

/// The failure detector at one end of a link.
#[derive(Debug, Clone)]
pub struct Liveness {
    is_dialler: bool,
    is_of_leaf: bool,
    keep_alive_ms: u64,
    last: Sample,
    sampled_ms: u64,
    received_ms: u64,
    traffic_ms: u64,
    /// The start of the traffic that has had no pause since.
    traffic_since_ms: u64,
    /// Traffic has followed the peer's last packet.
    is_unanswered: bool,
    /// Start of the silence that counts against the peer.
    expecting_since_ms: Option<u64>,
    /// The first and the last ping of that silence.
    pings_ms: Option<(u64, u64)>,
    slow_line: SlowLine,
}

impl Liveness {
    /// A detector for a link that came up at time 0.
    pub fn new(is_dialler: bool) -> Self {
        Self {
            is_dialler,
            is_of_leaf: false,
            keep_alive_ms: KEEP_ALIVE_MS,
            last: Sample::default(),
            sampled_ms: 0,
            received_ms: 0,
            traffic_ms: 0,
            traffic_since_ms: 0,
            is_unanswered: false,
            expecting_since_ms: None,
            pings_ms: None,
            slow_line: SlowLine::default(),
        }
    }

    /// The same between a leaf and its hub.
    pub fn of_leaf(is_dialler: bool) -> Self {
        Self { is_of_leaf: true, ..Self::new(is_dialler) }
    }

    /// Applies the keep-alive settings of both ends. The dialler's has priority, as NAT and meter are on its side.
    pub fn negotiate(&mut self, own_ms: Option<u64>, peer_ms: Option<u64>) {
        let chosen = if self.is_dialler { own_ms.or(peer_ms) } else { peer_ms.or(own_ms) };
        self.keep_alive_ms =
            chosen.unwrap_or(KEEP_ALIVE_MS).clamp(ACTIVE_PING_MS, KEEP_ALIVE_MS_MAX);
    }

    pub fn handle_sample(&mut self, sample: Sample, now_ms: u64) -> Action {
        self.record(sample, now_ms);
        let is_active = self.is_active();
        let active_ms = if self.is_of_leaf { LEAF_PING_MS } else { ACTIVE_PING_MS };
        let interval_ms = match (is_active, self.is_dialler) {
            (true, true) => active_ms,
            (true, false) => active_ms + ACCEPTOR_DELAY_MS,
            (false, true) => self.keep_alive_ms,
            (false, false) => self.keep_alive_ms + ACCEPTOR_DELAY_MS + sample.rtt_ms,
        };
        // A single message is a ping itself.
        let is_single = is_active && !self.has_flow();
        let quiet_ms = if is_single { self.traffic_since_ms } else { 0 }.max(self.received_ms);
        let is_ping_due = now_ms >= quiet_ms + interval_ms;
        if !is_active && !is_ping_due {
            return Action::Wait;
        }
        let since_ms = *self.expecting_since_ms.get_or_insert(now_ms);
        let deadline_ms = since_ms + SILENCE_MS_MAX.max(active_ms + 3 * sample.rtt_ms);
        if now_ms >= deadline_ms.max(since_ms + self.slow_line.patience_ms(since_ms)) {
            return Action::Close;
        }
        if is_ping_due { self.ping(now_ms, deadline_ms) } else { Action::Wait }
    }

    /// The link is idle, and needs no sample before this time unless it carries data or gets a ping.
    pub fn rests_until_ms(&self) -> Option<u64> {
        let is_idle = !self.is_active() && self.sampled_ms >= self.traffic_ms + WATCH_MS;
        (is_idle && self.expecting_since_ms.is_none())
            .then_some(self.received_ms + self.keep_alive_ms)
    }

    fn has_flow(&self) -> bool {
        !self.is_of_leaf
            || self.traffic_ms < START_MS
            || self.traffic_ms >= self.traffic_since_ms + FLOW_MS
    }

    fn is_active(&self) -> bool {
        self.is_unanswered || (self.has_flow() && self.received_ms <= self.traffic_ms + ACTIVE_MS)
    }

    fn record(&mut self, sample: Sample, now_ms: u64) {
        let has_received = sample.received != self.last.received;
        self.slow_line.handle_sample(sample.bytes, has_received, now_ms);
        if has_received {
            self.received_ms = now_ms;
        }
        if has_received || now_ms > self.sampled_ms + STALL_MS {
            self.expecting_since_ms = None;
            self.pings_ms = None;
        }
        if sample.traffic != self.last.traffic || sample.has_backlog {
            if now_ms > self.traffic_ms + ACTIVE_MS + SAMPLE_MS && !self.is_unanswered {
                self.traffic_since_ms = now_ms;
            }
            self.traffic_ms = now_ms;
            self.is_unanswered = true;
        }
        self.is_unanswered &= !has_received;
        self.last = sample;
        self.sampled_ms = now_ms;
    }

    /// Repeats a ping only when its answer is overdue, or when time is left for few more.
    fn ping(&mut self, now_ms: u64, deadline_ms: u64) -> Action {
        let (first_ms, last_ms) = self.pings_ms.get_or_insert((now_ms, now_ms));
        let is_overdue = now_ms > *first_ms + self.last.rtt_ms + SAMPLE_MS / 2;
        let is_late = now_ms + self.last.rtt_ms + LAST_PINGS * SAMPLE_MS > deadline_ms;
        let is_patient = now_ms >= deadline_ms && now_ms < *last_ms + PATIENT_PING_MS;
        if now_ms != *first_ms && (is_patient || !(is_overdue || is_late)) {
            return Action::Wait;
        }
        *last_ms = now_ms;
        Action::Ping
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use super::*;

    const HOUR_MS: u64 = 3_600_000;

    #[test]
    fn an_idle_link_carries_one_ping_an_interval() {
        for (settings, interval_ms) in [
            ([None, None], KEEP_ALIVE_MS),
            ([Some(300_000), None], 300_000),
            ([None, Some(300_000)], 300_000),
            ([Some(10_000), Some(300_000)], 10_000),
        ] {
            let mut pair = Pair::new(300);
            pair.ends[0].negotiate(settings[0], settings[1]);
            pair.ends[1].negotiate(settings[1], settings[0]);
            pair.run(6_000, None);
            pair.pings = 0;
            pair.run(HOUR_MS, None);
            let most = HOUR_MS / interval_ms;
            assert!((most * 9 / 10..=most).contains(&pair.pings), "{settings:?}: {}", pair.pings);
            assert!(pair.sample_count < 50 + 10 * most, "{settings:?}: {}", pair.sample_count);
            assert_eq!(pair.closed_ms, [None, None]);
        }
    }

    #[test]
    fn both_ends_notice_a_cut_within_3_s_of_one_way_traffic() {
        assert_both_ends_notice_a_cut(|| Pair::new(300));
    }

    fn assert_both_ends_notice_a_cut(new_pair: fn() -> Pair) {
        for traffic in [(0, 50), (1, 50), (0, 1_000), (1, 1_000), (0, 2_000), (1, 2_000)] {
            for cut_ms in (30_000..32_000).step_by(50) {
                let mut pair = new_pair();
                pair.run(cut_ms, Some(traffic));
                assert_eq!(pair.closed_ms, [None, None]);
                pair.loss_percent = 100;
                pair.run(3_000, Some(traffic));
                assert!(pair.closed_ms.iter().all(Option::is_some), "{traffic:?} at {cut_ms}");
            }
        }
    }

    #[test]
    fn one_frame_ends_a_dead_idle_link_and_the_other_end_follows_at_its_keep_alive() {
        for sender in [0, 1] {
            let mut pair = Pair::new(100);
            pair.run(10_000, None);
            pair.loss_percent = 100;
            pair.send(sender, Packet::Data);
            pair.run(3_000, None);
            assert!(pair.closed_ms[sender].is_some() && pair.closed_ms[1 - sender].is_none());
            pair.run(KEEP_ALIVE_MS, None);
            assert!(pair.closed_ms[1 - sender].is_some());
        }
    }

    #[test]
    fn slow_and_lossy_lines_do_not_flap() {
        for rtt_ms in [300, 500, 2_500] {
            for traffic in [None, Some((0, 50)), Some((1, 5_000))] {
                let mut pair = Pair::new(rtt_ms);
                pair.loss_percent = 3;
                pair.run(4 * HOUR_MS, traffic);
                assert_eq!(pair.closed_ms, [None, None], "{rtt_ms} ms, {traffic:?}");
            }
        }
    }

    #[test]
    fn the_single_readings_of_a_leaf_need_no_ping_and_one_of_them_finds_a_dead_hub() {
        for every_ms in [1_000, 10_000] {
            let mut pair = Pair::of_leaf();
            pair.run(20_000, Some((0, every_ms)));
            pair.pings = 0;
            pair.run(HOUR_MS - 50, Some((0, every_ms)));
            assert_eq!((pair.pings, pair.closed_ms), (0, [None, None]), "every {every_ms} ms");
            pair.loss_percent = 100;
            pair.run(3_000, Some((0, every_ms)));
            assert!(pair.closed_ms[0].is_some(), "every {every_ms} ms");
        }
    }

    #[test]
    fn both_ends_of_a_leaf_s_link_notice_a_cut_within_3_s_of_a_flow() {
        assert_both_ends_notice_a_cut(Pair::of_leaf);
    }

    #[test]
    fn a_leaf_that_sends_once_a_minute_finds_a_dead_hub_with_its_next_ping() {
        let mut pair = Pair::of_leaf();
        pair.run(121_000, Some((0, 60_000)));
        pair.loss_percent = 100;
        pair.run(KEEP_ALIVE_MS + 3_000, None);
        assert!(pair.closed_ms[0].is_some());
    }

    #[test]
    fn only_a_line_that_has_shown_itself_slow_may_stall_for_half_a_minute() {
        let silence_ms = |bytes_s: u64| {
            let mut liveness = Liveness::new(true);
            let closes = |now_ms: &u64| {
                let heard_ms = (*now_ms).min(5_000);
                let sent = heard_ms * bytes_s / 1_000;
                let bytes = Transferred { written: 1 << 30, sent, ..Transferred::default() };
                let sample =
                    Sample { received: heard_ms, traffic: heard_ms, bytes, ..Sample::default() };
                liveness.handle_sample(sample, *now_ms) == Action::Close
            };
            (1..999).map(|count| count * SAMPLE_MS).find(closes).map(|at_ms| at_ms - 5_000)
        };
        let expected = [SILENCE_MS_MAX, SLOW_LINE_SILENCE_MS_MAX, SILENCE_MS_MAX];
        assert_eq!([100, 16_000, 1_000_000].map(silence_ms), expected.map(Some));
    }

    #[test]
    fn a_stall_of_this_process_does_not_count_against_the_peer() {
        let mut liveness = Liveness::new(true);
        assert_eq!(liveness.handle_sample(Sample::default(), 200), Action::Wait);
        assert_eq!(liveness.handle_sample(Sample::default(), 9_000), Action::Ping);
    }

    #[derive(Clone, Copy, PartialEq)]
    enum Packet {
        Data,
        Ping,
        Ack,
    }

    /// Dialler (0), acceptor (1) and the line between them.
    struct Pair {
        ends: [Liveness; 2],
        samples: [Sample; 2],
        closed_ms: [Option<u64>; 2],
        line: VecDeque<(u64, usize, Packet)>,
        loss_percent: u64,
        random: u64,
        pings: u64,
        sample_count: u64,
        is_woken: [bool; 2],
        now_ms: u64,
    }

    impl Pair {
        fn new(rtt_ms: u64) -> Self {
            Self {
                ends: [Liveness::new(true), Liveness::new(false)],
                samples: [Sample { rtt_ms, ..Sample::default() }; 2],
                closed_ms: [None; 2],
                line: VecDeque::new(),
                loss_percent: 0,
                random: 1,
                pings: 0,
                sample_count: 0,
                is_woken: [false; 2],
                now_ms: 0,
            }
        }

        fn of_leaf() -> Self {
            let ends = [true, false].map(Liveness::of_leaf);
            Self { ends, ..Self::new(100) }
        }

        /// `traffic` is a sender and its interval.
        fn run(&mut self, for_ms: u64, traffic: Option<(usize, u64)>) {
            for _ in 0..for_ms / 50 {
                self.now_ms += 50;
                if let Some((from, _)) = traffic.filter(|(_, ms)| self.now_ms.is_multiple_of(*ms)) {
                    self.send(from, Packet::Data);
                }
                self.deliver();
                match self.now_ms % SAMPLE_MS {
                    0 => self.sample(0),
                    50 => self.sample(1),
                    _ => {}
                }
            }
        }

        fn send(&mut self, from: usize, packet: Packet) {
            self.samples[from].traffic += u64::from(packet == Packet::Data);
            self.is_woken[from] |= packet == Packet::Data;
            self.pings += u64::from(packet == Packet::Ping);
            self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            if (self.random >> 33) % 100 >= self.loss_percent {
                self.line.push_back((self.now_ms + self.samples[0].rtt_ms / 2, 1 - from, packet));
            }
        }

        fn deliver(&mut self) {
            while let Some((_, to, packet)) = self.line.pop_front_if(|next| next.0 <= self.now_ms) {
                self.samples[to].received += 1;
                self.samples[to].traffic += u64::from(packet == Packet::Data);
                if packet != Packet::Ack {
                    self.is_woken[to] = true;
                    self.send(to, Packet::Ack);
                }
            }
        }

        /// Like the driver, an idle end leaves samples out.
        fn sample(&mut self, end: usize) {
            let rests = self.ends[end].rests_until_ms().is_some_and(|until| self.now_ms < until);
            if !std::mem::take(&mut self.is_woken[end]) && rests {
                return;
            }
            self.sample_count += 1;
            match self.ends[end].handle_sample(self.samples[end], self.now_ms) {
                Action::Wait => {}
                Action::Ping => self.send(end, Packet::Ping),
                Action::Close => _ = self.closed_ms[end].get_or_insert(self.now_ms),
            }
        }
    }
}
