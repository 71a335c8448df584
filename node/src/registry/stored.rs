//! The registry's rows in the store.

use bytes::Bytes;
use outpost_registry::{Row, Table};
use outpost_store::{Batch, Op, ReadError, Space, Store};

/// Prefix of the keys in `Space::Meta`. A space of their own would make the store unreadable for earlier releases.
const PREFIX: &str = "registry/";

/// The changes that merge the registry of a store that was set aside into the present one. Removed keys stay removed.
pub fn salvage(old: &dyn Store, present: &dyn Store) -> Result<Batch, ReadError> {
    let present = Table::new(load(present)?);
    Ok(load(old)?.iter().filter(|row| present.is_new(row)).map(put).collect())
}

pub(super) fn load(store: &dyn Store) -> Result<Vec<Row>, ReadError> {
    let (mut rows, mut malformed) = (Vec::new(), 0_u64);
    store.visit(Space::Meta, PREFIX.as_bytes(), &mut |key, body| match Row::from_parts(
        &key[PREFIX.len()..],
        body,
    ) {
        Ok(row) => rows.push(row),
        Err(_) => malformed += 1,
    })?;
    if malformed > 0 {
        tracing::error!(
            "registry: skipped {malformed} malformed rows; peers send their copies again"
        );
    }
    Ok(rows)
}

pub(super) fn put(row: &Row) -> Op {
    Op::Put(Space::Meta, [PREFIX, row.key()].concat().into(), Bytes::copy_from_slice(row.body()))
}
