//! The row that describes a copy. Each batch of the copy writes it, so the row is always true of the other rows.

use bytes::Bytes;
use outpost_copy::wire::{self, Origin};
use outpost_store::{Batch, Op, Space, Store, changes};
use serde::{Deserialize, Serialize};

/// No change of the owner has a key with this prefix.
const LABEL_KEY: &[u8] = b"store/copy";

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Label {
    pub owner: String,
    pub origin: Origin,
    pub fill: u64,
    /// Higher than that of each earlier copy at this holder.
    pub generation: u64,
    /// The id of the holder's store for this copy. A repair that loses rows changes that id.
    pub store_id: u64,
    pub frames: u64,
    /// The rows are those that the owner had at one of its syncs.
    pub is_complete: bool,
}

impl Label {
    /// `None`: the store has got no frame.
    pub(crate) fn read(store: &dyn Store) -> Result<Option<Self>, String> {
        let row = store.get(Space::Meta, LABEL_KEY).map_err(|why| why.to_string())?;
        row.map(|row| wire::read(&row)).transpose()
    }

    /// Counts the next frame, and returns its batch.
    pub(crate) fn apply(&mut self, frame: &Bytes) -> Result<Batch, String> {
        let (is_complete, bytes) = wire::open(frame)?;
        let mut batch = changes::decode(&bytes).map_err(|why| why.to_string())?;
        self.frames += 1;
        self.is_complete = is_complete;
        batch.push(Op::Put(Space::Meta, LABEL_KEY.into(), wire::write(self)));
        Ok(batch)
    }
}
