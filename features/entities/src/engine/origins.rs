//! Drops the second copy of a message of a leaf that two hubs have accepted.

use outpost_keyed::{Origins, Unreadable};

use super::Turn;
use crate::letter::Letter;
use crate::rows;

impl Turn<'_> {
    /// Notes the message, unless it has come before.
    pub(super) fn is_double(&mut self, letter: &Letter, hub: u64) -> Result<bool, Unreadable> {
        let Some((leaf, seq)) = letter.origin else { return Ok(false) };
        let row_key = rows::origins(leaf, Origins::number_of(&letter.topic));
        let mut origins: Origins = self.table.get(&row_key)?.unwrap_or_default();
        if origins.is_double(hub, seq) {
            self.work.tally.doubles += 1;
            return Ok(true);
        }
        origins.add(hub, seq);
        self.table.put(row_key, &origins);
        Ok(false)
    }
}
