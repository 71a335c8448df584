//! The client certificate in a header of the PROXY protocol, version 2 (§2.2.6 of its specification).
//!
//! ```text
//!  0x20 | length (2) | client | verify (4) | … 0x22 | length (2) | common name …
//! ```

const SSL: u8 = 0x20;
const COMMON_NAME: u8 = 0x22;
const OVER_TLS: u8 = 0x01;
/// The client has shown a certificate in this connection, or earlier in its resumed TLS session.
const WITH_CERTIFICATE: u8 = 0x02 | 0x04;

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTlv {
    #[error("one of its TLVs is cut off")]
    Cut,
    #[error("the proxy could not verify the client's certificate")]
    Unverified,
}

/// The common name of a certificate that the proxy has verified, empty if there is no usable one. `None`: no certificate.
pub fn certified_name(tlvs: &[u8]) -> Result<Option<String>, InvalidTlv> {
    let Some(ssl) = find(tlvs, SSL)? else { return Ok(None) };
    let (&[client, ref verify @ ..], inner) =
        ssl.split_first_chunk::<5>().ok_or(InvalidTlv::Cut)?;
    // HAProxy also sends a `verify` of zero for a client without a certificate.
    if client & OVER_TLS == 0 || client & WITH_CERTIFICATE == 0 {
        return Ok(None);
    }
    if *verify != [0; 4] {
        return Err(InvalidTlv::Unverified);
    }
    let name = find(inner, COMMON_NAME)?.and_then(|name| str::from_utf8(name).ok());
    Ok(Some(name.and_then(crate::subject::usable).unwrap_or_default()))
}

fn find(mut tlvs: &[u8], wanted: u8) -> Result<Option<&[u8]>, InvalidTlv> {
    while !tlvs.is_empty() {
        let (&[kind, high, low], rest) = tlvs.split_first_chunk::<3>().ok_or(InvalidTlv::Cut)?;
        let (value, rest) =
            rest.split_at_checked(u16::from_be_bytes([high, low]).into()).ok_or(InvalidTlv::Cut)?;
        if kind == wanted {
            return Ok(Some(value));
        }
        tlvs = rest;
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_and_verified_certificate_gives_a_name() {
        let good = *b"\x04\0\0\x20\0\x0c\x07\0\0\0\0\x22\0\x04lamp";
        let with = |at: usize, byte| {
            let mut tlvs = good;
            tlvs[at] = byte;
            certified_name(&tlvs)
        };
        assert_eq!(with(6, 5), Ok(Some("lamp".into())), "a resumed session");
        assert_eq!([with(6, 1), with(6, 6)], [Ok(None), Ok(None)]);
        assert_eq!(with(10, 21), Err(InvalidTlv::Unverified));
        assert_eq!(with(13, 5), Err(InvalidTlv::Cut));
        for byte in [0, b'\n', 0xff] {
            assert_eq!(with(15, byte), Ok(Some(String::new())));
        }
        for end in 4..good.len() {
            assert_eq!(certified_name(&good[..end]), Err(InvalidTlv::Cut));
        }
    }
}
