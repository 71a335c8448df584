//! Reads the rows of shadows that have left the service's memory.

use std::sync::Arc;

use outpost_shadow::ShadowRows;
use outpost_store::{DiskStore, Space, Store};
use tracing::warn;

/// Attempts to read a row. Lower: a single error of the disk causes a restart of the service; higher: a failed disk is detected later.
const READ_TRIES: usize = 3;

pub struct StoredRows(pub Arc<DiskStore>);

impl ShadowRows for StoredRows {
    fn read(&self, key: &[u8]) -> Option<Vec<u8>> {
        let mut tries = 1;
        loop {
            match self.0.read_repaired(|| self.0.get(Space::Shadows, key)) {
                Ok(row) => return row.map(|row| row.to_vec()),
                Err(error) if tries < READ_TRIES => {
                    warn!("{error}; trying again");
                    tries += 1;
                }
                // Without the row the service would overwrite it. After the panic the supervisor starts the service again from
                // disk.
                Err(error) => panic!(
                    "a shadow cannot be read ({error}, tried {tries} times); nothing was changed"
                ),
            }
        }
    }
}
