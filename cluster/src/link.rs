//! One link: a QUIC connection between two authenticated nodes, from its admission to its end.
//!
//! ```text
//!   try_send ─► queue per lane ─► one unidirectional stream per lane ~~~► read task per lane ─► PeerSink::frames
//! ```
//! The dialled side admits first and opens its streams; for the dialler this is the welcome.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use outpost_flow::redial::Search;
use outpost_membership::Lane;
use outpost_membership::deflate::{COMPRESSED, Inflater};
use outpost_membership::leaf::Role;
use outpost_membership::release::Release;
use outpost_membership::wire::{self, FrameError, HEADER_BYTES, Header};
use outpost_mesh::{BUNDLE, DIRECT, GOSSIP, Hop, MeshError, Packer, SIGNAL, Signal, Unpacker};
use quinn::{Connection, RecvStream, SendStream};
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::cluster::{self, Context};
use crate::compression::Compressor;
use crate::duplicate_identity;
use crate::eviction;
use crate::leaf;
use crate::links::new_one_wins;
use crate::mesh;
use crate::older_peers::{self, GREETING_BYTES};
use crate::paths::watch::DRAIN;
use crate::peer_up::{Arrivals, PeerUp};
use crate::sink::{
    CLOSED_BAD_FRAME, CLOSED_BY_NODE, CLOSED_DUPLICATE, CLOSED_NOT_A_NODE, CLOSED_SELF, LinkHandle,
    PeerInfo,
};
use crate::stats::{LANES, bump, lane_index, lane_name};
use crate::tls::{self, Protocol};

/// Time for a peer to open its streams, beside four round trips. Higher: a stuck peer stays as a half-open link.
const WELCOME_MAX: Duration = Duration::from_secs(3);
/// Time a new connection waits for the one it replaces to end.
const LINK_LOCK_WAIT_MAX: Duration = Duration::from_secs(5);

/// On a busy link, the acknowledgements of events gather for this long. No message waits for them unless the window is full. Lower:
/// more packets, wake-ups and syncs at both ends; higher: the sender keeps more events.
const ACK_PAUSE: Duration = Duration::from_millis(4);

/// The end of a connection, for the dial task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ended {
    /// It had become a link.
    WasUp,
    /// It was not accepted as a link.
    Refused,
    /// The address belongs to this node.
    Myself,
}

pub(crate) async fn run(context: Arc<Context>, connection: Connection, dialled: bool) -> Ended {
    let Some(identity) = tls::peer_identity(&connection) else {
        context.refuse(connection.remote_address(), "it showed no certificate of a node");
        connection.close(CLOSED_NOT_A_NODE, b"a link needs a node's certificate");
        return Ended::Refused;
    };
    if !eviction::admits(&context, &identity, &connection, dialled).await {
        return Ended::Refused;
    }
    if !older_peers::admits(&context, &identity, &connection) {
        return Ended::Refused;
    }
    let Some(leaf::link::Admitted { role, turn, claim: _claim }) =
        leaf::link::admit(&context, &identity, &connection, dialled).await
    else {
        return Ended::Refused;
    };
    let links = context.links_of(&role);
    let peer = PeerInfo {
        id: tls::node_id(&identity),
        name: identity.name,
        addr: connection.remote_address(),
        certificate_expires_s: identity.not_after_s,
        dialled,
        relay: None,
        role,
    };
    if peer.id == context.id {
        connection.close(CLOSED_SELF, b"that is me");
        return Ended::Myself;
    }
    if !dialled && !context.duplicates.may_link() {
        connection.close(CLOSED_BY_NODE, b"another live node has this node's name");
        return Ended::Refused;
    }
    if !duplicate_identity::admits(&context, &peer, &connection).await {
        return Ended::Refused;
    }
    if !dialled && context.paths.has_chosen(peer.id) {
        connection
            .close(CLOSED_DUPLICATE, b"this node has left a failing path, and dials by itself");
        return Ended::Refused;
    }
    let mut first = None;
    let mut under_way = None;
    if dialled {
        under_way = links.answered(peer.id);
        match timeout(crate::dial::on_line_of(&connection, WELCOME_MAX), connection.accept_uni())
            .await
        {
            Ok(Ok(stream)) => first = Some(stream),
            _ => return Ended::Refused,
        }
    }
    if !dialled && context.id < peer.id && links.is_answering(peer.id) {
        connection.close(CLOSED_DUPLICATE, b"my own connection to you is about to be the link");
        return Ended::Refused;
    }
    let old = links.get(peer.id).map(|old| old.peer().dialled);
    if !new_one_wins(context.id, peer.id, old, dialled) {
        connection.close(CLOSED_DUPLICATE, b"there is a link already");
        return Ended::Refused;
    }
    let Some((counters, link_lock)) = links.peer(peer.id, &peer.name) else {
        context.refuse(peer.addr, "this node has its most links (cluster.links_max)");
        connection.close(CLOSED_BY_NODE, b"too many links");
        return Ended::Refused;
    };
    if let Some(old) = links.get(peer.id) {
        old.shared().connection.close(CLOSED_DUPLICATE, b"replaced by a newer connection");
    }
    let Ok(_link_lock) = timeout(LINK_LOCK_WAIT_MAX, link_lock.lock_owned()).await else {
        return Ended::Refused;
    };
    let link = LinkHandle::new(peer, connection.clone(), counters, &context.config.limits);
    let Ok(streams) = open_streams(&connection).await else {
        return Ended::Refused;
    };
    let mut first = first.map(|stream| FrameReader::new(&link, stream));
    if !has_supported_release(&context, &link, &mut first).await {
        return Ended::Refused;
    }
    let _ = link.queue(Lane::Control).push(context.duplicates.introduction()); // an empty queue takes it
    let Some(_guard) = eviction::guard(&context, &link, &connection) else { return Ended::Refused };
    let _up = Up::begin(&context, &link);
    drop(under_way);
    let role = &link.peer().role;
    let _in_mesh = role.is_member().then(|| mesh::add_link(&context, &link));
    let _peer_up = PeerUp::begin(&context, &link).await;
    let _first_sync = turn.map(|turn| turn.hold_while_busy(&link));
    carry(&context, &link, streams, first).await;
    // Dropping `Up` replaces the peer's reason.
    let is_trusted = !matches!(role, Role::Leaf(_));
    if is_trusted && connection.close_reason().as_ref().is_some_and(eviction::is_cause) {
        eviction::note_own(&context, connection.remote_address());
    }
    Ended::WasUp
}

/// While this exists, the link is in the table; `drop` also runs after a panic.
struct Up {
    context: Arc<Context>,
    link: LinkHandle,
}

impl Up {
    fn begin(context: &Arc<Context>, link: &LinkHandle) -> Self {
        let peer = link.peer();
        tracing::info!(peer = %peer.name, addr = %peer.addr, dialled = peer.dialled, "link is up");
        bump(&context.counters.links_opened);
        context.links_of(&peer.role).set(peer.id, Some(link.clone()));
        Self { context: Arc::clone(context), link: link.clone() }
    }
}

impl Drop for Up {
    fn drop(&mut self) {
        let peer = self.link.peer();
        let connection = &self.link.shared().connection;
        let why = connection
            .close_reason()
            .map_or_else(|| "its task ended".to_owned(), |reason| cluster::reason(&reason));
        connection.close(CLOSED_BY_NODE, b"the link's task ended");
        self.link.close_flow(DIRECT);
        if matches!(peer.role, Role::Hub(_)) {
            self.context.with_search(|search, now_ms| *search = Search::new(now_ms));
        }
        self.context.links_of(&peer.role).set(peer.id, None);
        bump(&self.context.counters.links_lost);
        tracing::info!(peer = %peer.name, %why, "link is down");
    }
}

/// Opens the streams; the first byte of each names its lane.
async fn open_streams(connection: &Connection) -> Result<Vec<SendStream>, quinn::ConnectionError> {
    let mut streams = Vec::new();
    for lane in LANES {
        let mut stream = connection.open_uni().await?;
        let _ = stream.set_priority(lane.priority());
        // An error here concerns the connection; the writer will see it again.
        let _ = stream.write_all(&[lane_index(lane) as u8]).await;
        streams.push(stream);
    }
    Ok(streams)
}

/// Reads the greeting of a peer whose handshake has not shown its release. `false`: the connection is closed.
///
/// `control` is the peer's first stream, which is its control lane. It is accepted here unless the caller has it already.
async fn has_supported_release(
    context: &Context,
    link: &LinkHandle,
    control: &mut Option<FrameReader>,
) -> bool {
    let peer = link.peer();
    let connection = &link.shared().connection;
    // A leaf has shown its release before its admission.
    if tls::link_protocol(connection) == Some(Protocol::Current)
        || matches!(peer.role, Role::Leaf(_))
    {
        return true;
    }
    let shown = async {
        if control.is_none() {
            *control = Some(FrameReader::new(link, connection.accept_uni().await.ok()?));
        }
        control.as_mut()?.look_for_release().await
    };
    let release = older_peers::wait_for_release(peer, shown).await;
    match release {
        Some(Release::Supported) => {}
        Some(Release::Older) => older_peers::refuse(context, &peer.name, connection),
        None => connection.close(CLOSED_BY_NODE, b"no greeting"),
    }
    release == Some(Release::Supported)
}

/// Carries frames until the connection ends; the first task that ends stops the others.
async fn carry(
    context: &Arc<Context>,
    link: &LinkHandle,
    outgoing: Vec<SendStream>,
    first: Option<FrameReader>,
) {
    let mut tasks = JoinSet::new();
    for (lane, stream) in LANES.into_iter().zip(outgoing) {
        tasks.spawn(write_lane(link.clone(), lane, stream));
    }
    tasks.spawn(leaf::gathering::run(link.clone()));
    tasks.spawn(read_datagrams(Arc::clone(context), link.clone()));
    let connection = &link.shared().connection;
    tasks.spawn(crate::keep_alive::run(Arc::clone(context), link.clone(), connection.clone()));
    let mut readers = usize::from(first.is_some());
    if let Some(stream) = first {
        tasks.spawn(read_lane(Arc::clone(context), link.clone(), stream));
    }
    loop {
        tokio::select! {
            biased;
            ended = tasks.join_next() => {
                if let Some(Err(error)) = ended && error.is_panic() {
                    bump(&context.counters.link_panics);
                    tracing::error!(peer = %link.peer().name, "a task of the link panicked; the link restarts");
                }
                break;
            }
            stream = connection.accept_uni(), if readers < LANES.len() => {
                let Ok(stream) = stream else { break };
                readers += 1;
                let stream = FrameReader::new(link, stream);
                tasks.spawn(read_lane(Arc::clone(context), link.clone(), stream));
            }
        }
    }
    // The node gets `peer_down` only after the last frame was handed over.
    tasks.shutdown().await;
}

async fn write_lane(link: LinkHandle, lane: Lane, mut stream: SendStream) {
    let mut compressor = Compressor::new(&link.peer().role, lane);
    let queue = link.queue(lane);
    let mut packer = Packer::default();
    let began = Instant::now();
    let mut written_at: Option<Duration> = None;
    loop {
        let frames = queue.next().await;
        let now = began.elapsed();
        let has_circuits = queue.lock().has_circuits();
        let bytes = packer.pack(&frames, has_circuits, now.as_millis() as u64);
        let length = bytes.len();
        link.shared().traffic.notify_one();
        let bytes = compressor.pack(&link, bytes, now);
        link.shared().written.fetch_add(bytes.len() as u64, Relaxed);
        if stream.write_chunk(bytes).await.is_err() {
            return;
        }
        link.counters().sent(lane).count(length, frames.len() as u64);
        if matches!(link.peer().role, Role::Leaf(_)) && link.queued_bytes(lane) == 0 {
            // A hub has the compressor's tables only for a backlog. The next stream refers to no earlier bytes.
            compressor = Compressor::default();
        }
        compressor.gather().await;
        if lane == Lane::Control
            && written_at.replace(now).is_some_and(|at| now < at + 2 * ACK_PAUSE)
        {
            queue.rest(ACK_PAUSE).await;
        }
    }
}

async fn read_lane(context: Arc<Context>, link: LinkHandle, mut stream: FrameReader) {
    let Some(lane) = stream.lane().await else { return };
    let mut arrivals = Arrivals::new(&context, &link, lane);
    let read = read_frames(&context, &link, lane, stream, &mut arrivals).await;
    arrivals.deliver().await;
    if let Err(error) = read {
        bad_frame(&context, &link, lane, &error);
    }
}

async fn read_frames(
    context: &Arc<Context>,
    link: &LinkHandle,
    lane: Lane,
    mut stream: FrameReader,
    arrivals: &mut Arrivals<'_>,
) -> Result<(), MeshError> {
    let received = link.counters().received(lane);
    let mut unpacker = Unpacker::default();
    while let Some((header, body)) = stream.next_or_deliver(arrivals).await? {
        received.count(HEADER_BYTES + body.len(), u64::from(header.kind != BUNDLE));
        if header.kind != BUNDLE {
            take_frame(context, link, header, &body, arrivals).await?;
            continue;
        }
        for item in unpacker.unpack(&body)? {
            let (label, frame) = item?;
            received.count(0, 1);
            if label != DIRECT && !link.peer().role.is_member() {
                leaf::link::note_dropped(context, link, "a frame for a circuit");
            } else if label != DIRECT {
                mesh::switch(context, Hop { link: link.peer().id, label }, lane, frame).await;
            } else if !frame.is_empty() {
                let (header, body) = wire::split(&frame)?;
                take_frame(context, link, header, &body, arrivals).await?;
            }
            tokio::task::consume_budget().await;
        }
        // Frames for circuits may keep the stream from ever being read empty.
        arrivals.deliver().await;
    }
    Ok(())
}

/// Handles a frame of the neighbour itself.
async fn take_frame(
    context: &Arc<Context>,
    link: &LinkHandle,
    header: Header,
    body: &Bytes,
    arrivals: &mut Arrivals<'_>,
) -> Result<(), MeshError> {
    if let Some(what) = leaf::link::forbidden(&link.peer().role, header.kind) {
        leaf::link::note_dropped(context, link, what);
        return Ok(());
    }
    if matches!(header.kind, SIGNAL | GOSSIP | DRAIN | wire::EVICTION) {
        // These frames take effect after all frames before them.
        arrivals.deliver().await;
    }
    if matches!(header.kind, SIGNAL | GOSSIP) {
        let signal = Signal::decode(body)?;
        return mesh::update(context, |mesh, now_ms| {
            mesh.handle_signal(link.peer().id, signal, now_ms)
        });
    }
    if header.kind == DRAIN {
        link.shared().path.take_mark();
        return Ok(());
    }
    if duplicate_identity::take_frame(context, link, header, body)
        || eviction::take_frame(context, link, header, body)
    {
        return Ok(());
    }
    Ok(arrivals.add(header, body).await?)
}

fn bad_frame(context: &Context, link: &LinkHandle, lane: Lane, error: &MeshError) {
    bump(&context.counters.bad_frames);
    if matches!(link.peer().role, Role::Leaf(_)) {
        // A leaf can repeat this with each link, so its log lines are limited.
        leaf::link::note_dropped(
            context,
            link,
            &format!("an invalid frame, and its link: {error}"),
        );
    } else {
        tracing::warn!(peer = %link.peer().name, lane = lane_name(lane), %error, "closed the link because of an invalid frame");
    }
    link.shared().connection.close(CLOSED_BAD_FRAME, error.to_string().as_bytes());
}

/// Splits a stream into frames with few reads; holds at most one frame and one read.
struct FrameReader {
    link: LinkHandle,
    stream: RecvStream,
    buffer: BytesMut,
    inflater: Inflater,
    /// Known once the first byte is read.
    lane: Option<Lane>,
    /// The frames that [`FrameReader::look_for_release`] has read. They come before the rest of the stream.
    greeting: VecDeque<(Header, Bytes)>,
}

/// Size of a read. Lower: more wake-ups; higher: more memory per lane.
const READ_BYTES_MAX: usize = 64 * 1024;

impl FrameReader {
    fn new(link: &LinkHandle, stream: RecvStream) -> Self {
        Self {
            link: link.clone(),
            stream,
            buffer: BytesMut::new(),
            inflater: Inflater::default(),
            lane: None,
            greeting: VecDeque::new(),
        }
    }

    /// The lane that the first byte of the stream names.
    async fn lane(&mut self) -> Option<Lane> {
        if self.lane.is_none() {
            let mut index = [0];
            self.stream.read_exact(&mut index).await.ok()?;
            self.lane = LANES.get(usize::from(index[0])).copied();
        }
        self.lane
    }

    /// Reads ahead until a frame shows the peer's release. `None`: the stream has ended or is invalid.
    async fn look_for_release(&mut self) -> Option<Release> {
        self.lane().await?;
        let role = self.link.peer().role.clone();
        let mut unpacker = Unpacker::default();
        let mut bytes = 0;
        while bytes < GREETING_BYTES {
            let (header, body) = self.next().await.ok()??;
            let release = if header.kind == BUNDLE {
                let frames = unpacker.unpack(&body).ok()?.flatten();
                let own = frames.filter(|(label, _)| *label == DIRECT);
                own.filter_map(|(_, frame)| wire::split(&frame).ok())
                    .find_map(|(header, body)| Release::shown_by(&role, header, &body))
            } else {
                Release::shown_by(&role, header, &body)
            };
            bytes += HEADER_BYTES + body.len();
            self.greeting.push_back((header, body));
            if release.is_some() {
                return release;
            }
        }
        None
    }

    /// The next frame. The frames before it go to the node first, if it has not arrived yet.
    async fn next_or_deliver(
        &mut self,
        arrivals: &mut Arrivals<'_>,
    ) -> Result<Option<(Header, Bytes)>, FrameError> {
        if let Some(frame) = self.greeting.pop_front() {
            return Ok(Some(frame));
        }
        let mut next = pin!(self.next());
        if let Poll::Ready(frame) = poll_fn(|cx| Poll::Ready(next.as_mut().poll(cx))).await {
            return frame;
        }
        arrivals.deliver().await;
        next.await
    }

    /// The next frame; `None` at the end of the stream.
    async fn next(&mut self) -> Result<Option<(Header, Bytes)>, FrameError> {
        loop {
            if let Some(inflated) = self.inflater.next_frame()? {
                return Ok(Some(inflated));
            }
            match self.read().await? {
                Some((header, body)) if header.kind == COMPRESSED => self.inflater.unpack(&body)?,
                plain => return Ok(plain),
            }
        }
    }

    async fn read(&mut self) -> Result<Option<(Header, Bytes)>, FrameError> {
        if !self.fill(HEADER_BYTES).await {
            return Ok(None);
        }
        let header: [u8; HEADER_BYTES] =
            self.buffer[..HEADER_BYTES].try_into().expect("just filled");
        let header = wire::decode_header(header)?;
        self.link.shared().open_frames.fetch_add(1, Relaxed);
        let is_whole = self.fill(HEADER_BYTES + header.length).await;
        self.link.shared().open_frames.fetch_sub(1, Relaxed);
        if !is_whole {
            return Ok(None);
        }
        let mut whole = self.buffer.split_to(HEADER_BYTES + header.length).freeze();
        Ok(Some((header, whole.split_off(HEADER_BYTES))))
    }

    /// Reads until the buffer holds `wanted` bytes; `false` when the stream ends before.
    async fn fill(&mut self, wanted: usize) -> bool {
        while self.buffer.len() < wanted {
            match self.stream.read_chunk(READ_BYTES_MAX, true).await {
                Ok(Some(chunk)) => self.buffer.extend_from_slice(&chunk.bytes),
                _ => return false,
            }
            self.link.shared().traffic.notify_one();
        }
        true
    }
}

async fn read_datagrams(context: Arc<Context>, link: LinkHandle) {
    while let Ok(packet) = link.shared().connection.read_datagram().await {
        link.shared().traffic.notify_one();
        leaf::gathering::handle_ping(&link);
        // An empty datagram is a ping, which QUIC has acknowledged. Members of release 0.3 also send others, which need no answer.
        if !packet.is_empty() && !link.peer().role.is_member() {
            leaf::link::note_dropped(&context, &link, "a datagram");
        }
    }
}
