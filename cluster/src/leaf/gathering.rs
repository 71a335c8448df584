//! Drives [`Gathering`] at one end of a leaf's link.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use outpost_membership::PeerFrame;
use outpost_membership::leaf::{Gathering, Role};
use tokio::sync::Notify;
use tokio::time::sleep_until;

use crate::sink::LinkHandle;

pub(crate) struct Gathered {
    /// Locked until the frames are in their lanes, so that no other sender overtakes them.
    core: Mutex<Gathering>,
    began: Instant,
    /// The first frame has begun to wait.
    filled: Notify,
}

impl Gathered {
    pub(crate) fn new(peer: &Role) -> Option<Self> {
        let core = Mutex::new(Gathering::new(peer)?);
        Some(Self { core, began: Instant::now(), filled: Notify::new() })
    }

    fn lock(&self) -> MutexGuard<'_, Gathering> {
        self.core.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn now_ms(&self) -> u64 {
        self.began.elapsed().as_millis() as u64
    }
}

/// Returns whether a frame waits. Otherwise all earlier frames are in their lanes.
pub(crate) fn offer(link: &LinkHandle, frame: &PeerFrame, bytes: &Bytes) -> bool {
    let mut waits = false;
    send_if(link, |core, now_ms| {
        let was_empty = core.poll_timeout().is_none();
        waits = core.offer(frame, bytes, now_ms);
        if waits && was_empty {
            link.shared().gathered.iter().for_each(|gathered| gathered.filled.notify_one());
        }
        !waits
    });
    waits
}

pub(crate) fn handle_received(link: &LinkHandle, frame: &PeerFrame) {
    send_if(link, |core, now_ms| core.handle_received(frame, now_ms));
}

pub(crate) fn handle_ping(link: &LinkHandle) {
    send_if(link, Gathering::handle_ping);
}

/// Sends the waiting frames. With `is_final`, no later frame waits.
pub(crate) fn flush(link: &LinkHandle, is_final: bool) {
    send_if(link, |core, _| {
        if is_final {
            core.end();
        }
        true
    });
}

/// Sends the frames whose time is over. Runs as long as the link.
pub(crate) async fn run(link: LinkHandle) {
    let Some(gathered) = &link.shared().gathered else { return std::future::pending().await };
    loop {
        let due_ms = gathered.lock().poll_timeout();
        match due_ms {
            Some(ms) => sleep_until((gathered.began + Duration::from_millis(ms)).into()).await,
            None => gathered.filled.notified().await,
        }
        send_if(&link, |core, now_ms| core.poll_timeout().is_some_and(|ms| ms <= now_ms));
    }
}

fn send_if(link: &LinkHandle, is_due: impl FnOnce(&mut Gathering, u64) -> bool) {
    let Some(gathered) = &link.shared().gathered else { return };
    let mut core = gathered.lock();
    if !is_due(&mut core, gathered.now_ms()) {
        return;
    }
    let frames = core.take();
    // The writers wake after the last frame, so that each lane has one write.
    let mut pushed = frames
        .iter()
        .map(|(lane, bytes)| link.queue(*lane).push_quietly(outpost_mesh::DIRECT, bytes.clone()));
    if pushed.any(|pushed| pushed.is_err()) {
        return link.close("the queue is full");
    }
    frames.iter().for_each(|(lane, _)| link.queue(*lane).wake(true));
}
