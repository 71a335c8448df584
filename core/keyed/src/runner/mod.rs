//! One run of the runner: the entries that it pulls from the sources, and its followers.

mod followers;

use std::collections::{BTreeMap, VecDeque};

use outpost_model::NodeId;

pub(crate) use followers::Followers;

use crate::frame::{Body, Entry, Header, Pull};
use crate::marks::Marks;

/// After the start of a run, the time for the sources to send their backlogs.
const CATCH_UP_MS: u64 = 5_000;

/// The next entry for the runner's work.
#[derive(Debug, Clone, Copy)]
pub struct Waiting<'a> {
    pub source: NodeId,
    /// The job's time at which the source has accepted the message.
    pub accepted_ms: u64,
    pub entry: &'a Entry,
}

#[derive(Debug, Clone)]
pub(crate) struct Runner {
    pub followers: Followers,
    /// The term of the last stored commit.
    pub stored_term: u64,
    /// The monotonic time since which the runner hands over.
    pub yields_since_ms: Option<u64>,
    /// `None`: the sources do not learn which entries are done.
    pub open_from: Option<u64>,
    continues: Option<u64>,
    /// `None` once the backlogs are handled.
    catching_up_until_ms: Option<u64>,
    inboxes: BTreeMap<NodeId, Inbox>,
    /// The number of the last pull.
    pulls: u64,
}

#[derive(Debug, Clone, Default)]
struct Inbox {
    /// Each with the job's time of its acceptance.
    entries: VecDeque<(u64, Entry)>,
    question: Option<Question>,
    /// The next pull needs an answer, even if the source has no entry.
    is_pressed: bool,
    /// The job's time up to which the source has sent all its entries.
    heard_ms: u64,
    is_all: bool,
    /// The last answer has left entries in the feed.
    has_more: bool,
    released: Marks,
    done: Option<(Marks, u64)>,
}

/// A pull without an answer.
#[derive(Debug, Clone, Copy)]
struct Question {
    number: u64,
    /// By the job's time.
    asked_ms: u64,
    needs_answer: bool,
}

impl Runner {
    pub fn new(stored_term: u64, continues: Option<u64>, now_ms: u64) -> Self {
        Self {
            followers: Followers::default(),
            stored_term,
            yields_since_ms: None,
            open_from: None,
            continues,
            catching_up_until_ms: Some(now_ms + CATCH_UP_MS),
            inboxes: BTreeMap::new(),
            pulls: 0,
        }
    }

    pub fn forget(&mut self, peer: NodeId) {
        self.inboxes.remove(&peer);
        self.followers.remove(peer);
    }

    /// The marks have moved without the entries, so each source is asked again.
    pub fn forget_entries(&mut self) {
        self.inboxes.clear();
    }

    /// Only the answer to the last pull is heard, so that a source never has two pages on their way.
    pub fn handle_entries(
        &mut self,
        (source, handled): (NodeId, &Marks),
        number: u64,
        entries: Vec<Entry>,
        is_all: bool,
        time_ms: u64,
    ) {
        let Some(inbox) = self.inboxes.get_mut(&source) else { return };
        let Some(question) = inbox.question.take_if(|it| it.number == number) else { return };
        let new = entries.into_iter().filter(|entry| !handled.covers(entry.life, entry.seq));
        inbox.entries.extend(new.map(|entry| (time_ms.saturating_sub(entry.age_ms), entry)));
        let last_ms = inbox.entries.back().map(|(accepted_ms, _)| *accepted_ms);
        let times = last_ms.into_iter().chain(is_all.then_some(question.asked_ms));
        inbox.heard_ms = times.fold(inbox.heard_ms, u64::max);
        inbox.is_all = is_all;
        inbox.has_more = !is_all;
    }

    /// The job's time up to which the work has taken all entries of a source.
    pub fn heard_ms(&self, source: NodeId) -> u64 {
        let of_inbox = |it: &Inbox| it.entries.front().map_or(it.heard_ms, |(ms, _)| *ms);
        self.inboxes.get(&source).map_or(0, of_inbox)
    }

    pub fn has_entries_of(&self, source: NodeId) -> bool {
        self.inboxes.get(&source).is_some_and(|it| it.has_more || !it.entries.is_empty())
    }

    /// Replaces a pull that waits for the next entry by one that needs an answer, unless it is later than this time of the job.
    pub fn ask_again(&mut self, source: NodeId, asked_by_ms: u64) {
        let Some(inbox) = self.inboxes.get_mut(&source) else { return };
        let is_due = |it: &mut Question| !it.needs_answer && it.asked_ms <= asked_by_ms;
        inbox.is_pressed |= inbox.question.take_if(is_due).is_some();
    }

    /// The oldest entry. A young run waits for the next page of each source, so that their backlogs keep the order of their times.
    pub fn peek(&self) -> Option<Waiting<'_>> {
        let lacks_page = |inbox: &Inbox| inbox.entries.is_empty() && !inbox.is_all;
        if self.is_catching_up() && self.inboxes.values().any(lacks_page) {
            return None;
        }
        let first = self.inboxes.iter().filter_map(|(source, inbox)| {
            let (accepted_ms, entry) = inbox.entries.front()?;
            Some(Waiting { source: *source, accepted_ms: *accepted_ms, entry })
        });
        first.min_by_key(|waiting| waiting.accepted_ms)
    }

    /// Moves the marks past the entry of [`Self::peek`].
    pub fn take(&mut self, header: &mut Header) {
        let Some(Waiting { source, entry, .. }) = self.peek() else { return };
        header.marks.entry(source.0).or_default().advance(entry.life, entry.seq);
        self.inboxes.get_mut(&source).expect("it has the entry").entries.pop_front();
    }

    pub fn sources_with_backlog(&self) -> impl Iterator<Item = NodeId> {
        self.inboxes.iter().filter(|(_, inbox)| inbox.has_more).map(|(source, _)| *source)
    }

    pub fn is_catching_up(&self) -> bool {
        self.catching_up_until_ms.is_some()
    }

    pub fn review_catch_up(&mut self, has_all_sources: bool, now_ms: u64) {
        let is_dry = |inbox: &Inbox| inbox.is_all && inbox.entries.is_empty();
        let is_done =
            has_all_sources && !self.inboxes.is_empty() && self.inboxes.values().all(is_dry);
        self.catching_up_until_ms.take_if(|until_ms| is_done || *until_ms <= now_ms);
    }

    /// The news and the question that are due for a source.
    pub fn frames_for(
        &mut self,
        source: NodeId,
        header: &Header,
        is_held: bool,
        time_ms: u64,
    ) -> impl Iterator<Item = Body> + use<> {
        let inbox = self.inboxes.entry(source).or_default();
        let stable = self.followers.stable().marks_of(source);
        let release = (*stable != inbox.released).then(|| {
            inbox.released = stable.clone();
            Body::Release(stable.clone())
        });
        let done = self.open_from.map(|open_from| (header.marks_of(source).clone(), open_from));
        let done = done.filter(|done| inbox.done.as_ref() != Some(done)).map(|done| {
            inbox.done = Some(done.clone());
            Body::Done { handled: done.0, open_from: done.1 }
        });
        let pull = (inbox.entries.is_empty() && inbox.question.is_none()).then(|| {
            self.pulls += 1;
            let needs_answer = std::mem::take(&mut inbox.is_pressed) || !inbox.is_all;
            inbox.question = Some(Question { number: self.pulls, asked_ms: time_ms, needs_answer });
            Body::Pull(Pull {
                term: header.position.term,
                continues: self.continues,
                handled: header.marks_of(source).clone(),
                needs_answer,
                is_held,
                number: self.pulls,
            })
        });
        [done, release, pull].into_iter().flatten()
    }
}
