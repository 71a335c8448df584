//! Reads the key files with which operators sign firmware and modules.

use std::path::Path;

use outpost_release::{PublicKey, SigningKey};
use outpost_system::files::{self, FileError};

const OTHER_TYPE: &str = "a key in it has another type; make a pair with `outpost firmware keygen`";

pub fn read_private(path: &Path) -> Result<SigningKey, FileError> {
    let key = SigningKey::from_der(files::private_key(path)?.secret_der());
    key.ok_or_else(|| FileError::content(path, "Ed25519 key", OTHER_TYPE))
}

/// At least one key.
pub fn read_public(path: &Path) -> Result<Vec<PublicKey>, FileError> {
    let wrong = |why| FileError::content(path, "list of public Ed25519 keys", why);
    if files::private_key(path).is_ok() {
        return Err(wrong(
            "it has a private key; remove that from the node, and use the .pub file",
        ));
    }
    let keys: Option<_> =
        files::public_keys(path)?.iter().map(|der| PublicKey::from_der(der)).collect();
    keys.ok_or_else(|| wrong(OTHER_TYPE))
}
