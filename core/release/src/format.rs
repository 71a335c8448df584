//! Finds images that update clients would reject, from their first and last bytes.

/// Bytes from each end of a file that [`check`] needs. `cpio` pads to its block size.
pub const END_BYTES: u64 = 64 << 10;

const CPIO: &[u8] = b"07070";
const CPIO_HEADER_BYTES: usize = 110;
const SQUASHFS: &[u8] = b"hsqs";

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Flaw {
    /// May be intended, as in an encrypted bundle.
    #[error("does not begin like {0}")]
    Foreign(&'static str),
    #[error("is truncated: {0} is missing; copy or build it again")]
    Truncated(&'static str),
    #[error("does not have sw-description as its first file; SWUpdate needs that order")]
    Order,
}

pub fn check(name: &str, size: u64, head: &[u8], tail: &[u8]) -> Result<(), Flaw> {
    let require = |holds: bool, flaw| if holds { Ok(()) } else { Err(flaw) };
    match name.rsplit_once('.').unwrap_or_default().1 {
        "swu" => {
            require(head.starts_with(CPIO), Flaw::Foreign("an image for SWUpdate"))?;
            let has_trailer = tail.windows(10).any(|bytes| bytes == b"TRAILER!!!");
            require(has_trailer, Flaw::Truncated("the end of the cpio archive"))?;
            let first = head.get(CPIO_HEADER_BYTES..).unwrap_or_default();
            require(first.starts_with(b"sw-description\0"), Flaw::Order)
        }
        "raucb" => {
            require(head.starts_with(SQUASHFS), Flaw::Foreign("a RAUC bundle"))?;
            let signature_bytes = tail.last_chunk().map_or(0, |last| u64::from_be_bytes(*last));
            require(
                (1..size).contains(&signature_bytes),
                Flaw::Truncated("the signature at its end"),
            )
        }
        "zck" => require(head.starts_with(b"\0ZCK1"), Flaw::Foreign("a zchunk file")),
        _ => Ok(()),
    }
}
