//! The settings of a leaf whose line costs money.

use outpost_model::TopicFilter;
use serde::{Deserialize, Serialize};

use super::LeafError;

/// Longest time for which the readings of a leaf can be set to gather, in seconds. Higher: windows in the cloud close later.
pub const GATHER_S_MAX: u32 = 1_800;

/// Filters of urgent topics of one leaf. Higher: each reading is compared with more filters.
pub const URGENT_FILTERS_MAX: usize = 32;

/// Longest filter of urgent topics.
const FILTER_BYTES: usize = 1_024;

/// Time for which a hub holds the acknowledgements of a trickle of readings. It lies below the 40 s after which an outbox counts as
/// standing still.
const ACK_WAIT_MS: u64 = 25_000;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Metering {
    /// Readings wait for up to this time, and travel together. 0: each goes at once.
    pub gather_s: u32,
    /// Filters of the topics that never wait.
    pub urgent: Vec<String>,
    /// Bytes of the link in a month, in both directions. 0: no budget.
    pub budget_bytes: u64,
}

impl Metering {
    pub fn is_unset(&self) -> bool {
        *self == Self::default()
    }

    pub fn gather_ms(&self) -> u64 {
        u64::from(self.gather_s) * 1_000
    }

    /// The time after which the next reading takes the hub's acknowledgements along.
    pub fn ack_wait_ms(&self) -> u64 {
        ACK_WAIT_MS.max(self.gather_ms() * 5 / 2)
    }

    /// The time that gathering adds to the longest wait of a reading for its acknowledgement.
    pub fn added_wait_ms(&self) -> u64 {
        2 * self.gather_ms() + self.ack_wait_ms() - ACK_WAIT_MS
    }

    pub(super) fn check(&self) -> Result<(), LeafError> {
        if self.gather_s > GATHER_S_MAX {
            return Err(LeafError::LongGathering);
        }
        if self.urgent.len() > URGENT_FILTERS_MAX {
            return Err(LeafError::TooManyUrgent);
        }
        let is_valid = |filter: &&String| {
            filter.len() <= FILTER_BYTES
                && TopicFilter::new(filter.as_str()).is_ok_and(|it| it.share_group().is_none())
        };
        let wrong = self.urgent.iter().find(|filter| !is_valid(filter));
        wrong.map_or(Ok(()), |filter| Err(LeafError::Urgent(filter.clone())))
    }
}
