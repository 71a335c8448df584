//! The compact form of a signed token (RFC 7515, §7.1).

use std::fmt;

use base64ct::{Base64UrlUnpadded, Encoding};
use serde::Deserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde_json::{Map, Value};

use super::JwtError;

/// Longest JSON Web Token. Lower: tokens with many groups are refused; higher: strangers make the node parse more.
pub const JWT_BYTES_MAX: usize = 16 << 10;

/// Header parameters that bring a key or change the meaning of the payload.
const REFUSED: [&str; 8] = ["jku", "jwk", "x5u", "crit", "b64", "zip", "enc", "cty"];

/// A parsed token. Nothing in it is verified yet.
pub struct Token<'a> {
    pub(super) algorithm: String,
    pub(super) key_id: Option<String>,
    pub(super) claims: Map<String, Value>,
    pub(super) signed: &'a str,
    pub(super) signature: &'a str,
}

/// Whether a password is meant as a token: three parts, of which the first begins a JSON object.
pub fn has_token_form(bytes: &[u8]) -> bool {
    matches!(bytes, [b'e', b'y' | b'w', ..])
        && bytes.len() > 40
        && bytes.split(|byte| *byte == b'.').count() == 3
}

impl<'a> Token<'a> {
    pub fn parse(bytes: &'a [u8]) -> Result<Self, JwtError> {
        if bytes.len() > JWT_BYTES_MAX {
            return Err(JwtError::TooLarge);
        }
        let text = std::str::from_utf8(bytes.trim_ascii_end()).map_err(|_| JwtError::Malformed)?;
        let (signed, signature) = text.rsplit_once('.').ok_or(JwtError::Malformed)?;
        let (header, claims) = signed.split_once('.').ok_or(JwtError::Malformed)?;
        let header = object(header).ok_or(JwtError::Malformed)?;
        if REFUSED.iter().any(|name| header.contains_key(*name)) {
            return Err(JwtError::Header);
        }
        let field = |name| {
            header.get(name).map(|value| value.as_str().ok_or(JwtError::Malformed)).transpose()
        };
        if !field("typ")?.is_none_or(is_access_type) {
            return Err(JwtError::Type);
        }
        Ok(Self {
            algorithm: field("alg")?.ok_or(JwtError::Malformed)?.to_owned(),
            key_id: field("kid")?.map(str::to_owned),
            claims: object(claims).ok_or(JwtError::Malformed)?,
            signed,
            signature,
        })
    }

    /// All claims. They count only after [`Token::verify`].
    pub fn into_claims(self) -> Map<String, Value> {
        self.claims
    }

    /// The claimed issuer, for choosing the keys.
    pub fn issuer(&self) -> Option<&str> {
        self.claims.get("iss")?.as_str()
    }
}

fn is_access_type(typ: &str) -> bool {
    let typ = typ.to_ascii_lowercase();
    matches!(typ.strip_prefix("application/").unwrap_or(&typ), "jwt" | "at+jwt")
}

fn object(part: &str) -> Option<Map<String, Value>> {
    let json = Base64UrlUnpadded::decode_vec(part).ok()?;
    let mut parser = serde_json::Deserializer::from_slice(&json);
    let object = parser.deserialize_map(UniqueNames).ok()?;
    parser.end().ok().map(|()| object)
}

/// Refuses a repeated name, which issuer and node might read differently.
struct UniqueNames;

impl<'de> Visitor<'de> for UniqueNames {
    type Value = Map<String, Value>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Self::Value, A::Error> {
        let mut object = Map::new();
        while let Some((name, value)) = members.next_entry()? {
            if object.insert(name, value).is_some() {
                return Err(A::Error::custom("a repeated name"));
            }
        }
        Ok(object)
    }
}
