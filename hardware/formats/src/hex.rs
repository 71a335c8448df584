//! Bytes as hexadecimal text.

pub use hex::encode;

/// Decodes pairs of digits. White space and colons may stand between pairs.
pub fn decode(text: &str) -> Option<Vec<u8>> {
    let words = text.split(|c: char| c.is_whitespace() || c == ':');
    words.map(|word| hex::decode(word).ok()).collect::<Option<Vec<_>>>().map(|all| all.concat())
}
