//! Compresses the writes of a lane while its link is slower than the compressor, and the single readings of a leaf.

use std::time::Duration;

use bytes::Bytes;
use outpost_membership::Lane;
use outpost_membership::deflate::Deflater;
use outpost_membership::leaf::Role;

use crate::sink::{LinkHandle, LinkQuality};

/// A shorter round trip is that of a local network.
const DISTANT_RTT: Duration = Duration::from_millis(5);
/// A longer mean round trip shows a queue. A shorter one may come from delayed acknowledgements or from a busy machine.
const QUEUEING_RTT: Duration = Duration::from_millis(30);
/// A link that carries more bytes a second would wait for the compressor of a small machine.
const FAST_BYTES_S: f64 = 4e6;
/// Pause after a short compressed write. Frames gather meanwhile, and compress better together.
const GATHER: Duration = Duration::from_millis(2);
/// A write below this length is short.
const SHORT_BYTES: usize = 16 * 1024;
/// A leaf's write after such a pause is compressed on any line, because a fast line can be metered too.
const SINGLE_AFTER: Duration = Duration::from_millis(500);

/// The compressor of one lane.
#[derive(Debug, Default)]
pub(crate) struct Compressor {
    deflater: Deflater,
    should_gather: bool,
    /// For the readings of a leaf: the time from which a write is a single one.
    single_from: Option<Duration>,
}

impl Compressor {
    pub(crate) fn new(peer: &Role, lane: Lane) -> Self {
        if !matches!((peer, lane), (Role::Hub(_), Lane::Events | Lane::Express)) {
            return Self::default();
        }
        let deflater = Deflater::without_warm_up();
        Self { deflater, should_gather: false, single_from: Some(Duration::ZERO) }
    }

    /// The bytes to write for these whole frames. `now` is the age of the link.
    pub(crate) fn pack(&mut self, link: &LinkHandle, frames: Bytes, now: Duration) -> Bytes {
        let from = self.single_from.as_mut().map(|it| std::mem::replace(it, now + SINGLE_AFTER));
        let is_single = from.is_some_and(|from| from <= now);
        let pays = Deflater::accepts(&frames) && (is_single || is_slow(link.quality()));
        self.should_gather = pays && !is_single && frames.len() < SHORT_BYTES;
        if pays { self.deflater.pack(frames) } else { frames }
    }

    /// Waits after a write, if the next one gains by it.
    pub(crate) async fn gather(&mut self) {
        if std::mem::take(&mut self.should_gather) {
            tokio::time::sleep(GATHER).await;
        }
    }
}

fn is_slow(LinkQuality { rtt, shortest_rtt, window_bytes, .. }: LinkQuality) -> bool {
    let is_distant = shortest_rtt >= DISTANT_RTT || rtt >= QUEUEING_RTT;
    is_distant && (window_bytes as f64) < FAST_BYTES_S * rtt.as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_slow_distant_links_are_compressed() {
        let slow = |ms: [u64; 2], window_bytes| {
            let [shortest_rtt, rtt] = ms.map(Duration::from_millis);
            is_slow(LinkQuality { rtt, shortest_rtt, window_bytes, sent: 0, lost: 0 })
        };
        assert!(slow([300; 2], 100_000) && slow([20; 2], 12_000) && slow([1, 40], 12_000));
        assert!(!slow([1; 2], 2_400) && !slow([20; 2], 1_000_000) && !slow([1, 8], 12_000));
    }
}
