//! RTU frames, found by length and checksum. USB adapters do not preserve the pauses between frames.
//!
//! The search of `modbus-core` stops at noise that resembles the start of a long frame, so this one replaces it.

use modbus_core::rtu::{crc16, extract_frame};

use crate::pdu::{Head, response_len};

pub(crate) fn encode(unit: u8, pdu: &[u8]) -> Vec<u8> {
    let mut frame = Vec::with_capacity(pdu.len() + 3);
    frame.push(unit);
    frame.extend(pdu);
    frame.extend(crc16(&frame).to_be_bytes());
    frame
}

#[derive(Debug, PartialEq)]
pub(crate) enum Found<'a> {
    Frame {
        unit: u8,
        pdu: &'a [u8],
    },
    /// The request, returned by the adapter.
    Echo,
    Nothing,
}

/// The length of the noise at the start of `bytes`, and the frame after it.
///
/// `echo` is a request whose echo may still arrive. A part of an echo can have the checksum of a response.
pub(crate) fn find<'a>(
    bytes: &'a [u8],
    awaited: Option<(u8, Head)>,
    echo: &[u8],
) -> (usize, Found<'a>) {
    let mut kept = bytes.len();
    for start in 0..bytes.len() {
        let rest = &bytes[start..];
        if !echo.is_empty() && rest.starts_with(echo) {
            return (start, Found::Echo);
        }
        if rest.len() < 3 || echo.starts_with(rest) {
            return (kept.min(start), Found::Nothing);
        }
        match response_len(rest).map(|len| extract_frame(rest, len)) {
            Some(Ok(Some(frame))) => {
                return (start, Found::Frame { unit: frame.slave, pdu: frame.pdu });
            }
            Some(Ok(None)) => {
                kept = kept.min(start);
                // The registers of an unfinished response may resemble a frame.
                if awaited.is_some_and(|(unit, head)| rest[0] == unit && rest[1..3] == head.shape())
                {
                    break;
                }
            }
            _ => {}
        }
    }
    (kept, Found::Nothing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_has_its_low_byte_first() {
        assert_eq!(encode(1, &[4, 0, 1, 0, 1]), [1, 4, 0, 1, 0, 1, 0x60, 0x0a]);
    }

    #[test]
    fn noise_that_announces_a_long_frame_hides_nothing() {
        let bytes = [vec![0; 300], vec![9, 3, 250], encode(1, &[3, 2, 0, 7])].concat();
        assert_eq!(find(&bytes, None, &[]), (303, Found::Frame { unit: 1, pdu: &[3, 2, 0, 7] }));
    }

    #[test]
    fn seven_bytes_of_an_echo_are_no_response() {
        let mut requests =
            (1..=247).flat_map(|unit| (0..=255).map(move |low| encode(unit, &[3, 2, low, 0, 1])));
        let echo = requests.find(|request| request[7] == 0).unwrap();
        assert!(matches!(find(&echo[..7], None, &[]).1, Found::Frame { .. }));
        assert_eq!(find(&echo[..7], None, &echo), (0, Found::Nothing));
        assert_eq!(find(&echo, None, &echo), (0, Found::Echo));
    }
}
