//! Memory for the keys and values of deliveries on their way to the store.
//!
//! The store's thread frees them, and memory that changes threads is slow to use again. So many share one allocation.

use bytes::{Bytes, BytesMut};

/// Size of one allocation. Lower: more allocations; higher: more memory in an idle node.
const CHUNK_BYTES: usize = 16 << 10;

/// Larger messages get an allocation of their own, which saves a copy.
pub(super) const SMALL_BYTES: usize = CHUNK_BYTES / 8;

#[derive(Debug, Default)]
pub(super) struct RowBuffer {
    chunk: BytesMut,
    scratch: Vec<u8>,
}

impl RowBuffer {
    pub(super) fn copy(&mut self, bytes: &[u8]) -> Bytes {
        append(&mut self.chunk, bytes)
    }

    /// The bytes that `encode` writes.
    pub(super) fn encode(&mut self, encode: impl FnOnce(&mut Vec<u8>)) -> Bytes {
        self.scratch.clear();
        encode(&mut self.scratch);
        append(&mut self.chunk, &self.scratch)
    }
}

fn append(chunk: &mut BytesMut, bytes: &[u8]) -> Bytes {
    if chunk.capacity() < bytes.len() {
        *chunk = BytesMut::with_capacity(CHUNK_BYTES);
    }
    chunk.extend_from_slice(bytes);
    chunk.split().freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_keep_their_bytes_across_chunks() {
        let mut buffer = RowBuffer::default();
        let row = |n: usize| vec![n as u8; n * n];
        let rows: Vec<_> =
            (0..150).map(|n| buffer.encode(|out| out.extend_from_slice(&row(n)))).collect();
        assert_eq!(rows, (0..150).map(row).collect::<Vec<_>>());
    }
}
