//! Sends this member's store to its holder, and begins again after each fault.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use outpost_cluster::side::{Incoming, Outgoing, Side, SideError, Sides};
use outpost_copy::wire::{self, Answer, Offer, Origin, Request};
use outpost_copy::{BUFFER_BYTES_MAX, FRAME_BYTES};
use outpost_store::{DiskStore, FORMAT, Store as _};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::fill::Fill;
use crate::{blocking, now_ms, receive};

/// The pause after a failed attempt doubles up to the second value, because a new copy may cost the whole store each time.
const PAUSES: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(30));

/// The holder may have to open a store before it answers an offer.
const OFFER_WAIT: Duration = Duration::from_secs(30);

pub struct Owner {
    store: Arc<DiskStore>,
    state: Mutex<State>,
    is_stopping: watch::Sender<bool>,
    fills: AtomicU64,
    overflows: AtomicU64,
    sent_bytes: AtomicU64,
}

/// Another target needs another copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    pub holder: String,
    pub store: u64,
    pub fetched: Option<u64>,
    /// The losses that the store has found. A repair removes rows without a change in the stream.
    pub losses: usize,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// The holder is connected, and has a complete copy with all changes from before this time.
    pub covered_ms: Option<u64>,
    /// Why no frames flow.
    pub failure: Option<String>,
    /// The holder has given up the copy, or takes none.
    pub is_refused: bool,
    pub waiting_bytes: usize,
    pub fills: u64,
    pub overflows: u64,
    pub sent_bytes: u64,
}

#[derive(Default)]
struct State {
    fill: Option<Arc<Fill>>,
    /// Why the last connection has ended, until the next one begins.
    end: Option<End>,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
enum End {
    /// The same copy can go on.
    #[error("{0}")]
    Broken(String),
    #[error("{0}")]
    Void(String),
    #[error("{0}")]
    Refused(String),
    #[error("the holder has fallen behind by more than BUFFER_BYTES_MAX")]
    Overflow,
}

/// Ends the tap when the sending is cancelled.
struct Sending<'a>(&'a Owner);

impl Owner {
    pub fn new(store: Arc<DiskStore>) -> Self {
        let (state, is_stopping, fills, overflows, sent_bytes) = Default::default();
        Self { store, state, is_stopping, fills, overflows, sent_bytes }
    }

    /// Keeps the copy at the target current. Returns only after [`Owner::stop`].
    pub async fn send(&self, sides: &Sides, target: &Target, random: fn() -> u64) {
        let _sending = Sending(self);
        let mut pause = PAUSES.0;
        while !*self.is_stopping.borrow() {
            if !sides.is_linked(&target.holder) {
                if self.state.lock().fill.as_ref().is_some_and(|it| it.sender().has_overflowed()) {
                    self.note(target, End::Overflow);
                }
                self.note(target, End::Broken("there is no direct link to the holder".to_owned()));
                pause = PAUSES.0;
                outpost_system::beat::sleep(PAUSES.0).await;
                continue;
            }
            let began_ms = now_ms();
            let fill = self.fill(random);
            let end = tokio::select! {
                end = self.connect(sides, target, &fill) => end,
                () = fill.overflow() => End::Overflow,
                () = sides.link_ended(&target.holder) => End::Broken("the link has ended".to_owned()),
            };
            if *self.is_stopping.borrow() {
                return;
            }
            self.note(target, end);
            if now_ms() - began_ms > PAUSES.1.as_millis() as u64 {
                pause = PAUSES.0;
            }
            drop(fill);
            // The holder may have restarted when its link ends, so the next attempt does not wait.
            let _ = timeout(pause, sides.link_ended(&target.holder)).await;
            pause = (pause * 2).min(PAUSES.1);
        }
    }

    /// Lets the stream end with its last frames. Returns whether there is a stream to wait for.
    pub fn stop(&self) -> bool {
        self.is_stopping.send_replace(true);
        let state = self.state.lock();
        state.fill.iter().for_each(|fill| fill.wake());
        state.fill.is_some() && state.end.is_none()
    }

    pub fn progress(&self) -> Progress {
        let state = self.state.lock();
        let sender = state.fill.as_ref().map(|fill| fill.sender());
        let connected = sender.as_ref().filter(|_| state.end.is_none());
        Progress {
            covered_ms: connected.and_then(|sender| sender.covered_ms(now_ms())),
            failure: state.end.as_ref().map(End::to_string),
            is_refused: matches!(state.end, Some(End::Refused(_))),
            waiting_bytes: sender.as_ref().map_or(0, |sender| sender.waiting_bytes()),
            fills: self.fills.load(Relaxed),
            overflows: self.overflows.load(Relaxed),
            sent_bytes: self.sent_bytes.load(Relaxed),
        }
    }

    fn fill(&self, random: fn() -> u64) -> Arc<Fill> {
        let begin = || Arc::new(Fill::begin(&*self.store, random(), BUFFER_BYTES_MAX));
        Arc::clone(self.state.lock().fill.get_or_insert_with(begin))
    }

    fn note(&self, target: &Target, end: End) {
        let holder = &target.holder;
        let mut state = self.state.lock();
        match &end {
            End::Overflow => {
                self.overflows.fetch_add(1, Relaxed);
                warn!("copy.overflow: {end}; the whole store is sent to {holder} again");
            }
            _ if state.end.as_ref() == Some(&end) => {}
            End::Broken(why) => info!("the copy at {holder} waits: {why}"),
            End::Void(why) => info!("the whole store is sent to {holder} again: {why}"),
            End::Refused(why) => warn!("copy.refused: {holder} keeps no copy of this store: {why}"),
        }
        state.fill.take_if(|_| !matches!(end, End::Broken(_)));
        state.end = Some(end);
    }

    async fn connect(&self, sides: &Sides, target: &Target, fill: &Arc<Fill>) -> End {
        let mut side = match timeout(OFFER_WAIT, self.offer(sides, target, fill)).await {
            Ok(Ok(side)) => side,
            Ok(Err(end)) => return end,
            Err(_) => return End::Broken("the holder does not answer".to_owned()),
        };
        self.state.lock().end = None;
        let Side { outgoing, incoming, .. } = &mut side;
        tokio::select! {
            // A refusal explains why a write has failed.
            biased;
            end = read_answers(fill, incoming) => end,
            end = self.write_frames(fill, outgoing) => end,
        }
    }

    async fn offer(&self, sides: &Sides, target: &Target, fill: &Fill) -> Result<Side, End> {
        let mut side = sides.open(&target.holder).await?;
        let store = Arc::clone(&self.store);
        let footprint = blocking(move || store.footprint()).await.unwrap_or_default();
        let is_new = fill.sender().is_new();
        let offer = Offer {
            origin: Origin { store: target.store, disk: self.store.store_id(), format: FORMAT },
            fill: fill.id,
            is_new,
            bytes: footprint.backlog_bytes + footprint.other_bytes,
            fetched: target.fetched,
        };
        side.outgoing.send(wire::write(&Request::Offer(offer))).await?;
        let frames = frames_of(receive(&mut side.incoming).await?)?;
        if !fill.sender().handle_connection(frames) {
            return Err(End::lost_frames());
        }
        self.fills.fetch_add(u64::from(frames == 0), Relaxed);
        Ok(side)
    }

    async fn write_frames(&self, fill: &Arc<Fill>, outgoing: &mut Outgoing) -> End {
        loop {
            let is_stopping = *self.is_stopping.borrow();
            let frame = fill.sender().poll_frame(if is_stopping { u64::MAX } else { now_ms() });
            if let Some(frame) = frame {
                self.sent_bytes.fetch_add(frame.len() as u64, Relaxed);
                if let Err(why) = outgoing.send(frame).await {
                    return why.into();
                }
            } else if is_stopping {
                // The holder syncs and closes, which ends the reading.
                outgoing.finish();
                return std::future::pending().await;
            } else if let Err(end) = self.wait_for_frame(fill).await {
                return end;
            }
        }
    }

    async fn wait_for_frame(&self, fill: &Arc<Fill>) -> Result<(), End> {
        if fill.sender().wants_page() {
            let store = Arc::clone(&self.store);
            let fill = Arc::clone(fill);
            let read = blocking(move || fill.read_page(&*store, FRAME_BYTES)).await;
            return read.map_err(|why| End::Void(why.to_string()));
        }
        let due_ms = fill.sender().poll_timeout();
        let wait = due_ms.map(|due_ms| Duration::from_millis(due_ms.saturating_sub(now_ms())));
        tokio::select! {
            () = fill.news() => {}
            () = sleep(wait.unwrap_or_default()), if wait.is_some() => {}
        }
        Ok(())
    }
}

async fn read_answers(fill: &Fill, incoming: &mut Incoming) -> End {
    loop {
        match receive(incoming).await.map_err(End::from).and_then(frames_of) {
            Ok(frames) if fill.sender().handle_synced(frames) => fill.wake(),
            Ok(_) => return End::lost_frames(),
            Err(end) => return end,
        }
    }
}

fn frames_of(answer: Answer) -> Result<u64, End> {
    match answer {
        Answer::Synced { frames } => Ok(frames),
        Answer::Later(why) => Err(End::Broken(why)),
        Answer::Refused(why) => Err(End::Refused(why)),
        Answer::UnknownFill | Answer::Located { .. } | Answer::Rows(_) => Err(End::lost_frames()),
    }
}

impl End {
    fn lost_frames() -> Self {
        Self::Void("the holder no longer has it".to_owned())
    }
}

impl From<SideError> for End {
    fn from(why: SideError) -> Self {
        Self::Broken(why.to_string())
    }
}

impl Drop for Sending<'_> {
    fn drop(&mut self) {
        *self.0.state.lock() = State::default();
    }
}
