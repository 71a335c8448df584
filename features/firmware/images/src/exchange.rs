//! Carries out the decisions of the [`Fetcher`], and answers the requests of peers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use outpost_model::NodeId;
use outpost_release::Digest;
use outpost_release::fetch::{
    CHUNK_BYTES, Fault, Fetcher, Frame, Output, Piece, WINDOW_CHUNKS_MAX, Want,
};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tracing::warn;

use crate::blob::Blob;
use crate::{Error, Images};

/// A file that could not be stored is tried again after this time, or after a change of releases or settings.
const RETRY_EVERY: Duration = Duration::from_secs(30);

/// A link or circuit to a peer.
pub trait Link: Send + Sync {
    fn name(&self) -> &str;
    fn rtt(&self) -> Duration;
    /// `false`: the lane has no room for firmware, and the frame is dropped.
    fn send(&self, frame: Bytes) -> bool;
    /// `false` for a leaf, which is never asked for files.
    fn is_source(&self) -> bool {
        true
    }
    /// A leaf may have only the files of the releases that are addressed to it.
    fn may_have(&self, _file: Digest) -> bool {
        true
    }
}

#[derive(Default)]
pub(crate) struct Peers {
    pub fetcher: Fetcher,
    links: BTreeMap<NodeId, Peer>,
}

struct Peer {
    link: Arc<dyn Link>,
    /// The way to the task in `sender`, which starts with the peer's first request.
    requests: Option<mpsc::Sender<(Digest, u64)>>,
    sender: JoinSet<()>,
}

impl Images {
    pub fn peer_up(&self, id: NodeId, relay: Option<NodeId>, link: Arc<dyn Link>) {
        let mut peers = self.0.peers.lock();
        if link.is_source() {
            peers.fetcher.handle_up(id, relay);
        }
        peers.links.insert(id, Peer { link, requests: None, sender: JoinSet::new() });
        self.0.peer_news.notify_one();
    }

    pub fn peer_down(&self, id: NodeId) {
        let mut peers = self.0.peers.lock();
        peers.fetcher.handle_down(id);
        peers.links.remove(&id);
    }

    /// Never waits, because shadows and the registry share the lane.
    pub fn peer_frame(&self, from: NodeId, frame: &[u8]) {
        let Peers { fetcher, links } = &mut *self.0.peers.lock();
        let Some(peer) = links.get_mut(&from) else { return };
        match Frame::parse(frame) {
            None => self.note_dropped_frame(&*peer.link, "it cannot be read"),
            Some(Frame::Holdings(..) | Frame::Chunk(..)) if !peer.link.is_source() => {
                self.note_dropped_frame(&*peer.link, "a leaf is no source of files");
            }
            Some(Frame::Get(file, _)) if !peer.link.may_have(file) => {
                self.note_dropped_frame(&*peer.link, "the file is not addressed to that leaf");
            }
            Some(Frame::Ask(mut files)) => {
                files.retain(|file| peer.link.may_have(*file));
                let whole = |file| {
                    self.blob(file).filter(|blob| blob.is_whole()).map(|blob| blob.file.size)
                };
                self.send(&*peer.link, &fetcher.holdings(&files, &whole));
            }
            Some(Frame::Holdings(site, holdings)) => {
                fetcher.handle_rtt(from, peer.link.rtt().as_millis() as u64);
                fetcher.handle_holdings(from, site, &holdings, self.now_ms());
                self.0.peer_news.notify_one();
            }
            Some(Frame::Get(file, offset)) => self.queue_request(peer, file, offset),
            Some(Frame::Chunk(file, offset, bytes)) => {
                self.0.counters.fetched_bytes.fetch_add(bytes.len() as u64, Relaxed);
                fetcher.handle_chunk(from, file, offset, &bytes, self.now_ms());
                self.0.peer_news.notify_one();
            }
        }
    }

    pub(crate) async fn fetch(&self, wall_ms: impl Fn() -> u64) {
        let mut changed = self.watch();
        loop {
            changed.mark_unchanged();
            let mut missing = self.missing_blobs(wall_ms());
            let is_complete = missing.is_empty();
            let began = Instant::now();
            for blob in std::mem::take(&mut missing) {
                if self.note_outcome(&blob, self.make_ready(&blob).await) {
                    missing.push(blob);
                }
            }
            while is_complete || began.elapsed() < RETRY_EVERY {
                let wait = self.step(&mut missing).await;
                tokio::select! {
                    _ = changed.changed() => break,
                    () = self.0.peer_news.notified() => {}
                    () = tokio::time::sleep(wait), if !is_complete => {}
                }
            }
        }
    }

    /// The newest first. Releases that no device may get are not fetched.
    fn missing_blobs(&self, wall_ms: u64) -> Vec<Arc<Blob>> {
        let catalog = self.catalog();
        let mut seen = BTreeSet::new();
        let releases = catalog.releases();
        let current =
            releases.iter().filter(|release| catalog.check_current(release, wall_ms).is_ok());
        let files =
            current.flat_map(|release| &release.files).filter(|file| seen.insert(file.sha256));
        files.filter_map(|file| self.blob(file.sha256)).filter(|blob| !blob.is_whole()).collect()
    }

    async fn make_ready(&self, blob: &Arc<Blob>) -> Result<(), Error> {
        self.resume(blob).await?;
        self.with_blob(blob, |images, blob| {
            images.check_disk(blob, blob.file.piece_len(blob.held()) as u64)
        })
        .await
    }

    /// Sends the due frames and stores one piece. Returns the wait before the next step.
    async fn step(&self, missing: &mut Vec<Arc<Blob>>) -> Duration {
        let (piece, wait_ms) = self.poll_fetcher(missing);
        let Some(piece) = piece else { return wait_ms.map_or(RETRY_EVERY, Duration::from_millis) };
        let at =
            missing.iter().position(|blob| blob.file.sha256 == piece.file).expect("a wanted file");
        let outcome = match self.put(&missing[at], piece.offset, piece.bytes).await {
            Ok(()) => self.resume(&missing[at]).await,
            Err(Error::Differs { .. }) => {
                self.0.peers.lock().fetcher.handle_fault(
                    piece.source,
                    Fault::Corrupt,
                    self.now_ms(),
                );
                Ok(())
            }
            failed => failed,
        };
        if !self.note_outcome(&missing[at], outcome) {
            missing.remove(at);
        }
        Duration::ZERO
    }

    fn poll_fetcher(&self, missing: &[Arc<Blob>]) -> (Option<Piece>, Option<u64>) {
        let Peers { fetcher, links } = &mut *self.0.peers.lock();
        let wants = missing.iter().map(|blob| Want {
            file: blob.file.sha256,
            size: blob.file.size,
            held: blob.held(),
        });
        fetcher.set_wants(wants.filter(|want| want.held < want.size).collect());
        for output in fetcher.poll_outputs(self.now_ms()) {
            match output {
                Output::Send(to, frame) => self.send(&*links[&to].link, &frame),
                Output::Suspended(id, fault) => {
                    self.0.counters.suspensions.fetch_add(1, Relaxed);
                    let name = links.get(&id).map_or("a peer", |peer| peer.link.name());
                    warn!("firmware: {name} {fault}; fetching from other nodes for a minute");
                }
            }
        }
        (fetcher.poll_piece(), fetcher.poll_timeout_ms())
    }

    fn note_outcome(&self, blob: &Blob, outcome: Result<(), Error>) -> bool {
        let refusal = outcome.inspect_err(|why| self.note_refusal(why)).err();
        blob.problems.lock().refusal = refusal.as_ref().map(Error::to_string);
        refusal.is_none()
    }

    fn queue_request(&self, peer: &mut Peer, file: Digest, offset: u64) {
        let requests = peer.requests.get_or_insert_with(|| {
            // The requests of an abandoned window may still wait.
            let (requests, inbox) = mpsc::channel(2 * WINDOW_CHUNKS_MAX);
            peer.sender.spawn(self.clone().send_chunks(Arc::clone(&peer.link), inbox));
            requests
        });
        if requests.try_send((file, offset)).is_err() {
            self.note_dropped_frame(&*peer.link, "the peer exceeds WINDOW_CHUNKS_MAX");
        }
    }

    async fn send_chunks(self, link: Arc<dyn Link>, mut requests: mpsc::Receiver<(Digest, u64)>) {
        while let Some((file, offset)) = requests.recv().await {
            self.pace(CHUNK_BYTES).await;
            let bytes = self.read(file, offset, CHUNK_BYTES).await.unwrap_or_default();
            self.0.counters.shared_bytes.fetch_add(bytes.len() as u64, Relaxed);
            self.send(&*link, &Frame::Chunk(file, offset, bytes.into()));
        }
    }

    fn send(&self, link: &dyn Link, frame: &Frame) {
        if !link.send(frame.to_bytes().into()) {
            self.note_dropped_frame(link, "FIRMWARE_LANE_BYTES_MAX is reached");
        }
    }
}
