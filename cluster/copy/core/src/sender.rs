//! The owner's side of one copy: it merges pages of the store with the groups that the store syncs meanwhile.
//!
//! Puts and deletions can be repeated, so two rules make the copy equal to the store:
//! - A page enters the stream before each group that was synced after the page's read began.
//! - The copy is complete when it has all batches that the store had accepted when the last read ended.
//!
//! There is no log on disk. Frames stay in memory until the holder has synced them, and an overflow ends this copy.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::wire;

/// Changes that wait for the holder. Beyond this, the whole store is sent again. Lower: a short absence of the holder costs the whole store
/// again; higher: more memory.
pub const BUFFER_BYTES_MAX: usize = 16 << 20;

/// A frame or a page ends with the first group or row beyond this size.
pub const FRAME_BYTES: usize = 256 << 10;

/// Pages take only one part in so many of the buffer, so that the groups of a busy store fit beside them.
const PAGE_PARTS: usize = 4;

/// Small groups wait so long for others. Shorter: more packets and wake-ups; longer: a lost disk takes more with it.
const GATHER_MS: u64 = 100;

#[derive(Debug)]
pub struct Sender {
    phase: Phase,
    /// The frame that takes the next groups.
    open: Option<Timed<Vec<u8>>>,
    /// The frames after the confirmed ones.
    frames: VecDeque<Timed<Bytes>>,
    frame_bytes: usize,
    bytes_max: usize,
    /// Frames that the holder has synced, and frames that were sent on this connection or before.
    confirmed: u64,
    sent: u64,
    /// The stream has all batches up to this number that no page has.
    last_batch: u64,
}

#[derive(Debug)]
struct Timed<T> {
    content: T,
    /// The time of its first change.
    since_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    BetweenPages,
    /// Groups gather in the open frame, behind the page.
    Reading,
    AwaitingBatch(u64),
    /// From the frame with this number on.
    Complete(u64),
    Overflowed,
}

impl Sender {
    pub fn new(bytes_max: usize) -> Self {
        Self {
            phase: Phase::BetweenPages,
            open: None,
            frames: VecDeque::new(),
            frame_bytes: 0,
            bytes_max,
            confirmed: 0,
            sent: 0,
            last_batch: 0,
        }
    }

    /// The store had synced this batch before the first page.
    pub fn handle_start(&mut self, synced: u64) {
        self.last_batch = self.last_batch.max(synced);
    }

    /// Takes a group after its sync. Returns whether [`Sender::poll_frame`] or [`Sender::poll_timeout`] has news.
    pub fn handle_group(
        &mut self,
        last_batch: u64,
        now_ms: u64,
        append: impl FnOnce(&mut Vec<u8>),
    ) -> bool {
        if self.has_overflowed() {
            return false;
        }
        let is_first = self.open.is_none();
        let frames = self.frames.len();
        let open =
            self.open.get_or_insert_with(|| Timed { content: wire::new_frame(), since_ms: now_ms });
        append(&mut open.content);
        let open_bytes = open.content.len();
        self.last_batch = last_batch;
        if self.frame_bytes + open_bytes > self.bytes_max {
            *self = Self { phase: Phase::Overflowed, ..Self::new(self.bytes_max) };
            return true;
        }
        self.complete_if_due(now_ms);
        if open_bytes >= FRAME_BYTES {
            self.seal();
        }
        is_first || self.frames.len() > frames
    }

    pub fn wants_page(&self) -> bool {
        self.phase == Phase::BetweenPages && self.frame_bytes < self.bytes_max / PAGE_PARTS
    }

    /// Call this before the read of a page. Returns the buffer for its rows. `None`: no page is wanted.
    pub fn begin_page(&mut self) -> Option<Vec<u8>> {
        self.wants_page().then(|| {
            self.seal();
            self.phase = Phase::Reading;
            wire::new_frame()
        })
    }

    /// `last_accepted` comes with the last page: the last batch that the store has accepted, after the read.
    pub fn end_page(&mut self, page: Vec<u8>, last_accepted: Option<u64>, now_ms: u64) {
        if self.phase == Phase::Reading {
            self.push(Timed { content: page, since_ms: now_ms });
            self.phase = last_accepted.map_or(Phase::BetweenPages, Phase::AwaitingBatch);
            self.complete_if_due(now_ms);
        }
    }

    /// A connection begins, and the holder has so many frames. `false`: the stream cannot go on from there.
    pub fn handle_connection(&mut self, frames: u64) -> bool {
        let is_known = self.handle_synced(frames);
        self.sent = self.confirmed;
        is_known
    }

    /// `false`: the holder has lost frames, or names frames that do not exist.
    pub fn handle_synced(&mut self, frames: u64) -> bool {
        let count = frames.checked_sub(self.confirmed);
        let Some(count) = count.filter(|count| *count <= self.frames.len() as u64) else {
            return false;
        };
        self.frame_bytes -=
            self.frames.drain(..count as usize).map(|it| it.content.len()).sum::<usize>();
        self.confirmed = frames;
        self.sent = self.sent.max(frames);
        true
    }

    pub fn poll_frame(&mut self, now_ms: u64) -> Option<Bytes> {
        if self.poll_timeout().is_some_and(|due_ms| due_ms <= now_ms) {
            self.seal();
        }
        let frame = self.frames.get((self.sent - self.confirmed) as usize)?;
        self.sent += 1;
        Some(frame.content.clone())
    }

    /// When the open frame is due.
    pub fn poll_timeout(&self) -> Option<u64> {
        let open = self.open.as_ref().filter(|_| self.phase != Phase::Reading)?;
        Some(open.since_ms + GATHER_MS)
    }

    /// This copy cannot become current any more.
    pub fn has_overflowed(&self) -> bool {
        self.phase == Phase::Overflowed
    }

    pub fn is_new(&self) -> bool {
        self.confirmed == 0
    }

    /// The holder has a complete copy with all changes from before this time. `None`: the copy is not complete.
    pub fn covered_ms(&self, now_ms: u64) -> Option<u64> {
        let is_complete = matches!(self.phase, Phase::Complete(frame) if frame <= self.confirmed);
        let oldest = self.frames.front().map(|it| it.since_ms);
        is_complete.then(|| oldest.or(self.open.as_ref().map(|it| it.since_ms)).unwrap_or(now_ms))
    }

    pub fn waiting_bytes(&self) -> usize {
        self.frame_bytes + self.open.as_ref().map_or(0, |it| it.content.len())
    }

    fn complete_if_due(&mut self, now_ms: u64) {
        if matches!(self.phase, Phase::AwaitingBatch(batch) if batch <= self.last_batch) {
            self.phase = Phase::Complete(self.confirmed + self.frames.len() as u64 + 1);
            let empty = || Timed { content: wire::new_frame(), since_ms: now_ms };
            let last = self.open.take().unwrap_or_else(empty);
            self.push(last);
        }
    }

    fn seal(&mut self) {
        if let Some(open) = self.open.take_if(|_| self.phase != Phase::Reading) {
            self.push(open);
        }
    }

    fn push(&mut self, Timed { content, since_ms }: Timed<Vec<u8>>) {
        let content = wire::seal(content, matches!(self.phase, Phase::Complete(_)));
        self.frame_bytes += content.len();
        self.frames.push_back(Timed { content, since_ms });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_covers_the_time_before_its_oldest_unconfirmed_change() {
        let mut sender = filled(1_000);
        assert_eq!(sender.covered_ms(10), None);
        assert!(sender.handle_synced(2));
        assert_eq!(sender.covered_ms(10), Some(10));
        assert!(sender.handle_group(1, 20, |out| out.push(7)));
        assert!(!sender.handle_group(2, 30, |out| out.push(8)), "the frame has its timer already");
        assert_eq!(
            [sender.poll_frame(119), sender.poll_frame(120)],
            [None, Some(vec![1, 7, 8].into())]
        );
        assert_eq!(sender.covered_ms(5_000), Some(20));
        assert!(sender.handle_synced(3));
        assert_eq!((sender.covered_ms(5_000), sender.waiting_bytes()), (Some(5_000), 0));
    }

    #[test]
    fn a_stream_goes_on_only_from_a_frame_that_it_still_has() {
        let mut sender = filled(1_000);
        assert!(sender.handle_synced(1));
        assert_eq!([0, 3, 1].map(|frames| sender.handle_connection(frames)), [false, false, true]);
        assert_eq!(sender.poll_frame(0), Some(vec![1].into()));
    }

    #[test]
    fn an_overflow_frees_the_buffer_and_ends_the_copy() {
        let mut sender = filled(100);
        assert!(sender.handle_synced(2));
        assert!(sender.handle_group(1, 0, |out| out.extend([0; 100])));
        assert!(sender.has_overflowed());
        assert_eq!((sender.covered_ms(0), sender.waiting_bytes()), (None, 0));
    }

    /// An empty store, whose page and last frame are sent.
    fn filled(bytes_max: usize) -> Sender {
        let mut sender = Sender::new(bytes_max);
        let page = sender.begin_page().unwrap();
        sender.end_page(page, Some(0), 0);
        assert_eq!(std::iter::from_fn(|| sender.poll_frame(0)).count(), 2);
        sender
    }
}
