//! The bounded queue of one lane of one link, shared between senders and the lane's writer.

use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use outpost_mesh::{DIRECT, Label, Refused, SendQueue};
use tokio::sync::Notify;

/// Size of a write. Lower: more system calls; higher: urgent frames wait behind more bytes.
pub(crate) const WRITE_BYTES_MAX: usize = 64 * 1024;

#[derive(Debug)]
pub(crate) struct LaneQueue {
    frames: Mutex<SendQueue>,
    filled: Notify,
}

impl LaneQueue {
    pub(crate) fn new(frames: SendQueue) -> Self {
        Self { frames: Mutex::new(frames), filled: Notify::new() }
    }

    /// Adds a frame for the neighbour itself.
    pub(crate) fn push(&self, frame: Bytes) -> Result<(), Refused> {
        self.push_to(DIRECT, frame)
    }

    pub(crate) fn push_to(&self, label: Label, frame: Bytes) -> Result<(), Refused> {
        self.lock().push(label, frame)?;
        self.filled.notify_one();
        Ok(())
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
