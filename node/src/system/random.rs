//! The node's only source of random numbers.

use std::hash::{BuildHasher, RandomState};

use base64ct::{Base64UrlUnpadded, Encoding};

/// An unpredictable number, from the operating system's entropy.
pub fn random_u64() -> u64 {
    RandomState::new().hash_one(std::process::id())
}

/// An unpredictable text of letters and digits, for a login.
pub fn nonce() -> String {
    let mut bytes = [0; 18];
    aws_lc_rs::rand::fill(&mut bytes).expect("the operating system has entropy");
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| char::from_digit(digit.into(), 16).expect("below 16")).collect()
}

/// 256 random bits in base64url, for a token or a key.
pub fn secret() -> String {
    let mut bytes = [0; 32];
    aws_lc_rs::rand::fill(&mut bytes).expect("the operating system has entropy");
    Base64UrlUnpadded::encode_string(&bytes)
}
