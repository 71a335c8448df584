//! Answers the side connections of other members: it takes their stores, and gives a replacement its copy.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::BoxFuture;
use outpost_cluster::side::{Incoming, Life, Outgoing, Side, SideError, Sides};
use outpost_copy::wire::{self, Answer, Found, Offer, Request};
use outpost_copy::{Disk, FRAME_BYTES};
use outpost_store::changes::Pages;
use outpost_store::{Store as _, SubmitError, Urgency};
use tokio::time::timeout;
use tracing::{info, warn};

use crate::label::Label;
use crate::shelf::{Held, Open, Shelf, Turn};
use crate::{blocking, receive};

/// Time for a request, and for the receiver of a copy to take the next frame.
const PATIENCE: Duration = Duration::from_secs(30);

const NO_ROOM: &str = "its disk has no room for a copy beside its own messages";

/// The node as a holder needs it.
pub trait Host: Send + Sync + 'static {
    /// Whether this member takes the stores of other members.
    fn keeps_copies(&self) -> bool;

    /// The holder of the copy from which a replacement of `owner` starts, the store of that copy, and whether the copy is stale.
    fn place_of<'a>(&'a self, owner: &'a str) -> BoxFuture<'a, Option<(String, u64, bool)>>;

    /// Blocks. `None`: the disk cannot be measured.
    fn disk(&self) -> Option<Disk>;
}

pub struct Holder {
    pub shelf: Shelf,
    name: String,
    host: Arc<dyn Host>,
    given_up: AtomicU64,
}

impl Holder {
    pub fn new(name: &str, shelf: Shelf, host: Arc<dyn Host>) -> Self {
        Self { shelf, name: name.to_owned(), host, given_up: AtomicU64::new(0) }
    }

    /// Copies that were deleted for the holder's own data.
    pub fn given_up(&self) -> u64 {
        self.given_up.load(Relaxed)
    }

    pub async fn serve(&self, sides: &Sides, mut side: Side) {
        let Ok(Ok(request)) = timeout(PATIENCE, receive(&mut side.incoming)).await else { return };
        let last_word = match request {
            Request::Offer(offer) => self.keep(sides, &mut side, offer).await,
            Request::Locate { member } => Some(self.locate(sides, &side.peer, member).await),
            Request::Fetch { store } => self.give(sides, &mut side, store).await,
        };
        if let Some(answer) = last_word {
            let _ = timeout(PATIENCE, side.outgoing.send(wire::write(&answer))).await;
        }
        side.finish().await;
    }

    /// Deletes the copies of the stores that run, if the holder's own data needs their room. Any other copy may be the only one.
    pub async fn make_room(&self, is_running: impl Fn(&Held) -> bool) {
        let all = self.shelf.all().await;
        for held in all.iter().filter(|held| is_running(held)) {
            if !self.has_room_for(0).await {
                self.give_up(held, NO_ROOM).await;
            }
        }
    }

    async fn has_room_for(&self, bytes: u64) -> bool {
        let host = Arc::clone(&self.host);
        blocking(move || host.disk()).await.is_none_or(|disk| disk.has_room_for(bytes))
    }

    async fn give_up(&self, held: &Arc<Held>, why: &str) {
        self.given_up.fetch_add(1, Relaxed);
        warn!("copy.given_up: this member deletes its copy of {}: {why}", held.owner());
        self.shelf.discard(held).await;
    }

    /// Takes frames until the stream ends. Returns the last answer.
    async fn keep(&self, sides: &Sides, side: &mut Side, offer: Offer) -> Option<Answer> {
        let held = match self.copy_for(&side.peer, &offer).await {
            Ok(held) => held,
            Err(answer) => return Some(answer),
        };
        let Some(mut turn) = held.take_turn().await else { return Some(Answer::UnknownFill) };
        let Side { peer, outgoing, incoming, .. } = side;
        let store = Arc::clone(&turn.store);
        let stream = async {
            let label = settle(&held, &store).await?;
            tokio::select! {
                ended = self.confirm(&held, &store, &offer, outgoing) => ended,
                ended = take_frames(&held, &store, label, incoming) => ended,
            }
        };
        let ended = tokio::select! {
            ended = stream => ended,
            _ = turn.interrupts.changed() => Ok(()),
            () = sides.link_ended(peer) => Ok(()),
        };
        let ended = ended.and(settle(&held, &store).await.map(drop));
        drop((store, turn));
        let why = ended.err()?;
        self.give_up(&held, &why).await;
        Some(Answer::Refused(why))
    }

    async fn copy_for(&self, owner: &str, offer: &Offer) -> Result<Arc<Held>, Answer> {
        if !self.host.keeps_copies() {
            return Err(Answer::Refused("it has cluster.copy = false".to_owned()));
        }
        let all = self.shelf.of(owner).await;
        let is_offered = |it: Label| (it.fill, it.origin) == (offer.fill, offer.origin);
        if let Some(held) = all.iter().find(|held| is_offered(held.label())) {
            return Ok(Arc::clone(held));
        }
        if !offer.is_new {
            return Err(Answer::UnknownFill);
        }
        for held in all.iter().filter(|held| !held.is_complete()) {
            self.shelf.discard(held).await;
        }
        // The earlier copy would only grow stale.
        for held in all.iter().filter(|held| held.is_complete() && succeeds(offer, held)) {
            if !self.has_room_for(offer.bytes).await {
                self.give_up(held, "its disk has no room for that copy and the next one").await;
            }
        }
        if !self.has_room_for(offer.bytes).await {
            return Err(Answer::Refused(NO_ROOM.to_owned()));
        }
        self.shelf.begin(owner, offer).await.map_err(Answer::Refused)
    }

    /// Answers each sync. `Err`: why the copy has to go.
    async fn confirm(
        &self,
        held: &Arc<Held>,
        store: &Open,
        offer: &Offer,
        outgoing: &mut Outgoing,
    ) -> Result<(), String> {
        let mut events = held.events.subscribe();
        let mut was_complete = false;
        loop {
            let Label { owner, frames, is_complete, .. } = held.refresh(store).await?;
            if is_complete && !std::mem::replace(&mut was_complete, true) {
                let all = self.shelf.of(&owner).await;
                for earlier in all.iter().filter(|it| !Arc::ptr_eq(it, held) && succeeds(offer, it))
                {
                    self.shelf.discard(earlier).await;
                }
                info!("this member has a current copy of {owner}");
            }
            if !self.has_room_for(0).await {
                return Err(NO_ROOM.to_owned());
            }
            if outgoing.send(wire::write(&Answer::Synced { frames })).await.is_err()
                || events.changed().await.is_err()
            {
                return Ok(());
            }
        }
    }

    async fn locate(&self, sides: &Sides, owner: &str, member: Option<String>) -> Answer {
        let at = |holder: String, store| {
            let address = sides.address_of(&holder).filter(|_| holder != self.name);
            Found::At { holder, address: address.map(|it| it.to_string()), store }
        };
        let found = match (member, self.host.place_of(owner).await) {
            (Some(member), _) => at(member, None),
            (None, None) => Found::Nothing,
            (None, Some((holder, _, true))) => Found::Stale { holder },
            (None, Some((holder, store, false))) => at(holder, Some(store)),
        };
        if found != Found::Nothing
            && let Some(refusal) = fence(sides, owner).await
        {
            return refusal;
        }
        Answer::Located { found, evicted: sides.evicted() }
    }

    /// Sends a copy. Returns the answer if there are no rows to send.
    async fn give(&self, sides: &Sides, side: &mut Side, store: Option<u64>) -> Option<Answer> {
        let owner = &side.peer;
        if let Some(refusal) = fence(sides, owner).await {
            return Some(refusal);
        }
        let mut all = self.shelf.of(owner).await;
        all.retain(|held| held.is_complete() && store.is_none_or(|store| store == held.store()));
        // After a crash, a copy may lie beside its successor.
        all.sort_by_key(|held| (held.store(), std::cmp::Reverse(held.label().generation)));
        all.dedup_by_key(|held| held.store());
        let [held] = &all[..] else { return Some(Answer::Refused(choice(&self.name, &all).await)) };
        let Some(mut turn) = held.take_turn().await else {
            return Some(Answer::Later("the copy was just replaced".to_owned()));
        };
        let origin = held.label().origin;
        let Turn { store, interrupts, .. } = &mut turn;
        let sent = async {
            side.outgoing.send(wire::write(&Answer::Rows(origin))).await?;
            send_rows(store, &mut side.outgoing).await
        };
        tokio::select! {
            sent = sent => match sent {
                Ok(()) => info!("this member has sent {owner} its copy"),
                Err(why) => warn!("copy.fetch_failed: {owner} has not got its copy: {why}"),
            },
            _ = interrupts.changed() => {}
        }
        None
    }
}

/// Whether the offered copy replaces this one once it is complete. An empty or restored store has another id, and has fetched nothing.
fn succeeds(offer: &Offer, held: &Held) -> bool {
    [Some(offer.origin.store), offer.fetched].contains(&Some(held.store()))
}

/// Two nodes would deliver the same messages if the owner still ran.
async fn fence(sides: &Sides, owner: &str) -> Option<Answer> {
    let why = format!("a node named {owner} still answers; stop it first");
    match sides.probe(owner).await {
        Life::Answers => Some(Answer::Refused(why)),
        Life::Relayed => Some(Answer::Later(why)),
        Life::Silent => None,
    }
}

/// Syncs the frames that a stream has left, and returns the label.
async fn settle(held: &Held, store: &Open) -> Result<Label, String> {
    let open = Arc::clone(store);
    blocking(move || open.sync_unless_stalled()).await.map_err(|why| why.to_string())?;
    held.refresh(store).await
}

/// Ends with the connection. `Err`: why the copy has to go.
async fn take_frames(
    held: &Held,
    store: &Open,
    mut label: Label,
    incoming: &mut Incoming,
) -> Result<(), String> {
    let mut events = held.events.subscribe();
    while let Ok(Some(frame)) = incoming.receive().await {
        let mut batch = label.apply(&frame)?;
        loop {
            events.mark_unchanged();
            match store.offer(&mut batch, Urgency::Now) {
                Ok(_) => break,
                Err(SubmitError::Busy { .. }) => _ = events.changed().await,
                Err(why) => return Err(why.to_string()),
            }
        }
    }
    Ok(())
}

async fn send_rows(store: &Open, outgoing: &mut Outgoing) -> Result<(), SideError> {
    let mut pages = Pages::default();
    while !pages.have_ended() {
        let store = Arc::clone(store);
        let read = blocking(move || {
            let mut page = wire::new_frame();
            pages.read(&**store, FRAME_BYTES, &mut page).map(|()| (pages, page))
        });
        let (rest, page) = read.await.map_err(|why| SideError::Broken(why.to_string()))?;
        pages = rest;
        let sent = timeout(PATIENCE, outgoing.send(wire::seal(page, pages.have_ended()))).await;
        sent.map_err(|_| SideError::Broken("it takes no more rows".to_owned()))??;
    }
    Ok(())
}

/// Explains why a fetch fits no copy, or several.
async fn choice(holder: &str, copies: &[Arc<Held>]) -> String {
    let mut listed = Vec::new();
    for held in copies {
        let messages = held.messages().await.map_or("unknown".to_owned(), |it| it.to_string());
        listed.push(format!("--copy {:016x} (messages: {messages})", held.store()));
    }
    if listed.is_empty() {
        return format!("{holder} has no such copy of this member");
    }
    format!("{holder} has several copies of this member; choose one of {}", listed.join(", "))
}
