//! The bounded queue of one lane of one link, shared between senders and the lane's writer.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use outpost_mesh::{DIRECT, Label, Refused, SendQueue};
use tokio::sync::Notify;

/// Size of a write. Lower: more system calls; higher: urgent frames wait behind more bytes.
pub(crate) const WRITE_BYTES_MAX: usize = 64 * 1024;

#[derive(Debug)]
pub(crate) struct LaneQueue {
    frames: Mutex<SendQueue>,
    filled: Notify,
    /// A frame has come that does not wait for the end of a [`LaneQueue::rest`].
    urgent: Notify,
}

impl LaneQueue {
    pub(crate) fn new(frames: SendQueue) -> Self {
        Self { frames: Mutex::new(frames), filled: Notify::new(), urgent: Notify::new() }
    }

    /// Adds a frame for the neighbour itself.
    pub(crate) fn push(&self, frame: Bytes) -> Result<(), Refused> {
        self.push_to(DIRECT, frame)
    }

    pub(crate) fn push_to(&self, label: Label, frame: Bytes) -> Result<(), Refused> {
        self.lock().push(label, frame)?;
        self.wake(true);
        Ok(())
    }

    /// Adds a frame without waking the writer. `true`: the queue was empty, so the writer needs [`LaneQueue::wake`].
    pub(crate) fn push_quietly(&self, label: Label, frame: Bytes) -> Result<bool, Refused> {
        let mut frames = self.lock();
        let was_empty = frames.is_empty();
        frames.push(label, frame).map(|()| was_empty)
    }

    pub(crate) fn wake(&self, is_urgent: bool) {
        self.filled.notify_one();
        if is_urgent {
            self.urgent.notify_one();
        }
    }

    /// Lets frames gather for `time`, or until an urgent one comes.
    pub(crate) async fn rest(&self, time: Duration) {
        let _ = tokio::time::timeout(time, self.urgent.notified()).await;
    }

    /// Waits for frames, and takes as many as fit one write.
    pub(crate) async fn next(&self) -> Vec<(Label, Bytes)> {
        loop {
            let frames = self.lock().take(WRITE_BYTES_MAX);
            if !frames.is_empty() {
                return frames;
            }
            self.filled.notified().await;
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, SendQueue> {
        self.frames.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Waker};

    use super::*;

    #[tokio::test]
    async fn only_an_urgent_frame_ends_a_rest_and_takes_the_others_along() {
        let queue = LaneQueue::new(SendQueue::new(1_000, 0));
        let mut rest = pin!(queue.rest(Duration::from_hours(1)));
        let mut has_ended =
            || rest.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready();
        assert_eq!(queue.push_quietly(DIRECT, "first".into()), Ok(true));
        assert_eq!(queue.push_quietly(DIRECT, "second".into()), Ok(false));
        queue.wake(false);
        assert!(!has_ended());
        queue.push("urgent".into()).expect("room");
        assert!(has_ended());
        let frames: Vec<Bytes> = queue.next().await.into_iter().map(|(_, frame)| frame).collect();
        assert_eq!(frames, ["first", "second", "urgent"]);
    }
}
