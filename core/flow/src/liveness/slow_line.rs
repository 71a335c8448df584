//! Recognizes a slow line by the time that a transfer takes on it.
//!
//! Such lines stall for seconds. A new link would cost much of the line's time, and begin a large message again.

/// Silence that ends a link whose line has lately carried less than 1 Mbit/s although more was waiting. Lower: a stall begins a large
/// message again; higher: a cut of such a line is noticed later.
pub const SLOW_LINE_SILENCE_MS_MAX: u64 = 30_000;

/// The rates of a slow line, in bytes a second. Below them, a link carries only pings while its receiver does not read.
const SLOW_BYTES_S: std::ops::Range<u64> = 500..125_000;
/// A measurement takes this long.
const MEASURE_MS: u64 = 2_000;
/// A longer silence voids the measurement, so that a cut does not pass for a slow line.
const GAP_MS: u64 = 1_200;
/// A line counts as slow for this long after its last measurement.
const LASTS_MS: u64 = 600_000;

/// The bytes of a link so far.
#[derive(Debug, Clone, Copy, Default)]
pub struct Transferred {
    /// Given to the transport.
    pub written: u64,
    /// In packets, with headers and repetitions.
    pub sent: u64,
    pub received: u64,
    /// A frame has arrived in part.
    pub has_open_frame: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct SlowLine {
    last: Transferred,
    /// At least so many written bytes wait in the transport.
    unsent: u64,
    received_ms: u64,
    /// The time and the bytes on the line at the start of the measurement.
    start: Option<(u64, u64)>,
    until_ms: u64,
}

impl SlowLine {
    pub(super) fn handle_sample(&mut self, bytes: Transferred, has_received: bool, now_ms: u64) {
        let last = std::mem::replace(&mut self.last, bytes);
        let unsent = self.unsent + bytes.written.saturating_sub(last.written);
        self.unsent = unsent.saturating_sub(bytes.sent.saturating_sub(last.sent));
        let is_transferring = self.unsent > 0 || bytes.has_open_frame;
        if !is_transferring || now_ms > self.received_ms + GAP_MS {
            self.start = None;
        }
        if !has_received {
            return;
        }
        self.received_ms = now_ms;
        let moved = bytes.sent + bytes.received;
        if let Some((start_ms, before)) = self.start.take_if(|it| now_ms >= it.0 + MEASURE_MS) {
            match moved.saturating_sub(before) * 1_000 / (now_ms - start_ms) {
                rate if SLOW_BYTES_S.contains(&rate) => self.until_ms = now_ms + LASTS_MS,
                rate if rate >= SLOW_BYTES_S.end => self.until_ms = 0,
                _ => {}
            }
        }
        if is_transferring {
            self.start.get_or_insert((now_ms, moved));
        }
    }

    /// The length that a silence from this time on may have beyond the usual rules.
    pub(super) fn patience_ms(&self, since_ms: u64) -> u64 {
        if since_ms < self.until_ms { SLOW_LINE_SILENCE_MS_MAX } else { 0 }
    }
}
