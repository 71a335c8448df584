//! The MBAP header of Modbus TCP.

use crate::pdu::response_len;

pub(crate) const PDU_START: usize = 7;

/// The header and two bytes of the PDU, which repeat the length.
pub(crate) const FRAME_BYTES_MIN: usize = 9;

pub(crate) fn encode(transaction: u16, unit: u8, pdu: &[u8]) -> Vec<u8> {
    let [high, low] = transaction.to_be_bytes();
    [&[high, low, 0, 0, 0, pdu.len() as u8 + 1, unit], pdu].concat()
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Header {
    pub transaction: u16,
    pub unit: u8,
    pub frame_len: usize,
}

/// The header at the start of `bytes`, if it agrees with its PDU.
pub(crate) fn header(bytes: &[u8]) -> Option<Header> {
    let &[high, low, 0, 0, 0, len, unit, _, _] = bytes.first_chunk()? else { return None };
    let pdu_len = response_len(&bytes[PDU_START - 1..])?;
    (usize::from(len) == pdu_len + 1).then_some(Header {
        transaction: u16::from_be_bytes([high, low]),
        unit,
        frame_len: PDU_START + pdu_len,
    })
}
