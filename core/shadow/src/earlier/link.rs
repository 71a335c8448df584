//! What a peer of an earlier release is sent: registers, and a tombstone for each of its values that is gone here.
//!
//! A section keeps nothing of a removed value. While the peer has a link, the tombstone waits in memory for the next item.
//! Otherwise the peer's next item shows a difference. This node then fetches the peer's shadow, and answers with the tombstones.

use std::collections::BTreeMap;

use outpost_model::NodeId;

use super::registers::tombstones_of_delete;
use crate::document::Shadow;
use crate::fields::{EXISTS, Field, at};
use crate::item::Item;
use crate::key::ShadowKey;
use crate::pack::Format;
use crate::peer::Peer;
use crate::section::Section;
use crate::service::ShadowService;
use crate::stamp::Stamp;

/// Tombstones that wait for one peer of an earlier release. Further removals reach the peer two round trips later.
const OWED_BYTES_MAX: usize = 128 << 10;

/// The tombstones for the next item of each shadow.
#[derive(Debug, Clone, Default)]
pub struct Owed {
    tombstones: BTreeMap<ShadowKey, Vec<Field>>,
    bytes: usize,
}

impl Owed {
    pub fn attach(&mut self, items: &mut [(ShadowKey, Item)]) {
        for (key, item) in items {
            if let (Some(registers), Some(owed)) =
                (&mut item.registers, self.tombstones.remove(key))
            {
                self.bytes -= owed.iter().map(Field::weight).sum::<usize>();
                registers.extend(owed);
            }
        }
    }

    fn add(&mut self, key: &ShadowKey, tombstones: impl Iterator<Item = Field>) {
        for tombstone in tombstones {
            if self.bytes < OWED_BYTES_MAX {
                self.bytes += tombstone.weight();
                self.tombstones.entry(key.clone()).or_default().push(tombstone);
            }
        }
    }
}

impl Peer {
    pub fn is_earlier(&self) -> bool {
        self.format != Format::Sections
    }

    /// The changes of a shadow above a sequence number, in the form that this peer reads.
    pub fn item_of(&self, shadow: &Shadow, since: u64) -> Item {
        if !self.is_earlier() {
            return shadow.item_since(since);
        }
        let mut registers = Vec::new();
        for section in shadow.sections() {
            let is_new = |field: &Field| since == 0 || field.seq.max(section.whole_seq) > since;
            registers
                .extend(section.iter().filter(|it| is_new(it) && *it.path != *EXISTS).cloned());
        }
        // The peer would remove all values before a delete, also those that have survived it here.
        let deleted = if shadow.exists() { Stamp::default() } else { shadow.deleted };
        registers.extend(tombstones_of_delete(deleted).take(1));
        Item { deleted, registers: Some(registers), ..shadow.item_without_values() }
    }
}

impl ShadowService {
    /// Call this before a changed shadow is stored.
    pub(crate) fn owe_removals(&mut self, key: &ShadowKey, shadow: &Shadow) {
        if shadow.sections().iter().all(|section| section.whole_seq != shadow.seq) {
            return;
        }
        let is_owed = |node: &NodeId| {
            self.peer(*node).is_some_and(|it| it.is_linked() && it.is_earlier())
                && self.shares(*node, key)
        };
        let peers: Vec<NodeId> =
            self.peers.keys().copied().chain(self.sites.owners(key)).filter(is_owed).collect();
        for peer in peers {
            let Some(before) = self.shadows.get(key) else { return };
            let shown = before.sections().into_iter().flat_map(Section::live);
            self.peer_mut(peer).sending.owed.add(key, tombstones_for(shown, shadow));
        }
    }

    /// After the merge of a peer's whole shadow: sends this node's shadow if the two still differ.
    pub(crate) fn answer_registers(&mut self, peer: NodeId, key: &ShadowKey, item: &Item) {
        let Some(registers) = &item.registers else { return };
        let Some(shadow) = self.shadows.get(key).filter(|it| it.known().digest != item.digest)
        else {
            return;
        };
        let sending = &mut self.peer_mut(peer).sending;
        sending.owed.add(key, tombstones_for(registers.iter(), &shadow));
        sending.wanted.insert(key.clone());
    }
}

/// A tombstone for each of these values that the shadow neither holds nor overwrites.
fn tombstones_for<'a>(
    values: impl Iterator<Item = &'a Field>,
    shadow: &Shadow,
) -> impl Iterator<Item = Field> {
    let is_gone = |field: &&Field| {
        let held = &shadow.sections()[usize::from(field.path.starts_with('r'))].values;
        field.value.is_some() && held[at(held, &field.path)].iter().all(|it| it.stamp < field.stamp)
    };
    values.filter(is_gone).map(Field::tombstone)
}
