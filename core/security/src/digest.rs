//! SHA-256 as text, for audit lines and random secrets.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};

/// The digest as `sha256sum` prints it.
pub fn sha256(bytes: impl AsRef<[u8]>) -> String {
    hex::encode(digest(&SHA256, bytes.as_ref()))
}

/// Whether a secret has this digest. The comparison takes constant time.
pub fn matches(digest: &str, secret: &str) -> bool {
    verify_slices_are_equal(digest.as_bytes(), sha256(secret).as_bytes()).is_ok()
}

/// A short digest that tells versions of a credential apart. It proves nothing.
pub fn fingerprint(bytes: &[u8]) -> u32 {
    u32::from_be_bytes(*digest(&SHA256, bytes).as_ref().first_chunk().expect("it has 32 bytes"))
}
