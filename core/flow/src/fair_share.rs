//! Fair sharing of a turn among connections: light clients are read at once, heavy ones in rotation.
//!
//! ```text
//!  ready ──▶ light? ──▶ read at once
//!              └ no ──▶ turn used up? ── no ──▶ read at once
//!                           └ yes ──▶ waits ──▶ next turns, one quantum each, in rotation
//! ```
//! A client that sends a message now and then waits for one turn at most, however many others flood. A single client
//! gets the whole turn.

/// Packets read before a turn is used up. Lower: more turns, each with its writes; higher: light clients wait longer
/// while others flood. A thousand packets take about a millisecond.
pub const TURN_PACKETS_MAX: usize = 1_024;

/// Bytes read before a turn is used up.
pub const TURN_BYTES_MAX: usize = 1 << 20;

/// Packets read from one connection at a time. Lower: bursts are handled in pieces; higher: a client with tiny
/// packets occupies a turn for many milliseconds.
pub const QUANTUM_PACKETS_MAX: usize = 1_024;

/// Packets a light client sends at a time at most. Lower: clients with a window of some messages wait behind floods;
/// higher: a flood in small portions passes as light.
pub const LIGHT_PACKETS_MAX: usize = 16;

/// Bytes a light client sends at a time at most.
pub const LIGHT_BYTES_MAX: usize = 16 << 10;

/// Packets a publish counts for with each full window that its receivers have to acknowledge first. Lower: publishers are
/// read faster than the receivers' acknowledgements, and queues grow while less is delivered; higher: more turns with fewer
/// messages each.
pub const PACKETS_PER_WINDOW: usize = LIGHT_PACKETS_MAX + 1;

/// From this count on, a further window adds only one packet. A turn then still reads a dozen messages when thousands wait, as
/// they do when many publishers have a few messages under way each.
const STEEP_PACKETS: usize = 4 * PACKETS_PER_WINDOW;

/// The packets that a publish counts for when its receivers have to acknowledge so many full windows first.
pub fn packets_behind(windows: usize) -> usize {
    let steep = windows.saturating_mul(PACKETS_PER_WINDOW).min(STEEP_PACKETS);
    steep.max(windows).clamp(1, TURN_PACKETS_MAX)
}

/// The packets read from a connection at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Portion {
    pub packets: usize,
    /// What its publishes count for beyond one packet each; see [`packets_behind`].
    pub surcharge: usize,
}

impl Portion {
    /// Whether one more packet may be read. The surcharge does not cut the few messages of a light client apart: each piece
    /// would get a write of its own, and a client that waits for answers would send in such pieces from then on.
    #[inline]
    pub fn has_room(self, packets_max: usize) -> bool {
        self.packets < packets_max && self.counted() < packets_max.max(QUANTUM_PACKETS_MAX)
    }

    /// The packets as they count for the turn.
    #[inline]
    pub fn counted(self) -> usize {
        self.packets + self.surcharge
    }
}

impl std::ops::AddAssign for Portion {
    #[inline]
    fn add_assign(&mut self, more: Self) {
        self.packets += more.packets;
        self.surcharge += more.surcharge;
    }
}

/// Packets and bytes read in the current turn.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct TurnShare {
    packets: usize,
    bytes: usize,
}

impl TurnShare {
    #[must_use]
    pub fn with(self, packets: usize, bytes: usize) -> Self {
        Self {
            packets: self.packets.saturating_add(packets),
            bytes: self.bytes.saturating_add(bytes),
        }
    }

    /// Whether only light clients are read before the next turn.
    pub fn is_used_up(self) -> bool {
        self.packets >= TURN_PACKETS_MAX || self.bytes >= TURN_BYTES_MAX
    }
}

/// The amount read from a connection at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quantum {
    pub packets: usize,
    pub bytes: usize,
}

impl Quantum {
    /// A whole quantum, or the allowance of a light client in a turn that is used up.
    pub fn of(whole: bool) -> Self {
        if whole {
            Self { packets: QUANTUM_PACKETS_MAX, bytes: usize::MAX }
        } else {
            Self { packets: LIGHT_PACKETS_MAX, bytes: LIGHT_BYTES_MAX }
        }
    }
}

/// Whether a client that sent this much at once has to wait for its turn.
pub fn is_heavy(packets: usize, bytes: usize) -> bool {
    packets > LIGHT_PACKETS_MAX || bytes > LIGHT_BYTES_MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_is_used_up_by_packets_or_by_bytes() {
        let turn = TurnShare::default();
        assert!(!turn.is_used_up());
        assert!(!turn.with(TURN_PACKETS_MAX - 1, TURN_BYTES_MAX - 1).is_used_up());
        assert!(turn.with(TURN_PACKETS_MAX - 1, 0).with(1, 0).is_used_up());
        assert!(turn.with(1, TURN_BYTES_MAX).is_used_up());
        assert!(turn.with(usize::MAX, usize::MAX).with(1, 1).is_used_up());
    }

    #[test]
    fn a_publish_counts_for_more_the_longer_the_queue_before_it() {
        let counts = [0, 1, 2, 4, 5, 68, 69, 500, 1_024, usize::MAX].map(packets_behind);
        assert_eq!(counts, [1, 17, 34, 68, 68, 68, 69, 500, 1_024, 1_024]);
    }

    #[test]
    fn a_long_queue_shortens_a_portion_and_a_few_messages_stay_together() {
        let read = |windows, whole| {
            let mut portion = Portion::default();
            while portion.has_room(Quantum::of(whole).packets) {
                portion.packets += 1;
                portion.surcharge += packets_behind(windows) - 1;
            }
            assert!(portion.counted() >= Quantum::of(whole).packets, "the rest is read later");
            portion.packets
        };
        assert_eq!(
            [0, 1, 60, 256, 2_000].map(|windows| read(windows, true)),
            [1_024, 61, 16, 4, 1]
        );
        assert_eq!([0, 1, 60, 256, 2_000].map(|windows| read(windows, false)), [16, 16, 16, 4, 1]);
    }

    #[test]
    fn a_window_of_some_messages_is_light_and_a_full_buffer_is_not() {
        assert!(!is_heavy(10, 800) && !is_heavy(1, LIGHT_BYTES_MAX));
        assert!(is_heavy(64, 4_000) && is_heavy(4, 64 << 10));
    }
}
