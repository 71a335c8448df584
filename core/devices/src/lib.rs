//! The devices of a node, from its device file and from the registry.
//!
//! A name is looked up in the node's file, then among the stored devices, then among the lines that peers share from
//! their files. A revoked key counts as absent in all three, and a disabled name is off in all three.

mod alike;
mod changes;
mod import_check;
mod keys;
mod leaves;
pub mod presence;
mod recent;
mod removal;
mod sharing;
mod tenure;
mod topics;

use std::collections::BTreeSet;

use outpost_registry::Table;
use outpost_security::devices::{Device, DeviceFile, KeyHash, KeyId};

pub use changes::{FleetError, Imported};
pub use keys::PREFIX;
use keys::{CONFLICT, DISABLED, ENDED, REMOVED, REVOKED, SHARED, STORED, key};
pub use leaves::DOWN;
pub use recent::RecentChanges;
pub use removal::{Issued, Removal, Scope};
pub use sharing::Before;
use sharing::SharedLine;
pub use tenure::Tenure;
pub use topics::{RemovedTopics, Rights, TopicRight};

/// A key of the registry with its new value. `None` removes the key.
pub type Change = (String, Option<Vec<u8>>);

#[derive(Clone, Copy)]
pub struct Fleet<'a> {
    pub file: &'a DeviceFile,
    pub table: &'a Table,
    /// The name of this node, if it is part of a cluster.
    pub node: Option<&'a str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source<'a> {
    File,
    Store,
    /// The file of this peer. `None`: a file that was lost with its node's disk.
    Peer(Option<&'a str>),
}

impl<'a> Fleet<'a> {
    pub fn find(self, name: &str) -> Option<(Device, Source<'a>)> {
        let (mut device, source) = self.entry(name)?;
        device.off |= self.is_disabled(name);
        Some((device, source))
    }

    /// Whether a device of this name was removed, and none was added since.
    pub fn is_removed(self, name: &str) -> bool {
        self.table.get(&key(REMOVED, name)).is_some() && self.entry(name).is_none()
    }

    pub fn is_key_revoked(self, id: KeyId) -> bool {
        self.file.revokes(&id) || self.table.get(&key(REVOKED, id)).is_some()
    }

    /// The first `limit` names greater than `after`, including those whose key is revoked.
    pub fn names(self, after: &str, limit: usize) -> Vec<&'a str> {
        let rows = [STORED, SHARED].into_iter().flat_map(|kind| self.rows(kind, after).take(limit));
        let all = self.file.after(after).take(limit).chain(rows);
        all.map(|(name, _)| name).collect::<BTreeSet<_>>().into_iter().take(limit).collect()
    }

    /// The names for which changes of these rows can change an answer. `None`: that may be any name.
    pub fn names_of_rows(self, keys: &BTreeSet<String>) -> Option<BTreeSet<String>> {
        // The first row of a device ends the logins without a password.
        self.table.scan(PREFIX, None).nth(keys.len())?;
        keys.iter().map(|key| self.name_of_row(key).map(str::to_owned)).collect()
    }

    fn name_of_row(self, key: &'a str) -> Option<&'a str> {
        let rest = |kinds: &[&str]| kinds.iter().find_map(|kind| key.strip_prefix(kind));
        if key.starts_with(REVOKED) {
            // The id of a key is made from its name, so no other name has that id.
            str::from_utf8(self.table.get(key)?).ok().filter(|name| !name.is_empty())
        } else if let Some(name_and_id) = rest(&[CONFLICT, ENDED]) {
            name_and_id.rsplit_once('/').map(|(name, _)| name)
        } else {
            rest(&[DISABLED, REMOVED, STORED, SHARED])
        }
    }

    fn entry(self, name: &str) -> Option<(Device, Source<'a>)> {
        let valid = |record: &&[u8]| !self.is_revoked(name, record);
        let stored = || Some((self.table.get(&key(STORED, name)).filter(valid)?, Source::Store));
        let shared = || {
            let node = self.node?;
            let line = self.shared_line(name)?;
            (line.owner != Some(node) && valid(&line.record))
                .then_some((line.record, Source::Peer(line.owner)))
        };
        let own = self.file.record(name).filter(valid).map(|record| (record, Source::File));
        let (record, source) = own.or_else(stored).or_else(shared)?;
        Some((Device::from_record(record)?, source))
    }

    /// A mark that was made for an earlier holder of the name does not count. The node that added the present holder may
    /// never see that mark, because it was made at a site or during a cut.
    fn is_disabled(self, name: &str) -> bool {
        let Some(marked) = self.table.get(&key(DISABLED, name)) else { return false };
        let marked = String::from_utf8_lossy(marked);
        let has_ended = self.table.get(&removal::row_of(name, &marked)).is_some();
        !has_ended || self.present_key(name).is_none_or(|id| id.to_string() == marked)
    }

    fn present_key(self, name: &str) -> Option<KeyId> {
        self.entry(name).map(|(device, _)| KeyId::new(name, &device.key))
    }

    fn shared_line(self, name: &str) -> Option<SharedLine<'a>> {
        SharedLine::decode(self.table.get(&key(SHARED, name))?)
    }

    fn is_revoked(self, name: &str, record: &[u8]) -> bool {
        self.is_key_revoked(key_id(name, record))
    }

    /// Names greater than `after` with their values, for one kind of row.
    fn rows(
        self,
        kind: &'static str,
        after: &str,
    ) -> impl Iterator<Item = (&'a str, &'a [u8])> + use<'a> {
        let rows = self.table.scan(kind, Some(&key(kind, after)));
        rows.map(move |(key, value)| (&key[kind.len()..], value))
    }
}

fn key_id(name: &str, record: &[u8]) -> KeyId {
    KeyId::new(name, &KeyHash(record.first_chunk().copied().unwrap_or_default()))
}

#[cfg(test)]
mod tests;
