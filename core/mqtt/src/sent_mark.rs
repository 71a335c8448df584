//! Records which deliveries of a session were sent, for use after a restart or a move to another node.

use outpost_model::QoS;

use crate::window::{Delivery, HOT_MAX};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SendProgress {
    /// Never sent: it may expire, and goes out without DUP.
    Unsent,
    /// A process that died may have sent it. It goes out with DUP, and may still expire.
    Unsure,
    /// Sent on an earlier connection: it is sent again, however late (MQTT 5, §4.3.3, §4.4).
    Sent,
    /// The client has answered PUBREC.
    Released,
}

/// The mark in a session's row, written when its client connects and disconnects, not for each delivery.
///
/// Deliveries are sent in the order of their sequence numbers. While the client is away, the mark is exact. While it
/// is connected, the row holds the number of deliveries that may be in flight: after a crash, as many above the mark
/// may have been sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SentMark {
    /// Deliveries below this sequence number were sent.
    pub below: u64,
    /// Above it, this many of each QoS may have been sent …
    pub unsure: [u8; 2],
    /// … if their sequence numbers are below this.
    unsure_below: u64,
}

impl SentMark {
    /// Everything below `below` was sent; from there up to `upto`, `unsure` deliveries may have been.
    pub fn new(below: u64, unsure: u8, upto: u64) -> Self {
        Self { below, unsure: [unsure; 2], unsure_below: upto }
    }

    /// Nothing is known of deliveries below `upto`: older releases wrote no mark.
    pub fn unknown(upto: u64) -> Self {
        Self::new(0, HOT_MAX as u8, upto)
    }

    #[must_use]
    pub fn upto(self, upto: u64) -> Self {
        Self { unsure_below: upto, ..self }
    }

    /// The remaining mark after all deliveries below `next` were read, the unsure ones included.
    #[must_use]
    pub fn behind(self, next: u64) -> Self {
        Self { below: if next < self.below { self.below } else { 0 }, ..Self::default() }
    }

    /// Number of deliveries above the mark that may have been sent.
    pub fn unsure(&self) -> u8 {
        self.unsure[0].max(self.unsure[1])
    }

    pub fn unsure_below(&self) -> u64 {
        self.unsure_below
    }

    /// Whether the mark covers any sequence number from `from` on.
    pub fn concerns(&self, from: u64) -> bool {
        from < self.below || (self.unsure() > 0 && from < self.unsure_below)
    }

    /// Progress of the next delivery; call this for each one in order. `row`: the progress in its own row.
    pub fn progress(
        &mut self,
        delivery: &Delivery,
        row: SendProgress,
        wall_ms: u64,
    ) -> SendProgress {
        let before = *self;
        let progress = self.progress_at(delivery.seq, delivery.qos, row);
        // The process that died may have dropped an expired delivery, and sent a later one in its place.
        if delivery.message.expiry_left_s(wall_ms) == Some(0) {
            *self = before;
        }
        progress
    }

    /// Like [`Self::progress`], for a caller that has not read the message.
    pub fn progress_at(&mut self, seq: u64, qos: QoS, row: SendProgress) -> SendProgress {
        if row != SendProgress::Unsent {
            return row;
        }
        if seq < self.below {
            return SendProgress::Sent;
        }
        let left = &mut self.unsure[usize::from(qos == QoS::ExactlyOnce)];
        if *left == 0 || seq >= self.unsure_below {
            return SendProgress::Unsent;
        }
        *left -= 1;
        SendProgress::Unsure
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn behind_the_mark_as_many_are_unsure_as_may_be_in_flight_of_each_qos() {
        let mut mark = SentMark::new(3, 2, 9);
        let mut ask = |seq, qos| mark.progress_at(seq, qos, SendProgress::Unsent);
        assert_eq!(ask(2, QoS::AtLeastOnce), SendProgress::Sent);
        assert_eq!(ask(3, QoS::AtLeastOnce), SendProgress::Unsure);
        assert_eq!(ask(4, QoS::AtLeastOnce), SendProgress::Unsure);
        assert_eq!(ask(5, QoS::AtLeastOnce), SendProgress::Unsent);
        // QoS 1 acknowledgements may be lost in the crash; those of QoS 2 waited for the disk.
        assert_eq!(ask(6, QoS::ExactlyOnce), SendProgress::Unsure);
        assert_eq!(ask(9, QoS::ExactlyOnce), SendProgress::Unsent, "it came after the restart");
    }

    #[test]
    fn a_row_of_its_own_says_more_than_the_mark() {
        let mut mark = SentMark::new(1, 0, 9);
        assert_eq!(mark.progress_at(5, QoS::ExactlyOnce, SendProgress::Sent), SendProgress::Sent);
        assert!(!mark.concerns(1));
    }
}
