//! The MBAP header of Modbus TCP.

use crate::pdu::{Head, response_len};

pub(crate) const PDU_START: usize = 7;

/// The header and two bytes of the PDU, which repeat the length.
pub(crate) const FRAME_BYTES_MIN: usize = 9;

/// Bytes that a unit may append to its PDU, and count in the header's length.
const PADDING_BYTES: usize = 2;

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

/// The lengths of the PDU and of the frame at the start of `bytes`, if its header has one of the faults of real units.
///
/// Such a unit repeats the length of the request, counts other bytes, pads the PDU, or always answers with the unit id 0 or 255.
pub(crate) fn loose_frame(
    bytes: &[u8],
    transaction: u16,
    unit: u8,
    request: Head,
) -> Option<(usize, usize)> {
    let &[high, low, 0, 0, len_high, len, answered, _, _] = bytes.first_chunk()? else {
        return None;
    };
    let pdu_len = response_len(&bytes[PDU_START - 1..])?;
    let is_echo = request.is_read()
        && bytes[PDU_START..].first_chunk().is_some_and(|pdu: &[u8; 5]| Head::of(pdu) == request);
    if u16::from_be_bytes([high, low]) != transaction
        || ![unit, 0, 255].contains(&answered)
        || is_echo
    {
        return None;
    }
    let len = usize::from(u16::from_be_bytes([len_high, len]));
    // The request, nothing, the PDU alone, the whole frame, and the right length with the low byte first.
    let wrong = [request.pdu_len() + 1, 0, pdu_len, PDU_START + pdu_len, (pdu_len + 1) << 8];
    let padding = match len.checked_sub(pdu_len + 1) {
        Some(0) if answered == unit => return None,
        // A frame that ends with its PDU has no padding.
        _ if wrong.contains(&len) && bytes.len() <= PDU_START + pdu_len => 0,
        padding => padding.filter(|padding| *padding <= PADDING_BYTES)?,
    };
    Some((pdu_len, PDU_START + pdu_len + padding))
}
