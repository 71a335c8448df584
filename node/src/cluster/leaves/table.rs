//! Reads the table of leaves from the registry. Only changed rows are decoded again, and the others keep their `Arc`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use outpost_membership::leaf::LEAF_PREFIX;
use outpost_membership::leaf::placement::{PLACEMENT_PREFIX, Placement};
use outpost_model::NodeId;
use outpost_registry::Table;
use tracing::error;

use crate::leaves::{Leaf, LeafTable};
use crate::registry::Registry;

/// The values below one prefix, by the names of their leaves.
type Values = BTreeMap<String, Vec<u8>>;

#[derive(Default)]
pub(super) struct TableReader {
    rows: Values,
    placements: Values,
    /// Each leaf with its present hub.
    table: LeafTable,
    movable: BTreeSet<NodeId>,
}

impl TableReader {
    pub fn read(&mut self, registry: &Registry) -> Arc<LeafTable> {
        let changed = registry.read(|all| {
            let rows = update(&mut self.rows, all, LEAF_PREFIX);
            &rows | &update(&mut self.placements, all, PLACEMENT_PREFIX)
        });
        changed.iter().for_each(|name| self.decode(name));
        Arc::new(self.table.clone())
    }

    pub fn can_move(&self, leaf: NodeId) -> bool {
        self.movable.contains(&leaf)
    }

    /// A row that cannot be read leaves its leaf as it was, because the hub drops the queue of a leaf that is gone.
    fn decode(&mut self, name: &str) {
        let id = NodeId::from_name(name);
        let leaf = match self.rows.get(name).map(|row| Leaf::decode(row)) {
            Some(Ok(leaf)) if leaf.name == name => leaf,
            Some(Ok(leaf)) => {
                return error!(
                    "registry: skipped {LEAF_PREFIX}{name}, which describes {}",
                    leaf.name
                );
            }
            Some(Err(why)) => return error!("registry: skipped {LEAF_PREFIX}{name}: {why}"),
            None => {
                self.table.remove(&id);
                self.movable.remove(&id);
                return;
            }
        };
        let placement = self.placements.get(name).and_then(|row| serde_json::from_slice(row).ok());
        let placed = placement.and_then(|placement: Placement| placement.apply(&leaf));
        if placed.is_some() {
            self.movable.insert(id);
        } else {
            self.movable.remove(&id);
        }
        self.table.insert(id, Arc::new(placed.unwrap_or(leaf)));
    }
}

/// Brings a copy up to date, and returns the names whose value has changed.
fn update(copy: &mut Values, all: &Table, prefix: &str) -> BTreeSet<String> {
    let mut changed = BTreeSet::new();
    let mut before = copy.iter().peekable();
    for (key, value) in all.scan(prefix, None) {
        let name = &key[prefix.len()..];
        while let Some((gone, _)) = before.next_if(|(old, _)| old.as_str() < name) {
            changed.insert(gone.clone());
        }
        if before.next_if(|(old, _)| *old == name).is_none_or(|(_, old)| old != value) {
            changed.insert(name.to_owned());
        }
    }
    changed.extend(before.map(|(gone, _)| gone.clone()));
    for name in &changed {
        match all.get(&format!("{prefix}{name}")) {
            Some(value) => copy.insert(name.clone(), value.to_vec()),
            None => copy.remove(name),
        };
    }
    changed
}

#[cfg(test)]
mod tests {
    use outpost_membership::leaf::Metering;
    use outpost_model::Share;

    use super::*;
    use crate::leaves::Difference;

    fn row(name: &str, hub: &str) -> Vec<u8> {
        let leaf = Leaf {
            name: name.to_owned(),
            hub: hub.to_owned(),
            share: Share::of_site(name).unwrap(),
            labels: BTreeMap::new(),
            added_wall_ms: 1,
            alike: false,
            metering: Metering::default(),
        };
        leaf.encode()
    }

    #[tokio::test]
    async fn only_changed_rows_differ_and_a_damaged_row_keeps_its_leaf() {
        let registry = Registry::in_memory();
        let write = |rows: Vec<(&str, Option<Vec<u8>>)>| {
            let change = |(name, row): (&str, Option<Vec<u8>>)| {
                (format!("{LEAF_PREFIX}{name}"), row.map(Into::into))
            };
            registry.write(rows.into_iter().map(change).collect())
        };
        let mut reader = TableReader::default();
        write(["a", "b", "c", "d", "f"].map(|it| (it, Some(row(it, "one")))).into()).await.unwrap();
        let before = reader.read(&registry);
        let changes = vec![
            ("a", None),
            ("c", Some(row("c", "two"))),
            ("d", Some(b"damaged".to_vec())),
            ("e", Some(row("e", "one"))),
            ("f", None),
        ];
        write(changes).await.unwrap();
        let after = reader.read(&registry);
        let Difference { changed, gone } = Difference::between(&before, &after);
        let changed: BTreeSet<_> = changed.iter().map(|it| (&*it.name, &*it.hub)).collect();
        assert_eq!(changed, [("c", "two"), ("e", "one")].into());
        let gone: BTreeSet<_> = gone.iter().map(|it| &*it.name).collect();
        assert_eq!((gone, after.len()), (["a", "f"].into(), 4));
    }
}
