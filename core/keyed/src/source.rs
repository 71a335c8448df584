//! A node as a source: it gives the entries of its feed to the runner, and deletes them when they are released.

use minicbor::{Decode, Encode};

use crate::frame::{Entry, Pull};
use crate::marks::Marks;

/// Entries of the node's feed, in their order.
#[derive(Debug, Clone, Default)]
pub struct Page {
    /// The number behind which the page was read.
    pub after: u64,
    pub entries: Vec<Accepted>,
    /// The feed has no further entry.
    pub is_all: bool,
}

/// A message that this node has accepted.
#[derive(Debug, Clone)]
pub struct Accepted {
    pub seq: u64,
    pub age_ms: u64,
    pub body: Vec<u8>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(crate) struct Source {
    /// Each life that may have entries in the feed, with the first number that belongs to it.
    #[n(0)]
    lives: Vec<(u64, u64)>,
    #[n(1)]
    released: Marks,
    #[n(2)]
    deleted_upto: u64,
    /// The term of the runner that has asked last.
    #[n(3)]
    term: u64,
    /// The last entry that any runner has got.
    #[n(4)]
    sent_upto: u64,
    /// The stored `sent_upto` may be too low, because a sending writes no row.
    #[n(5)]
    is_sending: bool,
    /// The last entry that a runner of another branch has got.
    #[n(6)]
    repeats_upto: u64,
    /// The last entry whose outputs any runner has stored, and that runner's `open_from`.
    #[n(7)]
    done: Option<(u64, u64)>,
}

impl Source {
    /// `next_seq`: the entries in the feed are below this number, and later ones are not. `least` orders the lives of a restored store.
    pub fn begin_life(&mut self, next_seq: u64, least: u64, seed: u64) {
        let last = self.lives.last().map_or(0, |(life, _)| *life);
        self.lives.retain(|(_, from)| *from < next_seq);
        self.lives.push((last.max(least) + 1 + seed % 1_024, next_seq));
        let end = next_seq.saturating_sub(1);
        if std::mem::take(&mut self.is_sending) {
            self.sent_upto = end;
        }
        for upto in [&mut self.sent_upto, &mut self.repeats_upto, &mut self.deleted_upto] {
            *upto = end.min(*upto);
        }
        self.done = self.done.map(|(upto, open_from)| (end.min(upto), open_from));
    }

    pub fn released(&self) -> &Marks {
        &self.released
    }

    pub fn deleted_upto(&self) -> Option<u64> {
        Some(self.deleted_upto).filter(|upto| *upto > 0)
    }

    pub fn done_upto(&self) -> u64 {
        self.done.map_or(0, |(upto, _)| upto)
    }

    /// A runner that still replays entries says nothing about the later ones.
    pub fn handle_done(&mut self, handled: &Marks, open_from: u64) {
        let upto = self.position(handled);
        if upto >= self.done_upto() {
            self.done = Some((upto, open_from));
        }
    }

    /// The last entry of the feed that these marks cover.
    pub fn position(&self, marks: &Marks) -> u64 {
        let mut end = u64::MAX;
        for (life, from) in self.lives.iter().rev() {
            if let Some(seq) = marks.seq_of(*life) {
                return seq.min(end);
            }
            end = from.saturating_sub(1);
        }
        0
    }

    /// Returns whether the row must be written.
    pub fn follow(&mut self, pull: Option<&Pull>) -> bool {
        let is_new_term = pull.is_some_and(|pull| pull.term != self.term);
        if let Some(pull) = pull.filter(|_| is_new_term) {
            if pull.continues != Some(self.term) {
                self.repeats_upto = self.sent_upto;
            }
            self.term = pull.term;
        }
        let was_sending = std::mem::replace(&mut self.is_sending, pull.is_some());
        is_new_term || was_sending != self.is_sending
    }

    pub fn send(&mut self, page: Vec<Accepted>) -> Vec<Entry> {
        self.sent_upto = self.sent_upto.max(page.last().map_or(0, |last| last.seq));
        let entry = |Accepted { seq, age_ms, body }| {
            let life = self.lives.iter().rfind(|(_, from)| *from <= seq).or(self.lives.first());
            let life = life.map_or(0, |(life, _)| *life);
            let done = self.done.filter(|(upto, _)| seq <= *upto).map(|(_, open_from)| open_from);
            Entry { life, seq, age_ms, is_repeat: seq <= self.repeats_upto, body, done }
        };
        page.into_iter().map(entry).collect()
    }

    /// Returns the last entry to delete, if there is a further one.
    pub fn release(&mut self, marks: &Marks) -> Option<u64> {
        let upto = Some(self.position(marks)).filter(|upto| *upto > self.deleted_upto)?;
        self.deleted_upto = upto;
        self.released = marks.clone();
        let ended = self.lives.iter().skip(1).take_while(|(_, from)| *from <= upto).count();
        self.lives.drain(..ended);
        Some(upto)
    }
}
