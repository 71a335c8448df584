//! Ed25519 keys of operators, in the encodings of RFC 8410.

use std::fmt;

use aws_lc_rs::signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey};
use base64ct::{Base64, Encoding};

use crate::Digest;

/// The DER of a `SubjectPublicKeyInfo` up to the key.
const SPKI_PREFIX: &[u8] = b"\x30\x2a\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";

pub struct SigningKey(Ed25519KeyPair);

/// Displayed as its fingerprint: the first 16 digits of the SHA-256 of its DER.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PublicKey(pub [u8; 32]);

impl SigningKey {
    pub fn from_seed(seed: &[u8; 32]) -> Self {
        Self(Ed25519KeyPair::from_seed_unchecked(seed).expect("any 32 bytes are a seed"))
    }

    /// `None` unless `der` is an Ed25519 key in PKCS #8.
    pub fn from_der(der: &[u8]) -> Option<Self> {
        Ed25519KeyPair::from_pkcs8(der).ok().map(Self)
    }

    pub fn to_pem(&self) -> String {
        pem("PRIVATE KEY", self.0.to_pkcs8v1().expect("a valid key").as_ref())
    }

    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.public_key().as_ref().try_into().expect("a key has 32 bytes"))
    }

    pub fn sign(&self, message: &[u8]) -> [u8; 64] {
        self.0.sign(message).as_ref().try_into().expect("a signature has 64 bytes")
    }
}

impl PublicKey {
    /// `None` unless `der` is the `SubjectPublicKeyInfo` of an Ed25519 key.
    pub fn from_der(der: &[u8]) -> Option<Self> {
        der.strip_prefix(SPKI_PREFIX)?.try_into().ok().map(Self)
    }

    pub fn to_pem(self) -> String {
        pem("PUBLIC KEY", &self.to_der())
    }

    pub fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        UnparsedPublicKey::new(&ED25519, self.0).verify(message, signature).is_ok()
    }

    fn to_der(self) -> Vec<u8> {
        [SPKI_PREFIX, &self.0].concat()
    }
}

impl fmt::Display for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Digest::of(&self.to_der()).to_string()[..16])
    }
}

/// Both kinds of keys fit one line.
fn pem(label: &str, der: &[u8]) -> String {
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", Base64::encode_string(der))
}
