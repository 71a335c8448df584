//! Pre-shared keys in the format of mosquitto's `psk_file`: `identity:key` on each line, the key in hexadecimal.

use std::collections::BTreeMap;
use std::fmt;

/// RFC 4279, §5.3 asks clients to support identities and keys up to these lengths.
const IDENTITY_BYTES: usize = 128;
const KEY_BYTES: usize = 64;

/// A shorter key may be guessed from one recorded handshake.
const STRONG_KEY_BYTES: usize = 16;

#[derive(Default)]
pub struct PskTable(BTreeMap<Box<str>, Box<[u8]>>);

/// The error never quotes the line, which may hold a key.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {problem}; write IDENTITY:KEY, with a key from `openssl rand -hex 16`")]
pub struct PskError {
    line: usize,
    problem: &'static str,
}

impl PskTable {
    pub fn parse(text: &str) -> Result<Self, PskError> {
        let mut keys = BTreeMap::new();
        for (text, line) in text.lines().map(str::trim).zip(1..) {
            if text.is_empty() || text.starts_with('#') {
                continue;
            }
            let (identity, key) = entry(text).map_err(|problem| PskError { line, problem })?;
            if keys.insert(identity.into(), key).is_some() {
                return Err(PskError { line, problem: "an earlier line has the same identity" });
            }
        }
        Ok(Self(keys))
    }

    pub fn get(&self, identity: &str) -> Option<&[u8]> {
        self.0.get(identity).map(|key| &**key)
    }

    /// The first identity with a key below 16 bytes.
    pub fn first_weak(&self) -> Option<&str> {
        self.0.iter().find(|(_, key)| key.len() < STRONG_KEY_BYTES).map(|(identity, _)| &**identity)
    }
}

impl fmt::Debug for PskTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PskTable({} keys)", self.0.len())
    }
}

/// The last colon separates, because identities such as `urn:imei:1` have their own.
fn entry(line: &str) -> Result<(&str, Box<[u8]>), &'static str> {
    let (identity, key) = line.rsplit_once(':').ok_or("the colon is missing")?;
    let identity = identity.trim_end();
    if !(1..=IDENTITY_BYTES).contains(&identity.len()) || identity.contains(char::is_control) {
        return Err("the identity is not 1 to 128 bytes of text");
    }
    let digits: Option<Vec<_>> = key.trim_start().chars().map(|digit| digit.to_digit(16)).collect();
    match digits.ok_or("the key is not hexadecimal")?.as_chunks() {
        (pairs, []) if (1..=KEY_BYTES).contains(&pairs.len()) => {
            Ok((identity, pairs.iter().map(|[high, low]| (high << 4 | low) as u8).collect()))
        }
        _ => Err("the key is not an even number of 2 to 128 digits"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identities_keep_their_colons_and_keys_their_leading_zeros() {
        let table = PskTable::parse("# fleet\r\n\r\nurn:imei:1:00aB\r\n pump : ff \n").unwrap();
        assert_eq!(table.get("urn:imei:1"), Some(&[0, 0xab][..]));
        assert_eq!(table.get("pump"), Some(&[0xff][..]));
        assert_eq!(table.first_weak(), Some("pump"));
    }

    #[test]
    fn a_mistake_names_its_line_and_not_its_key() {
        for (line, words) in [
            ("secret", "colon"),
            ("b:secret", "hexadecimal"),
            ("b:abc", "even"),
            ("b:", "even"),
            (":00", "identity"),
            ("a:11", "same"),
        ] {
            let error = PskTable::parse(&format!("a:00\n{line}")).unwrap_err().to_string();
            assert!(
                error.starts_with("line 2:") && error.contains(words) && !error.contains("secret"),
                "{error}"
            );
        }
    }
}
