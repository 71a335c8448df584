//! Drives [`Liveness`] and the [`PathWatch`] with the counters of a link's connection, and records the link's bytes.
//!
//! A ping is an empty QUIC datagram. The ends exchange their keep-alive settings once, on a bidirectional stream.

use std::pin::pin;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use outpost_flow::liveness::{Action, Liveness, SAMPLE_MS, Sample, Transferred};
use outpost_membership::Lane;
use quinn::{Connection, ConnectionStats, RecvStream, SendStream, VarInt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, sleep_until};

use crate::cluster::Context;
use crate::links::wall_ms;
use crate::paths::watch::PathWatch;
use crate::sink::LinkHandle;
use crate::stats::{LANES, PeerCounters, bump};
use crate::usage::Transport;

const CLOSED_SILENT: VarInt = VarInt::from_u32(8);

/// In a tunnel, one lost segment holds up all packets until TCP has repeated it. So an answer may take this many round trips, up
/// to this time.
const TCP_RECOVERY_ROUND_TRIPS: u32 = 5;
const TCP_RECOVERY_TIME: Duration = Duration::from_secs(10);

/// Runs until the peer stops answering, and then closes the connection.
pub(crate) async fn run(context: Arc<Context>, link: LinkHandle, connection: Connection) {
    let peer = link.peer();
    let began = Instant::now();
    let transport = context.tunnels.transport(&connection);
    let mut meter = UsageMeter {
        connection: &connection,
        counters: &link.shared().counters,
        overhead_bytes: transport.overhead_bytes(peer.addr),
        recorded: [0; 2],
    };
    let own_ms = context.config.keep_alive.map(|interval| interval.as_millis() as u64);
    let mut liveness = match peer.role.leaf() {
        Some(_) => Liveness::of_leaf(peer.dialled),
        None => Liveness::new(peer.dialled),
    };
    let mut path = PathWatch::new(&context, &link);
    let mut settings = pin!(exchange_settings(&connection, own_ms));
    let mut has_settings = false;
    loop {
        let ping_at = liveness.rests_until_ms().map(|ms| began + Duration::from_millis(ms));
        let ping_at = ping_at.filter(|at| path.is_calm() && *at > Instant::now());
        let exchanged = tokio::select! {
            exchanged = &mut settings, if !has_settings => Some(exchanged),
            () = next_sample(&context), if ping_at.is_none() => None,
            Some(()) = rest(ping_at, &context, &link, &mut path) => None,
        };
        if let Some(exchanged) = exchanged {
            let (peer_ms, stream) = exchanged.unzip();
            liveness.negotiate(own_ms, peer_ms.filter(|ms| *ms > 0));
            path.use_stream(stream);
            has_settings = true;
        }
        let stats = meter.record();
        path.sample(&stats);
        let sample = sample(&link, &stats, transport);
        match liveness.handle_sample(sample, began.elapsed().as_millis() as u64) {
            Action::Wait => {}
            Action::Ping => _ = connection.send_datagram(Bytes::new()),
            Action::Close => break,
        }
    }
    bump(&context.counters.links_timed_out);
    tracing::info!(peer = %peer.name, "closing the link: the peer does not answer");
    connection.close(CLOSED_SILENT, b"no answer");
}

/// Waits for the next sample of an idle link. Returns `None` at once when the link has no time for a rest.
async fn rest(
    ping_at: Option<Instant>,
    context: &Context,
    link: &LinkHandle,
    path: &mut PathWatch<'_>,
) -> Option<()> {
    tokio::select! {
        () = sleep_until(ping_at?.into()) => {}
        () = path.wait_for_note() => {}
        () = link.shared().traffic.notified() => next_sample(context).await,
    }
    Some(())
}

/// All links sample at the same instants, so that the node wakes once for all of them.
async fn next_sample(context: &Context) {
    let uptime_ms = context.started.elapsed().as_millis() as u64;
    sleep(Duration::from_millis(SAMPLE_MS - uptime_ms % SAMPLE_MS)).await;
}

/// Sends this node's setting and returns the peer's, with the stream. 0 stands for no setting.
async fn exchange_settings(
    connection: &Connection,
    own_ms: Option<u64>,
) -> Option<(u64, (SendStream, RecvStream))> {
    let (mut to, mut from) = match connection.side() {
        quinn::Side::Client => connection.open_bi().await.ok()?,
        quinn::Side::Server => connection.accept_bi().await.ok()?,
    };
    let _ = to.set_priority(Lane::Control.priority());
    to.write_u64(own_ms.unwrap_or(0)).await.ok()?;
    Some((from.read_u64().await.ok()?, (to, from)))
}

/// The time after which an answer is overdue.
fn answer_ms(rtt: Duration, transport: Transport) -> u64 {
    let with_recovery = (rtt * TCP_RECOVERY_ROUND_TRIPS).min(TCP_RECOVERY_TIME).max(rtt);
    (if transport == Transport::Udp { rtt } else { with_recovery }).as_millis() as u64
}

fn sample(link: &LinkHandle, stats: &ConnectionStats, transport: Transport) -> Sample {
    // QUIC counts datagrams before it authenticates them, and frames afterwards.
    let frames = &stats.frame_rx;
    Sample {
        received: frames.acks + frames.stream + frames.datagram + frames.ping,
        traffic: frames.stream + stats.frame_tx.stream,
        has_backlog: LANES.into_iter().any(|lane| link.queued_bytes(lane) > 0),
        rtt_ms: answer_ms(stats.path.rtt, transport),
        bytes: Transferred {
            written: link.shared().written.load(Relaxed),
            sent: stats.udp_tx.bytes,
            received: stats.udp_rx.bytes,
            has_open_frame: link.shared().open_frames.load(Relaxed) > 0,
        },
    }
}

/// Adds the bytes of a connection to its peer's usage, for the last time when dropped.
struct UsageMeter<'a> {
    connection: &'a Connection,
    counters: &'a PeerCounters,
    overhead_bytes: u64,
    recorded: [u64; 2],
}

impl UsageMeter<'_> {
    fn record(&mut self) -> ConnectionStats {
        let stats = self.connection.stats();
        let now =
            [stats.udp_tx, stats.udp_rx].map(|way| way.bytes + way.datagrams * self.overhead_bytes);
        let before = std::mem::replace(&mut self.recorded, now);
        let mut usage = self.counters.usage.lock().unwrap_or_else(PoisonError::into_inner);
        usage.add(now[0] - before[0], now[1] - before[1], wall_ms());
        stats
    }
}

impl Drop for UsageMeter<'_> {
    fn drop(&mut self) {
        self.record();
    }
}
