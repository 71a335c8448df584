//! How far a state has handled the entries of one source.
//!
//! Each start of a source begins a *life*. A source that was restored numbers its new entries without regard to those that it has lost,
//! so numbers compare only within a life.

use minicbor::{Decode, Encode};

/// Lives of one source that a state remembers. The waiting messages in an older backup of that source count again.
const LIVES_KEPT: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
struct Mark {
    #[n(0)]
    life: u64,
    /// The last handled entry.
    #[n(1)]
    seq: u64,
    #[n(2)]
    count: u64,
}

/// The latest life comes last.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub(crate) struct Marks(#[n(0)] Vec<Mark>);

impl Marks {
    pub const NONE: &'static Self = &Self(Vec::new());

    pub fn seq_of(&self, life: u64) -> Option<u64> {
        self.of(life).map(|mark| mark.seq)
    }

    pub fn covers(&self, life: u64, seq: u64) -> bool {
        self.seq_of(life).is_some_and(|handled| handled >= seq)
    }

    pub fn advance(&mut self, life: u64, seq: u64) {
        let count = self.of(life).map_or(0, |mark| mark.count).saturating_add(1);
        self.set(Mark { life, seq, count });
    }

    /// The number of entries that only `released` has handled.
    pub fn lacks(&self, released: &Self) -> u64 {
        released.0.iter().map(|mark| self.lacks_of(mark)).fold(0, u64::saturating_add)
    }

    /// Gives up the entries that these marks lack.
    pub fn skip_to(&mut self, released: &Self) {
        for mark in &released.0 {
            if self.lacks_of(mark) > 0 {
                self.set(*mark);
            }
        }
    }

    fn lacks_of(&self, released: &Mark) -> u64 {
        match self.of(released.life) {
            Some(own) if own.seq >= released.seq => 0,
            Some(own) => released.count.saturating_sub(own.count).max(1),
            // Lives are handled in order, so this one was handled and then forgotten.
            None if self.0.len() == LIVES_KEPT && self.0[0].life > released.life => 0,
            None => released.count,
        }
    }

    fn of(&self, life: u64) -> Option<&Mark> {
        self.0.iter().rfind(|mark| mark.life == life)
    }

    fn set(&mut self, mark: Mark) {
        match self.0.iter_mut().rfind(|own| own.life == mark.life) {
            Some(own) => *own = mark,
            None => self.0.push(mark),
        }
        self.0.drain(..self.0.len().saturating_sub(LIVES_KEPT));
    }
}
