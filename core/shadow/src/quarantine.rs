//! Quarantine: peers that sent an invalid frame are ignored for a while, with a recorded reason.
//!
//! The link stays, as other parts use it. The service behaves as if there were none, so shadows with that home are
//! decided locally or taken over. At the end [`Event::QuarantineOver`] requests a new link, which starts with a
//! hello.

use outpost_model::{NodeId, Now};

use crate::event::Event;
use crate::service::{Output, PeerError, ShadowService};

/// First quarantine of a peer. Lower: a peer with a wrong clock costs a link and a log line more often; higher: it
/// returns later after the fault is corrected.
pub const QUARANTINE_MS: u64 = 60_000;
/// Each further quarantine is twice as long, up to this. `outpost_shadows_peers_quarantined`
pub const QUARANTINE_MS_MAX: u64 = 3_600_000;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quarantine {
    pub reason: String,
    /// Its end in monotonic milliseconds; past ones are remembered.
    pub until_ms: u64,
    length_ms: u64,
    /// For a clock that is ahead of this node's: ends as soon as both agree.
    pub(crate) is_for_clock: bool,
}

impl ShadowService {
    /// Quarantines a peer after a rejected frame. Further frames are not read and do not extend the time.
    pub fn quarantine(&mut self, peer: NodeId, error: &PeerError, now: Now) {
        if self.is_quarantined(peer, now) {
            return;
        }
        let before = self.quarantines.get(&peer).map_or(0, |old| old.length_ms);
        let length_ms = (2 * before).clamp(QUARANTINE_MS, QUARANTINE_MS_MAX);
        let until_ms = now.mono_ms + length_ms;
        let reason = error.to_string();
        let is_for_clock = matches!(error, PeerError::Clock { .. });
        let quarantine = Quarantine { reason: reason.clone(), until_ms, length_ms, is_for_clock };
        self.quarantines.insert(peer, quarantine);
        self.then.push(Output::Event(Event::Quarantined { peer, reason, ms: length_ms }));
        self.peer_down(peer, now);
    }

    pub fn quarantined(&self, now: Now) -> impl Iterator<Item = (NodeId, &Quarantine)> {
        let all = self.quarantines.iter().filter(move |(_, q)| q.until_ms > now.mono_ms);
        all.map(|(peer, quarantine)| (*peer, quarantine))
    }

    pub(crate) fn is_quarantined(&self, peer: NodeId, now: Now) -> bool {
        self.quarantines.get(&peer).is_some_and(|q| q.until_ms > now.mono_ms)
    }

    /// The next end of a quarantine of a peer with a link.
    pub(crate) fn quarantine_ends_ms(&self) -> Option<u64> {
        let ends = |peer| self.quarantines.get(peer).map(|quarantine| quarantine.until_ms);
        self.shut_out.iter().filter_map(ends).min()
    }

    /// Requests new links at the end of quarantines, and forgets peers that behaved for as long as the longest one.
    pub(crate) fn end_quarantines(&mut self, now: Now) {
        let over = |q: &Quarantine| q.until_ms <= now.mono_ms;
        let peers: Vec<NodeId> =
            self.quarantines.iter().filter(|(_, q)| over(q)).map(|(peer, _)| *peer).collect();
        for peer in peers {
            if self.shut_out.remove(&peer) {
                self.then.push(Output::Event(Event::QuarantineOver { peer }));
            }
        }
        self.quarantines.retain(|_, q| q.until_ms + QUARANTINE_MS_MAX > now.mono_ms);
    }
}
