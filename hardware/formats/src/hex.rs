//! Bytes as hexadecimal text.

use std::fmt::Write;

/// Decodes pairs of digits. White space and colons may stand between pairs.
pub fn decode(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let words = text.split(|c: char| c.is_whitespace() || c == ':');
    let pairs = words.flat_map(|word| word.as_bytes().chunks(2));
    pairs.map(|pair| Some((digit(&pair[0])? << 4 | digit(pair.get(1)?)?) as u8)).collect()
}

pub fn encode(bytes: &[u8]) -> String {
    let mut text = String::new();
    bytes.iter().for_each(|byte| _ = write!(text, "{byte:02x}"));
    text
}
