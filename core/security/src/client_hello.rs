//! The record size that a TLS client requests in its ClientHello. rustls ignores both extensions for it.

/// RFC 6066, §4.
const MAX_FRAGMENT_LENGTH: [u8; 2] = [0, 1];
/// RFC 8449, §4.
const RECORD_SIZE_LIMIT: [u8; 2] = [0, 28];
/// Plain text in a record without a request.
const FULL_RECORD_BYTES: usize = 1 << 14;
const HANDSHAKE: u8 = 22;

/// The most plain text in a record that the client accepts, from the first bytes of its connection.
/// `None`: records of full size.
pub fn record_limit(mut records: &[u8]) -> Option<usize> {
    // A client with small buffers splits its ClientHello too.
    let mut hello = Vec::new();
    while let Some([HANDSHAKE, _, _]) = records.split_off(..3)
        && let Some(fragment) = vector(&mut records, 2)
    {
        hello.extend_from_slice(fragment);
    }
    let mut extensions = extensions(&hello)?;
    let limits =
        std::iter::from_fn(|| Some(limit(extensions.split_off(..2)?, vector(&mut extensions, 2)?)));
    limits.flatten().min().filter(|bytes| *bytes < FULL_RECORD_BYTES)
}

/// Skips header, version, random, session id, cipher suites and compression methods (RFC 8446, §4.1.2).
fn extensions(hello: &[u8]) -> Option<&[u8]> {
    let mut rest = hello.get(4 + 2 + 32..)?;
    for length_bytes in [1, 2, 1] {
        vector(&mut rest, length_bytes)?;
    }
    vector(&mut rest, 2)
}

fn limit(extension: &[u8], value: &[u8]) -> Option<usize> {
    match *value {
        [code @ 1..=4] if extension == MAX_FRAGMENT_LENGTH => Some(256 << code),
        // In TLS 1.3 this limit includes the byte of the content type.
        [_, _] if extension == RECORD_SIZE_LIMIT && number(value) >= 64 => Some(number(value) - 1),
        _ => None,
    }
}

fn vector<'a>(rest: &mut &'a [u8], length_bytes: usize) -> Option<&'a [u8]> {
    let length = number(rest.split_off(..length_bytes)?);
    rest.split_off(..length)
}

fn number(bytes: &[u8]) -> usize {
    bytes.iter().fold(0, |number, byte| (number << 8) | usize::from(*byte))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn the_smaller_valid_request_counts_in_any_fragmentation() {
        let cases: [(&[u8], _); 8] = [
            (&[], None),
            (&[0, 23, 0, 0, 0, 1, 0, 1, 1], Some(512)),
            (&[0, 1, 0, 1, 4], Some(4_096)),
            (&[0, 1, 0, 1, 5], None),
            (&[0, 28, 0, 2, 0, 64], Some(63)),
            (&[0, 28, 0, 2, 0, 63], None),
            (&[0, 28, 0, 2, 0x40, 1], None),
            (&[0, 1, 0, 1, 4, 0, 28, 0, 2, 4, 1], Some(1_024)),
        ];
        for (extensions, expected) in cases {
            for fragment_bytes in 1..70 {
                assert_eq!(record_limit(&records(extensions, fragment_bytes)), expected);
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(6066), ..ProptestConfig::default() })]

        #[test]
        fn a_damaged_hello_gives_a_usable_limit_or_none(at in 0..63_usize, byte: u8) {
            let mut bytes = records(&[0, 1, 0, 1, 4, 0, 28, 0, 2, 4, 1], 100);
            bytes[at] = byte;
            prop_assert!(record_limit(&bytes).is_none_or(|limit| (63..FULL_RECORD_BYTES).contains(&limit)));
            prop_assert_eq!(record_limit(&bytes[..at]), None);
        }
    }

    fn records(extensions: &[u8], fragment_bytes: usize) -> Vec<u8> {
        let hello =
            [&[1; 38][..], &[0, 0, 2, 0x13, 1, 1, 0, 0, extensions.len() as u8], extensions]
                .concat();
        let record = |part: &[u8]| [&[HANDSHAKE, 3, 3, 0, part.len() as u8], part].concat();
        hello.chunks(fragment_bytes).flat_map(record).collect()
    }
}
