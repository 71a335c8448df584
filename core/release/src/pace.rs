//! The byte budget that all downloads of a node share with MQTT.

use std::time::Duration;

/// Bytes that a download reads at once. Lower: more CPU time; higher: more memory for each download.
pub const DOWNLOAD_CHUNK_BYTES_MAX: u64 = 64 << 10;
const CHUNK_BYTES_MIN: u64 = 256;
/// Unused budget of this time is kept, so that late timers do not lower the rate.
const BURST: Duration = Duration::from_millis(20);

/// Turns are given in the order of the requests, so downloads get equal shares.
#[derive(Debug, Default)]
pub struct Pace {
    /// Bytes a second for MQTT and downloads together.
    pub budget: u64,
    /// Bytes a second that MQTT sends at present.
    pub mqtt: u64,
    /// The node is short of CPU, so downloads get no more than their tenth.
    pub is_shed: bool,
    spent_until: Duration,
}

impl Pace {
    /// A size that gives each download about four turns a second. Clients give up on a silent connection.
    pub fn chunk_bytes(&self, downloads: u64) -> u64 {
        (self.rate() / 4 / downloads.max(1)).clamp(CHUNK_BYTES_MIN, DOWNLOAD_CHUNK_BYTES_MAX)
    }

    /// Books bytes, and returns the wait before they may be sent.
    pub fn reserve(&mut self, bytes: u64, now: Duration) -> Duration {
        let turn = self.spent_until.max(now.saturating_sub(BURST));
        self.spent_until = turn + Duration::from_nanos(bytes * 1_000_000_000 / self.rate());
        turn.saturating_sub(now)
    }

    /// Bytes a second for all downloads. They keep a tenth, because clients report a stalled one as a failed update.
    pub fn rate(&self) -> u64 {
        let left = if self.is_shed { 0 } else { self.budget.saturating_sub(self.mqtt) };
        left.max(self.budget / 10).max(1)
    }
}
