//! The rows of a job as its store shows them, and their changes.

use std::collections::BTreeMap;

use bytes::Bytes;
use minicbor::{Decode, Encode};

/// A key and its value.
pub type Row = (Bytes, Bytes);

/// The rows of all earlier turns. The changes of a turn show in the next one.
pub trait Rows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Unreadable>;

    /// Up to `limit` rows whose key begins with `prefix` and is not below `from`, in the order of their keys.
    fn scan(&self, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, Unreadable>;
}

/// After this error, the job must be opened again from its rows.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Unreadable(pub String);

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct Change {
    #[cbor(n(0), with = "minicbor::bytes")]
    pub key: Vec<u8>,
    /// `None` deletes the row.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub value: Option<Vec<u8>>,
}

/// The rows below a prefix, by the rest of their keys.
pub struct Scoped<'a> {
    rows: &'a dyn Rows,
    prefix: Vec<u8>,
}

/// Rows without a disk, for tests and models.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MemoryRows(BTreeMap<Bytes, Bytes>);

/// The beginning of the keys of a job. The name has no slash.
pub fn rows_of_job(name: &str) -> Vec<u8> {
    format!("keyed/{name}/").into_bytes()
}

pub fn encode(value: &impl Encode<()>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(64);
    minicbor::encode(value, &mut bytes).expect("a vector takes all bytes");
    bytes
}

pub fn decode<'b, T: Decode<'b, ()>>(what: &str, bytes: &'b [u8]) -> Result<T, Unreadable> {
    minicbor::decode(bytes).map_err(|why| Unreadable(format!("{what} is damaged: {why}")))
}

impl Change {
    pub fn bytes(&self) -> usize {
        self.key.len() + self.value.as_ref().map_or(0, Vec::len)
    }
}

impl<'a> Scoped<'a> {
    pub fn new(rows: &'a dyn Rows, prefix: Vec<u8>) -> Self {
        Self { rows, prefix }
    }

    fn key(&self, rest: &[u8]) -> Vec<u8> {
        [&self.prefix, rest].concat()
    }
}

impl Rows for Scoped<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Unreadable> {
        self.rows.get(&self.key(key))
    }

    fn scan(&self, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, Unreadable> {
        let rows = self.rows.scan(&self.key(prefix), &self.key(from), limit)?;
        Ok(rows.into_iter().map(|(key, value)| (key.slice(self.prefix.len()..), value)).collect())
    }
}

impl MemoryRows {
    pub fn apply(&mut self, changes: impl IntoIterator<Item = Change>) {
        for Change { key, value } in changes {
            match value {
                Some(value) => self.0.insert(key.into(), value.into()),
                None => self.0.remove(&key[..]),
            };
        }
    }
}

impl Rows for MemoryRows {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Unreadable> {
        Ok(self.0.get(key).cloned())
    }

    fn scan(&self, prefix: &[u8], from: &[u8], limit: usize) -> Result<Vec<Row>, Unreadable> {
        let rows = self.0.range(Bytes::copy_from_slice(from.max(prefix))..);
        let rows = rows.take_while(|(key, _)| key.starts_with(prefix)).take(limit);
        Ok(rows.map(|(key, value)| (key.clone(), value.clone())).collect())
    }
}
