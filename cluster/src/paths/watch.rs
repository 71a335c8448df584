//! Watches the loss of one link, and prepares both ends for a move to another path.
//!
//! Each end sees only the loss of its own packets. So the ends exchange notes of one byte, on the stream that has carried their
//! keep-alive settings.
//!
//! ```text
//!   acceptor ── the lost percentage of each alarm ──────► dialler
//!            ◄── the lost percentage while a path fails ──
//! ```
//! Otherwise a note is [`CALM`] or [`SUSPECT`]. From the first suspicion on, both nodes store their messages for each other, because
//! heavy loss can end a link before the alarm comes.

use std::future::pending;
use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8};
use std::sync::{MutexGuard, PoisonError};
use std::task::{self, Poll, Waker};
use std::time::{Duration, Instant};

use outpost_membership::Lane;
use outpost_membership::wire;
use outpost_mesh::{LossWatch, Path};
use quinn::{ConnectionStats, RecvStream, SendStream};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::sleep;

use crate::cluster::Context;
use crate::sink::LinkHandle;
use crate::usage::Transport;

/// Frame type of a mark on the events lane. The dialler sends one, and the acceptor answers with one.
pub(crate) const DRAIN: u8 = 21;

/// Longest wait for the answer to a mark. Lower: a move loses messages that wait in the link and were not stored; higher: the link
/// stays longer on its failing path.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(30);
const DRAIN_POLL: Duration = Duration::from_millis(20);
/// An acceptor reports its own alarm for this long, when the dialler sends no notes.
const OWN_ALARM: Duration = Duration::from_mins(1);
/// A suspicion holds for this long after the last sample that supports it.
const SUSPICION_LASTS: Duration = Duration::from_secs(30);
const CALM: u8 = 0;
const SUSPECT: u8 = 1;
/// Added to the dialler's note on a link that has replaced the one on the failing path.
const MOVED: u8 = 0x80;

/// The part of a link's state that its tasks share.
#[derive(Default)]
pub(crate) struct LinkPath {
    /// At the acceptor: the dialler's last note, or the acceptor's own alarm.
    note: AtomicU8,
    peer_sends_notes: AtomicBool,
    has_mark: AtomicBool,
}

/// The loss of a peer's last path. It outlives the link, because heavy loss ends links often.
#[derive(Debug, Default)]
pub(crate) struct PeerLoss {
    path: Option<Path>,
    watch: LossWatch,
    suspected: Option<Instant>,
}

/// The watch at one end of a link.
pub(crate) struct PathWatch<'a> {
    context: &'a Context,
    link: &'a LinkHandle,
    notes: Option<(SendStream, RecvStream)>,
    sent_note: Option<u8>,
    received_note: u8,
    /// A note that has come between two samples.
    early_note: Option<u8>,
    /// Packets sent and lost up to the last sample.
    counted: [u64; 2],
    acks: u64,
    own_alarm: Option<Instant>,
    may_change: bool,
}

impl LinkPath {
    pub(crate) fn take_mark(&self) {
        self.has_mark.store(true, Relaxed);
    }

    /// Whether the peer has said on this link how its path does.
    pub(super) fn has_notes(&self) -> bool {
        self.peer_sends_notes.load(Relaxed)
    }

    /// The description of a failing path, at the acceptor.
    pub(super) fn cause(&self) -> Option<String> {
        let note = self.note.load(Relaxed);
        let outcome = if note & MOVED == 0 {
            "the link stays there while the peer finds no better path"
        } else {
            "the peer has moved the link to another path"
        };
        let percent = (note & !MOVED).min(100);
        (note > SUSPECT).then(|| {
            format!(
                "{percent} % of the packets on the path that the peer dialled were lost; {outcome}"
            )
        })
    }
}

impl<'a> PathWatch<'a> {
    pub(crate) fn new(context: &'a Context, link: &'a LinkHandle) -> Self {
        Self {
            context,
            link,
            notes: None,
            sent_note: None,
            received_note: CALM,
            early_note: None,
            counted: [0; 2],
            acks: 0,
            own_alarm: None,
            may_change: false,
        }
    }

    pub(crate) fn use_stream(&mut self, notes: Option<(SendStream, RecvStream)>) {
        self.notes = notes;
    }

    /// Neither end suspects the path, so only traffic or a note can change that.
    pub(crate) fn is_calm(&self) -> bool {
        !self.may_change && self.own_alarm.is_none()
    }

    /// Ends when the peer has sent a note, which the next sample takes. It may be cancelled.
    pub(crate) async fn wait_for_note(&mut self) {
        let Some((_, from)) = &mut self.notes else { return pending().await };
        match from.read_u8().await {
            Ok(note) => self.early_note = Some(note),
            Err(_) => pending().await,
        }
    }

    pub(crate) fn sample(&mut self, stats: &ConnectionStats) {
        let alarm = self.measure(stats);
        let received = self.read_note();
        let is_suspect = self.loss().suspected.is_some_and(|at| at.elapsed() < SUSPICION_LASTS);
        let calm_note = if is_suspect { SUSPECT } else { CALM };
        let note = if self.link.peer().dialled {
            self.as_dialler(alarm.max(received.filter(|note| *note > SUSPECT)))
        } else {
            self.as_acceptor(alarm, received);
            alarm
        };
        let note = note.unwrap_or(calm_note);
        if self.sent_note != Some(note) || alarm.is_some() {
            self.write_note(note);
        }
        self.received_note = received.unwrap_or(self.received_note);
        let may_change = note != CALM || self.received_note != CALM;
        if std::mem::replace(&mut self.may_change, may_change) != may_change {
            self.context.sink.path_may_change(self.link.peer().id, may_change);
        }
    }

    /// Returns the note about a failing path.
    fn as_dialler(&self, alarm: Option<u8>) -> Option<u8> {
        let context = self.context;
        let link = self.link;
        if let Some(loss_percent) = alarm.filter(|_| is_judged(context, link)) {
            super::raise_alarm(context, link, loss_percent.min(100));
        }
        let failing = context.paths.lock().get(&link.peer().id)?.failing()?;
        let has_moved = failing.path != super::of_link(context, link);
        Some(failing.loss_percent | if has_moved { MOVED } else { 0 })
    }

    fn as_acceptor(&mut self, alarm: Option<u8>, received: Option<u8>) {
        let shared = &self.link.shared().path;
        if let Some(note) = received {
            self.own_alarm = None;
            shared.note.store(note, Relaxed);
        } else if let Some(note) = alarm.filter(|_| !shared.peer_sends_notes.load(Relaxed)) {
            self.own_alarm = Some(Instant::now());
            shared.note.store(note, Relaxed);
        } else if self.own_alarm.take_if(|at| at.elapsed() > OWN_ALARM).is_some() {
            shared.note.store(CALM, Relaxed);
        }
        // The node has stored its messages since the last sample at least, so all others are before this mark.
        if self.may_change && shared.has_mark.swap(false, Relaxed) {
            send_mark(self.link);
        }
    }

    /// Returns the lost percentage at an alarm. QUIC sees no loss inside a tunnel, so TCP's retransmissions count there.
    fn measure(&mut self, stats: &ConnectionStats) -> Option<u8> {
        let context = self.context;
        let link = self.link;
        let segments = context.tunnels.segments(&link.shared().connection);
        let counted = segments.unwrap_or([stats.path.sent_packets, stats.path.lost_packets]);
        // Without a new acknowledgement, the fate of the packets is open. They count with the next one.
        let has_news = std::mem::replace(&mut self.acks, stats.frame_rx.acks) != self.acks;
        if !has_news || counted == self.counted {
            return None;
        }
        let before = std::mem::replace(&mut self.counted, counted);
        let transport = context.tunnels.transport(&link.shared().connection);
        // The source port changes with each tunnel, and with each flow of a NAT.
        let path = Some(super::path(transport, (link.peer().addr.ip(), 0).into()));
        let mut loss = self.loss();
        if loss.path != path {
            *loss = PeerLoss { path, ..PeerLoss::default() };
        }
        let [sent, lost] = [0, 1].map(|index| counted[index].saturating_sub(before[index]));
        let alarm = loss.watch.handle_sample(sent, lost);
        if alarm.is_some() || loss.watch.is_suspect() {
            loss.suspected = Some(Instant::now());
        }
        alarm
    }

    fn loss(&self) -> MutexGuard<'a, PeerLoss> {
        self.link.counters().loss.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read_note(&mut self) -> Option<u8> {
        let early = self.early_note.take();
        let note = early.or_else(|| at_once(self.notes.as_mut()?.1.read_u8())?.ok())?;
        self.link.shared().path.peer_sends_notes.store(true, Relaxed);
        Some(note)
    }

    fn write_note(&mut self, note: u8) {
        let written = self.notes.as_mut().and_then(|(to, _)| at_once(to.write_u8(note)));
        if written.is_some() {
            self.sent_note = Some(note);
        }
    }
}

impl Drop for PathWatch<'_> {
    fn drop(&mut self) {
        self.loss().watch.handle_link_end();
    }
}

/// Whether probes can reach the link's path. They cannot pass a proxy.
pub(super) fn is_judged(context: &Context, link: &LinkHandle) -> bool {
    let tunnels = &context.tunnels;
    let connection = &link.shared().connection;
    tunnels.transport(connection) == Transport::Udp || tunnels.segments(connection).is_some()
}

/// Waits until both ends have received the events that were sent before the alarm. Their senders may not have stored those.
pub(super) async fn drain(link: &LinkHandle) {
    let shared = link.shared();
    let began = Instant::now();
    if !shared.path.peer_sends_notes.load(Relaxed) {
        return;
    }
    shared.path.has_mark.store(false, Relaxed);
    send_mark(link);
    while !shared.path.has_mark.load(Relaxed)
        && shared.connection.close_reason().is_none()
        && began.elapsed() < DRAIN_TIME_MAX
    {
        sleep(DRAIN_POLL).await;
    }
}

fn send_mark(link: &LinkHandle) {
    crate::leaf::gathering::flush(link, false);
    // Without room for the mark, the move comes after `DRAIN_TIME_MAX`.
    let _ = link.queue(Lane::Events).push(wire::raw(DRAIN, &[]).expect("it is empty"));
}

/// The result of a read or write that need not wait. The next sample tries the others again.
fn at_once<T>(work: impl Future<Output = T>) -> Option<T> {
    match pin!(work).poll(&mut task::Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => Some(result),
        Poll::Pending => None,
    }
}
