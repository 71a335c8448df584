//! Limits in bytes that follow the disk: all queues and outboxes share the room, and one alone may use nearly all of it.

use super::{Peers, Sessions, ShardConfig};

/// No limit is lower, however small the disk is.
pub(super) const LIMIT_BYTES_MIN: u64 = 1 << 20;

/// The room for waiting messages, and the limits that have no configured value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskShare {
    pub room_bytes: u64,
    pub sets_queue: bool,
    pub sets_node_queue: bool,
    pub sets_outbox: bool,
    pub sets_leaf_outboxes: bool,
}

impl DiskShare {
    /// The room is one part in so many of the disk space. The rest is for deleted rows and their compaction.
    pub const PARTS: u64 = 2;

    /// The limit for a part that has `own` of all `waiting` bytes: the room that the other parts leave, and at least a quarter.
    fn limit(self, own: u64, waiting: u64) -> u64 {
        self.room_bytes.saturating_sub(waiting - own).max(self.room_bytes / 4).max(LIMIT_BYTES_MIN)
    }
}

/// The bytes of each outbox, and of the messages for each lost store.
fn outboxes(peers: &Peers) -> impl Iterator<Item = u64> {
    peers.every().map(|(_, peer)| peer.quota().bytes()).chain(peers.held_bytes())
}

impl ShardConfig {
    /// The further messages that would fill the whole disk, in bytes. A configured limit may allow more.
    pub(super) fn disk_left(&self, sessions: &Sessions, peers: &Peers) -> u64 {
        let Some(share) = self.disk_share else { return u64::MAX };
        let waiting = sessions.queued_bytes() + outboxes(peers).sum::<u64>();
        share.room_bytes.saturating_mul(DiskShare::PARTS).saturating_sub(waiting)
    }

    pub(super) fn share_disk(&mut self, sessions: &Sessions, peers: &Peers) {
        let Some(share) = self.disk_share else { return };
        let queued = sessions.queued_bytes();
        let waiting = queued + outboxes(peers).sum::<u64>();
        let of_sessions = share.limit(queued, waiting);
        let limits = [
            // A little less, so that a single session reaches its own limit first.
            (share.sets_queue, &mut self.queue_bytes_max, of_sessions - of_sessions / 16),
            (share.sets_node_queue, &mut self.node_queue_bytes_max, of_sessions),
            (
                share.sets_outbox,
                &mut self.outbox_bytes_max,
                share.limit(outboxes(peers).max().unwrap_or(0), waiting),
            ),
            (
                share.sets_leaf_outboxes,
                &mut self.leaf_outboxes_bytes_max,
                share.limit(peers.leaf_totals().bytes, waiting),
            ),
        ];
        for (_, limit, bytes) in limits.into_iter().filter(|(is_set, ..)| *is_set) {
            *limit = bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_gets_the_room_that_the_others_leave() {
        const GB: u64 = 1 << 30;
        let share = DiskShare {
            room_bytes: 40 * GB,
            sets_queue: true,
            sets_node_queue: true,
            sets_outbox: true,
            sets_leaf_outboxes: true,
        };
        assert_eq!(share.limit(30 * GB, 30 * GB), 40 * GB);
        assert_eq!(share.limit(20 * GB, 35 * GB), 25 * GB);
        assert_eq!(share.limit(0, 39 * GB), 10 * GB, "a full outbox leaves room for sessions");
    }
}
