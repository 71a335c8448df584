//! The disk store as the original of a copy.

use std::sync::Weak;

use fjall::KvPair;

use super::{DiskStore, Reader};
use crate::changes::{EachUntil, Original, Tap};
use crate::{Lsn, ReadError, Space};

/// Rows of one read. Fewer: a page needs more reads; more: each read copies more recent rows that it does not pass on.
const READ_ROWS: usize = 1_024;

impl Original for DiskStore {
    fn set_tap(&self, tap: Weak<Tap>) -> Lsn {
        *self.writer.tap.lock() = Some(tap);
        self.writer.synced()
    }

    fn flush(&self) -> Lsn {
        let last = self.writer.last_accepted();
        self.writer.hurry();
        last
    }

    fn read_from(
        &self,
        space: Space,
        from: &[u8],
        each: &mut EachUntil<'_>,
    ) -> Result<(), ReadError> {
        let mut pass = |rows: &mut dyn Iterator<Item = fjall::Result<KvPair>>| {
            for row in rows {
                let (key, value) = row.map_err(|cause| self.read_error(space, from, &cause))?;
                if !each(&key, &value) {
                    break;
                }
            }
            Ok(())
        };
        match &*self.engine.read() {
            Reader::Open(engine) => pass(&mut engine.rows(space, from, None, READ_ROWS)),
            Reader::Closed(view) => pass(&mut view.rows(space, from, None, READ_ROWS)),
        }
    }
}
