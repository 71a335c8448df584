//! A request whose answer is lost runs at two nodes: at the home, and at the node that has stopped waiting.
//!
//! Both copies of a value are one write, and both carry the request's number in [`crate::seen::Dot::request`]. A node that replaces
//! one copy has seen that write, so the node also drops the other copy when it arrives. Otherwise a command that a device has
//! carried out and cleared would return.

use sha2::{Digest, Sha256};

use crate::document::Shadow;
use crate::fields::{Field, overlapping};
use crate::section::Section;
use crate::stamp::Stamp;
use crate::wire::{Reader, WireError, Writer};

/// Replaced values of forwarded requests that a node remembers for one shadow; the oldest go first. Lower: the second copy of a
/// request that ran at two nodes may outlast a removal; higher: a row grows by 8 bytes for each.
pub const REPLACED_MAX: usize = 32;

/// The number of the request and a digest of the path, for each such value. Only this node has the list.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Replaced(Vec<(u32, [u8; 4])>);

impl Replaced {
    pub fn memory_bytes(&self) -> usize {
        size_of_val(&self.0[..])
    }

    pub fn encode(&self, out: &mut Writer) {
        out.varint(self.0.len() as u64);
        for (request, path) in &self.0 {
            out.fixed(&request.to_be_bytes());
            out.fixed(path);
        }
    }

    pub fn decode(from: &mut Reader<'_>) -> Result<Self, WireError> {
        let count = from.count(REPLACED_MAX, 8)?;
        let all = (0..count).map(|_| Ok((u32::from_be_bytes(from.array()?), from.array()?)));
        all.collect::<Result<_, _>>().map(Self)
    }

    /// The merged section without the second copies that have just arrived, if there are any.
    fn without_copies(&self, before: &Section, merged: &Section) -> Option<Section> {
        let is_copy = |field: &&Field| {
            self.0.iter().any(|(request, path)| *request == field.dot.request && *path == digest_of(field))
                && !before.holds(field)
                // A copy that has replaced a later value must stay in place of that value.
                && overlapping(&before.values, &field.path).all(|at| merged.holds(&before.values[at]))
        };
        merged.iter().find(is_copy)?;
        Some(Section::new(merged.iter().filter(|field| !is_copy(field)).cloned().collect(), []))
    }
}

impl Shadow {
    /// Call this after a request of this node.
    pub fn note_replaced(&mut self, before: &Self) {
        let mut all = std::mem::take(&mut self.replaced.0);
        for (before, after) in before.sections().into_iter().zip(self.sections()) {
            let gone = before.values.iter().filter(|it| it.dot.request != 0 && !after.holds(it));
            all.extend(gone.map(|field| (field.dot.request, digest_of(field))));
        }
        all.drain(..all.len().saturating_sub(REPLACED_MAX));
        self.replaced.0 = all;
    }

    /// Whether both states show the same writes, though perhaps other copies of them. A device must not get a command for each copy.
    pub fn shows_same_writes(&self, other: &Self) -> bool {
        fn write_of(field: &Field) -> (&str, Option<&str>, u32, Option<Stamp>) {
            let request = field.dot.request;
            (&field.path, field.value.as_deref(), request, (request == 0).then_some(field.stamp))
        }
        let mut pairs = self.sections().into_iter().zip(other.sections());
        pairs.all(|(mine, theirs)| mine.live().map(write_of).eq(theirs.live().map(write_of)))
            && self.exists() == other.exists()
            && self.delta() == other.delta()
    }

    /// Call this after the merge of a peer's values. `true` when a value was dropped.
    pub fn drop_second_copies(&mut self, before: &Self, seq: u64) -> bool {
        let desired = self.replaced.without_copies(before.desired.fields(), self.desired.fields());
        let reported = self.replaced.without_copies(&before.reported, &self.reported);
        desired.is_some_and(|next| self.desired.rewrite(seq, |it| it.advance_to(next, seq)))
            | reported.is_some_and(|next| self.reported.advance_to(next, seq))
    }
}

fn digest_of(field: &Field) -> [u8; 4] {
    *Sha256::digest(field.path.as_bytes()).first_chunk().expect("a digest has 32 bytes")
}
