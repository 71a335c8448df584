//! Updates that this node executed after the home had not answered, and that the home may have executed too.
//!
//! The home's copy of such a value is the same write, although this node has not seen the copy. So a request that replaces this
//! node's value must replace the copy too. Otherwise a key that a client sets and removes around a cut would return.

use outpost_model::Hlc;
use sha2::{Digest, Sha256};

use crate::document::Shadow;
use crate::hub::Hub;
use crate::key::ShadowKey;
use crate::leaves::Leaf;
use crate::section::Section;
use crate::wire::{Reader, WireError, Writer};

/// Values of one shadow that this node remembers as perhaps written twice; the oldest go first. Lower: the home's copy of a
/// large update may outlast a removal; higher: a row grows by 16 bytes for each.
pub const DOUBLED_MAX: usize = 256;

/// The digest of each path with its value, and the time of this node's copy. Only this node has the list.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Doubled(Vec<([u8; 8], Hlc)>);

impl Doubled {
    pub fn memory_bytes(&self) -> usize {
        size_of_val(&self.0[..])
    }

    pub fn encode(&self, out: &mut Writer) {
        out.varint(self.0.len() as u64);
        for (digest, time) in &self.0 {
            out.fixed(digest);
            out.u64(time.0);
        }
    }

    pub fn decode(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let all = (0..from.count(DOUBLED_MAX, 16)?).map(|_| Ok((from.array()?, Hlc(from.u64()?))));
        all.collect::<Result<_, _>>().map(Self)
    }

    /// Drops the copies whose twin of this node is gone. A home executes a request before its sender gives up, so an equal value
    /// with a later stamp is another write. `true` when anything was dropped.
    fn drop_copies(&self, section: &mut Section, seq: u64) -> bool {
        let held: Vec<_> = section.values.iter().map(entry_of).collect();
        let gone: Vec<_> = self.0.iter().filter(|twin| !held.contains(twin)).collect();
        let is_copy = |leaf: &Leaf| {
            let (digest, time) = entry_of(leaf);
            leaf.value.is_some() && gone.iter().any(|twin| twin.0 == digest && time < twin.1)
        };
        let (copies, mut rest): (Vec<Leaf>, Vec<Leaf>) = section.iter().cloned().partition(is_copy);
        rest.extend(copies.iter().filter(|copy| copy.is_register()).map(Leaf::tombstone));
        if copies.is_empty() {
            return false;
        }
        let next = Section::new(rest, section.seen.entries().iter().copied());
        section.whole_seq = seq;
        section.advance_to(next.with_registers_applied(), seq)
    }
}

impl Shadow {
    /// Call this after the merge of a peer's values. `true` when a value was dropped.
    pub fn drop_second_copies(&mut self, seq: u64) -> bool {
        if self.doubled.0.is_empty() {
            return false;
        }
        let changed = self.doubled.drop_copies(&mut self.reported, seq)
            | self.desired.rewrite(seq, |section| self.doubled.drop_copies(section, seq));
        // A copy arrives before the later writes of the home.
        if self.home.is_some_and(|home| home.sure && home.node.0 == self.touched.node) {
            self.doubled.0.retain(|(_, time)| *time >= self.touched.hlc);
        }
        changed
    }
}

impl Hub {
    /// The write that this node has just executed had been sent to a peer.
    pub(crate) fn note_doubled(&mut self, key: &ShadowKey) {
        let Some(mut shadow) = self.shadows.copy(key) else { return };
        let values = shadow.sections().into_iter().flat_map(Section::live);
        let written: Vec<_> = values.filter(|leaf| leaf.seq == shadow.seq).map(entry_of).collect();
        let all = &mut shadow.doubled.0;
        all.extend(written);
        all.drain(..all.len().saturating_sub(DOUBLED_MAX));
        self.install_in_place(key.clone(), shadow);
    }
}

fn entry_of(leaf: &Leaf) -> ([u8; 8], Hlc) {
    let mut out = Writer::default();
    out.bytes(leaf.path.as_bytes());
    out.optional(leaf.value.as_deref().map(str::as_bytes));
    (*Sha256::digest(&out.0).first_chunk().expect("a digest has 32 bytes"), leaf.stamp.hlc)
}
