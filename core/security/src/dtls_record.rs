//! A first look at a DTLS 1.2 datagram, before any state is spent on it (RFC 6347, §4.1 and §4.2.2).

const CHANGE_CIPHER_SPEC: u8 = 20;
const ALERT: u8 = 21;
const HANDSHAKE: u8 = 22;
const APPLICATION_DATA: u8 = 23;
const PSK_WITH_AES_128_CCM_8: [u8; 2] = [0xc0, 0xa8];

/// A fatal alert in epoch 0. Its sequence number lies above those of any handshake.
pub const HANDSHAKE_FAILURE: [u8; 15] = [ALERT, 0xfe, 0xfd, 0, 0, 0, 0, 0, 0, 1, 0, 0, 2, 2, 40];

/// A first ClientHello. It brings a new server to the state in which it awaits the hello with the cookie.
pub const FIRST_HELLO: &[u8] =
    b"\x16\xfe\xfd\0\0\0\0\0\0\0\0\0\x36\x01\0\0\x2a\0\0\0\0\0\0\0\x2a\xfe\xfd\
    the random of this is never used\0\0\0\x02\xc0\xa8\x01\0";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// The beginning of a client's first ClientHello.
    Hello(Hello),
    /// A later part of a handshake.
    Handshake,
    /// Encrypted data or an encrypted alert.
    Protected,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hello {
    pub random: [u8; 32],
    pub offers_psk: bool,
}

/// The kind of the first record. `None`: some record is malformed, or holds data without encryption.
pub fn classify(mut datagram: &[u8]) -> Option<Kind> {
    let mut first = None;
    while !datagram.is_empty() {
        let (head, rest) = datagram.split_first_chunk::<13>()?;
        let [content, 0xfe, _, 0, epoch, .., high, low] = *head else { return None };
        let (body, rest) = rest.split_at_checked(u16::from_be_bytes([high, low]).into())?;
        first.get_or_insert(match (content, epoch) {
            (HANDSHAKE, 0) => hello(body, 0).map_or(Kind::Handshake, |(one, _)| Kind::Hello(one)),
            (CHANGE_CIPHER_SPEC | ALERT, 0) | (HANDSHAKE, 1) => Kind::Handshake,
            (ALERT | APPLICATION_DATA, 1) => Kind::Protected,
            _ => return None,
        });
        datagram = rest;
    }
    first
}

pub fn is_server_hello(datagram: &[u8]) -> bool {
    matches!(datagram.first_chunk::<14>(), Some([HANDSHAKE, _, _, 0, 0, .., 2]))
}

/// The cookie of a HelloVerifyRequest.
pub fn issued_cookie(datagram: &[u8]) -> Option<&[u8]> {
    let ([HANDSHAKE, _, _, 0, 0, ..], message) = datagram.split_first_chunk::<13>()? else {
        return None;
    };
    let ([3, ..], rest) = message.split_first_chunk::<14>()? else { return None };
    Some(field(rest)?.0)
}

/// A client's second ClientHello, and its cookie.
pub fn second_hello(datagram: &[u8]) -> Option<(Hello, &[u8])> {
    let ([HANDSHAKE, _, _, 0, 0, ..], message) = datagram.split_first_chunk::<13>()? else {
        return None;
    };
    let (hello, rest) = hello(message, 1)?;
    let (_session_id, rest) = field(rest)?;
    Some((hello, field(rest)?.0))
}

/// Also returns the bytes behind the random.
fn hello(message: &[u8], wanted_number: u8) -> Option<(Hello, &[u8])> {
    // Type 1, with fragment offset 0.
    let (&[1, _, _, _, 0, number, 0, 0, 0, ..], rest) = message.split_first_chunk::<14>()? else {
        return None;
    };
    let (random, rest) = rest.split_first_chunk().filter(|_| number == wanted_number)?;
    Some((Hello { random: *random, offers_psk: offers_psk(rest) == Some(true) }, rest))
}

/// Splits off a field that begins with its length.
fn field(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first()?;
    rest.split_at_checked(usize::from(*length))
}

fn offers_psk(mut rest: &[u8]) -> Option<bool> {
    for _session_id_and_cookie in 0..2 {
        rest = field(rest)?.1;
    }
    let (length, suites) = rest.split_first_chunk()?;
    let mut suites = suites.chunks(2).take(usize::from(u16::from_be_bytes(*length) / 2));
    Some(suites.any(|suite| suite == PSK_WITH_AES_128_CCM_8))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(content: u8, epoch: u8, body: &[u8]) -> Vec<u8> {
        [&[content, 0xfe, 0xfd, 0, epoch, 0, 0, 0, 0, 0, 0, 0, body.len() as u8], body].concat()
    }

    fn client_hello(suite: [u8; 2]) -> Vec<u8> {
        let head = [1, 0, 0, 42, 0, 0, 0, 0, 0, 0, 0, 42, 0xfe, 0xfd];
        record(HANDSHAKE, 0, &[&head[..], &[7; 32], &[0, 0, 0, 2], &suite, &[1, 0]].concat())
    }

    #[test]
    fn a_hello_shows_its_random_and_whether_it_offers_a_psk() {
        for (suite, offers_psk) in [(PSK_WITH_AES_128_CCM_8, true), ([0xc0, 0x2b], false)] {
            assert_eq!(
                classify(&client_hello(suite)),
                Some(Kind::Hello(Hello { random: [7; 32], offers_psk }))
            );
        }
    }

    #[test]
    fn a_cookie_is_found_on_its_way_out_and_back() {
        let request = [3, 0, 0, 5, 0, 0, 0, 0, 0, 0, 0, 5, 0xfe, 0xff, 2, 8, 9];
        assert_eq!(issued_cookie(&record(HANDSHAKE, 0, &request)), Some(&[8, 9][..]));
        let head = [1, 0, 0, 44, 0, 1, 0, 0, 0, 0, 0, 44, 0xfe, 0xfd];
        let rest = [0, 2, 8, 9, 0, 2, 0xc0, 0xa8, 1, 0];
        let second = record(HANDSHAKE, 0, &[&head[..], &[7; 32], &rest].concat());
        let hello = Hello { random: [7; 32], offers_psk: true };
        assert_eq!(second_hello(&second), Some((hello, &[8, 9][..])));
        assert_eq!(classify(&second), Some(Kind::Handshake));
        assert!(matches!(classify(FIRST_HELLO), Some(Kind::Hello(_))));
        assert_eq!((second_hello(FIRST_HELLO), issued_cookie(FIRST_HELLO)), (None, None));
    }

    #[test]
    fn unencrypted_data_cannot_hide_behind_another_record() {
        let protected = record(APPLICATION_DATA, 1, b"x");
        assert_eq!(classify(&protected), Some(Kind::Protected));
        assert_eq!(classify(&[protected, record(APPLICATION_DATA, 0, b"x")].concat()), None);
    }

    #[test]
    fn every_cut_is_rejected_and_no_changed_byte_panics() {
        let hello = client_hello(PSK_WITH_AES_128_CCM_8);
        for at in 0..hello.len() {
            assert_eq!(classify(&hello[..at]), None);
            let mut changed = hello.clone();
            for byte in 0..=u8::MAX {
                changed[at] = byte;
                let _ = (classify(&changed), second_hello(&changed), issued_cookie(&changed));
            }
        }
    }
}
