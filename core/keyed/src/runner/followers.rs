//! The runner's side of the copies: it sends commits and rows to each follower, and finds the state that no takeover can lose.
//!
//! A keeper may confirm a commit, and then take the copy of another branch. So one confirmation of each keeper proves nothing. The
//! confirmations go in *rounds*. When all keepers have passed two rounds within one session each, all of them were on this branch at
//! the end of the first. Every later copy stems from one of theirs, so the state at the start of that round is *stable*.

use std::collections::BTreeMap;

use outpost_model::NodeId;

use crate::PAGE_BYTES;
use crate::frame::{Body, Header, Position, Update};
use crate::replica::{Replica, SCAN_ROWS};
use crate::rows::{Change, Rows, Unreadable};

#[derive(Debug, Clone, Default)]
pub(crate) struct Followers {
    all: BTreeMap<NodeId, Follower>,
    /// The number of the open round, or of the last one.
    round: u64,
    /// The state at the start of the open round, and the monotonic time then.
    open: Option<(Header, u64)>,
    /// The state at the start of the round that has ended last.
    ended: Option<Header>,
    stable: Header,
}

#[derive(Debug, Clone)]
struct Follower {
    session: u64,
    stream: Stream,
    /// The update that has no confirmation yet.
    sent: Option<Progress>,
    confirmed: Progress,
    /// The first round that the follower has passed in this session.
    first_round: Option<u64>,
}

#[derive(Debug, Clone)]
enum Stream {
    /// The follower has named its copy, and has got nothing yet.
    New(Option<Position>),
    /// The follower has got the commits up to this number. A new copy still needs the rows from this key on.
    At { number: u64, rows_from: Option<Vec<u8>> },
}

#[derive(Debug, Clone, Copy, Default)]
struct Progress {
    /// The last commit. `None`: the follower has no whole copy of this branch.
    number: Option<u64>,
    round: u64,
}

impl Followers {
    pub fn handle_follow(&mut self, peer: NodeId, session: u64, copy: Option<Position>) {
        let stream = Stream::New(copy);
        let confirmed = Progress::default();
        self.all
            .insert(peer, Follower { session, stream, sent: None, confirmed, first_round: None });
    }

    pub fn handle_confirm(&mut self, peer: NodeId, session: u64) {
        let Some(follower) = self.all.get_mut(&peer).filter(|it| it.session == session) else {
            return;
        };
        if let Some(sent) = follower.sent.take() {
            follower.confirmed =
                Progress { round: sent.round.max(follower.confirmed.round), ..sent };
            follower.first_round = follower.first_round.or(Some(sent.round).filter(|it| *it > 0));
        }
    }

    pub fn remove(&mut self, peer: NodeId) {
        self.all.remove(&peer);
    }

    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub fn stable(&self) -> &Header {
        &self.stable
    }

    /// The followers with a whole copy of this branch, each with its last commit.
    pub fn copies(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.all.iter().filter_map(|(peer, it)| Some((*peer, it.confirmed.number?)))
    }

    /// The monotonic time since which a keeper has not answered.
    pub fn waits_since_ms(&self) -> Option<u64> {
        self.open.as_ref().map(|(_, since_ms)| *since_ms)
    }

    /// The last commit that neither a keeper nor a new follower needs.
    pub fn trimmed(&self) -> u64 {
        let sent = |follower: &Follower| match follower.stream {
            Stream::New(copy) => copy.map_or(u64::MAX, |copy| copy.number),
            Stream::At { number, .. } => number,
        };
        self.all.values().map(sent).fold(self.stable.position.number, u64::min)
    }

    /// Ends the open round if all other keepers have passed it, and begins the next one.
    pub fn review_rounds(&mut self, me: NodeId, header: &Header, now_ms: u64) {
        let others = || header.keepers().filter(|keeper| *keeper != me);
        if others().next().is_none() {
            self.open = None;
            self.ended = None;
            if self.stable.position != header.position {
                self.stable = header.clone();
            }
            return;
        }
        let round = self.round;
        let all = |holds: &dyn Fn(&Follower) -> bool| {
            others().all(|keeper| self.all.get(&keeper).is_some_and(holds))
        };
        if let Some((state, _)) = self.open.take_if(|_| all(&|it| it.confirmed.round == round)) {
            let is_second = all(&|it| it.first_round.is_some_and(|first| first < round));
            if let Some(first) = self.ended.replace(state).filter(|_| is_second) {
                self.stable = first;
            }
        }
        if self.open.is_none() && self.stable.position != header.position {
            self.round += 1;
            self.open = Some((header.clone(), now_ms));
        }
    }

    /// The next update of each follower that has confirmed its last one. The replica has no unstored commit.
    pub fn send_updates(
        &mut self,
        (replica, rows): (&Replica, &dyn Rows),
        time_ms: u64,
        frames: &mut Vec<(NodeId, Body)>,
    ) -> Result<(), Unreadable> {
        let trimmed = self.trimmed();
        let needed = self.open.as_ref().map(|(state, _)| state.position.number);
        for (peer, follower) in self.all.iter_mut().filter(|(_, it)| it.sent.is_none()) {
            let mut update =
                Update { session: follower.session, trimmed, time_ms, ..Update::default() };
            let number = follower.fill(&mut update, replica, rows)?;
            let passes = number.zip(needed).is_some_and(|(number, needed)| number >= needed);
            let round = if passes { self.round } else { 0 };
            let is_news = number.is_none() || number != follower.confirmed.number;
            if is_news || update.has_last_rows || round > follower.confirmed.round {
                follower.sent = Some(Progress { number, round });
                frames.push((*peer, Body::Update(Box::new(update))));
            }
        }
        Ok(())
    }
}

impl Follower {
    /// Adds the commits, and behind the last one the next rows of a new copy. Returns the last commit, if the copy is whole then.
    fn fill(
        &mut self,
        update: &mut Update,
        replica: &Replica,
        rows: &dyn Rows,
    ) -> Result<Option<u64>, Unreadable> {
        let head = replica.position().number;
        let (mut number, mut rows_from, mut is_continued) = match &mut self.stream {
            Stream::At { number, rows_from } => (*number, rows_from.take(), true),
            Stream::New(Some(copy)) => (copy.number, None, replica.leads_on_from(*copy, rows)?),
            Stream::New(None) => (0, None, false),
        };
        let mut bytes = 0;
        while is_continued && number < head && bytes < PAGE_BYTES {
            number += 1;
            let commit = replica.logged(number, rows)?;
            is_continued = commit.is_some();
            bytes += commit.as_ref().map_or(0, Vec::len);
            update.commits.extend(commit.map(Into::into));
        }
        if !is_continued {
            update.commits.clear();
            update.base = replica.header().cloned();
            number = head;
            rows_from = Some(Vec::new());
        }
        if let Some(from) = rows_from.take_if(|_| number == head) {
            rows_from = add_rows(update, &replica.state(rows, &[]), from)?;
            update.has_last_rows = rows_from.is_none();
        }
        let is_whole = rows_from.is_none();
        self.stream = Stream::At { number, rows_from };
        Ok(is_whole.then_some(number))
    }
}

/// Returns the key at which the rows go on, unless these are the last ones.
fn add_rows(
    update: &mut Update,
    state: &dyn Rows,
    mut from: Vec<u8>,
) -> Result<Option<Vec<u8>>, Unreadable> {
    let mut bytes = 0;
    loop {
        let page = state.scan(&[], &from, SCAN_ROWS)?;
        let is_last = page.len() < SCAN_ROWS;
        for (key, value) in page {
            if bytes >= PAGE_BYTES {
                return Ok(Some(key.into()));
            }
            from = [&key, &[0][..]].concat();
            bytes += key.len() + value.len();
            update.rows.push(Change { key: key.into(), value: Some(value.into()) });
        }
        if is_last {
            return Ok(None);
        }
    }
}
