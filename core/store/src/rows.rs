//! All rows of a store as a stream of bytes, for backups.
//!
//! A row is the number of its space (1 byte), the lengths of key and value (2 and 4 bytes, big endian), the key and the
//! value. The stream ends with the byte 255 and the number of rows (8 bytes), so a stream that was cut is detected.

use crate::Space;

const END: u8 = u8::MAX;
const HEAD_BYTES: usize = 7;

/// Takes the space, the key and the value of a row.
pub type EachRow<'a> = dyn FnMut(Space, &[u8], &[u8]) + 'a;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RowsError {
    #[error("the rows of the store end early, after {0} rows")]
    Cut(u64),
    #[error("the rows of the store are damaged after {0} rows")]
    Damaged(u64),
}

pub fn encode_row(out: &mut Vec<u8>, space: Space, key: &[u8], value: &[u8]) {
    encode_tagged(out, space as u8, key, value);
}

pub(crate) fn encode_tagged(out: &mut Vec<u8>, tag: u8, key: &[u8], value: &[u8]) {
    out.push(tag);
    out.extend((key.len() as u16).to_be_bytes());
    out.extend((value.len() as u32).to_be_bytes());
    out.extend_from_slice(key);
    out.extend_from_slice(value);
}

pub fn encode_end(out: &mut Vec<u8>, rows: u64) {
    out.push(END);
    out.extend(rows.to_be_bytes());
}

/// Reads a stream that arrives in pieces of any size. It holds one piece and one row at most.
#[derive(Debug, Default)]
pub struct RowDecoder {
    unread: Vec<u8>,
    rows: u64,
    has_ended: bool,
}

impl RowDecoder {
    /// Passes the rows that `piece` completes to `each`.
    pub fn feed(&mut self, piece: &[u8], each: &mut EachRow<'_>) -> Result<(), RowsError> {
        self.unread.extend_from_slice(piece);
        let mut rest = &self.unread[..];
        while let Some((&tag, after_tag)) = rest.split_first() {
            let damaged = RowsError::Damaged(self.rows);
            if self.has_ended {
                return Err(damaged);
            }
            if tag == END {
                let Some((rows, after)) = after_tag.split_first_chunk() else { break };
                if u64::from_be_bytes(*rows) != self.rows {
                    return Err(damaged);
                }
                self.has_ended = true;
                rest = after;
                continue;
            }
            let Some(&space) = Space::ALL.get(usize::from(tag)) else { return Err(damaged) };
            let Some((key, value, after)) = split_row(rest) else { break };
            if key.is_empty() {
                return Err(damaged);
            }
            each(space, key, value);
            self.rows += 1;
            rest = after;
        }
        let read = self.unread.len() - rest.len();
        self.unread.drain(..read);
        Ok(())
    }

    /// The number of rows of a stream that is complete.
    pub fn finish(&self) -> Result<u64, RowsError> {
        if self.has_ended { Ok(self.rows) } else { Err(RowsError::Cut(self.rows)) }
    }
}

/// Key, value and the bytes behind them. `None`: the row is not complete.
pub(crate) fn split_row(bytes: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (&[_, key_high, key_low, value_length @ ..], rest) =
        bytes.split_first_chunk::<HEAD_BYTES>()?;
    let (key, rest) = rest.split_at_checked(u16::from_be_bytes([key_high, key_low]).into())?;
    let (value, rest) = rest.split_at_checked(u32::from_be_bytes(value_length) as usize)?;
    Some((key, value, rest))
}
