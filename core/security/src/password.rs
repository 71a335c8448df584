//! Passwords as Argon2 hashes (RFC 9106, PHC string format). The hashes of `mosquitto_passwd` are checked too:
//! `$7$` (PBKDF2 with SHA-512) and `$6$` (one round of SHA-512; not the `$6$` of crypt(3)).
//!
//! A check takes tens of milliseconds and megabytes on purpose: never run one on a shard.

use std::num::NonZeroU32;

use argon2::password_hash::phc::PasswordHash;
use argon2::password_hash::{self, CustomizedPasswordHasher, PasswordVerifier};
use argon2::{Argon2, Params};
use aws_lc_rs::{constant_time, digest, pbkdf2};
use base64ct::{Base64, Encoding};

/// Longest password that is checked. Higher: clients can make the node hash large inputs.
pub const PASSWORD_BYTES_MAX: usize = 1_024;

/// Highest memory cost of a stored hash, in KiB. Lower: hashes made elsewhere at a high cost are refused; higher: a
/// few logins at once exhaust a small gateway.
pub const MEMORY_KIB_MAX: u32 = 256 * 1_024;

/// Highest number of passes of a stored hash. Higher: one login takes seconds.
pub const PASSES_MAX: u32 = 32;

/// Highest number of iterations of a stored PBKDF2 hash. Higher: one login takes seconds.
pub const PBKDF2_ITERATIONS_MAX: u32 = 1_000_000;

/// Treat this as a refusal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PasswordError {
    #[error("the stored password is not an Argon2 string ($argon2id$…): {0}; it is not accepted")]
    Stored(password_hash::Error),
    #[error(
        "the stored password asks for {memory_kib} KiB and {passes} passes, above {MEMORY_KIB_MAX} KiB or {PASSES_MAX}; it is not accepted"
    )]
    TooCostly { memory_kib: u32, passes: u32 },
    #[error("the password is longer than {PASSWORD_BYTES_MAX} bytes; it was refused unseen")]
    TooLong,
    #[error("the password could not be hashed: {0}; it was refused")]
    Hash(password_hash::Error),
}

/// Whether `password` matches the hash `stored`. `Ok(false)`: wrong password.
pub fn verify(stored: &str, password: &[u8]) -> Result<bool, PasswordError> {
    if password.len() > PASSWORD_BYTES_MAX {
        return Err(PasswordError::TooLong);
    }
    if let Some((iterations, salt, hash)) = parse_pbkdf2(stored) {
        return Ok(
            pbkdf2::verify(pbkdf2::PBKDF2_HMAC_SHA512, iterations, &salt, password, &hash).is_ok()
        );
    }
    if let Some((salt, hash)) = parse_sha512(stored) {
        let found = digest::digest(&digest::SHA512, &[password, &salt].concat());
        return Ok(constant_time::verify_slices_are_equal(found.as_ref(), &hash).is_ok());
    }
    let stored = parse(stored)?;
    match Argon2::default().verify_password(password, &stored) {
        Ok(()) => Ok(true),
        Err(password_hash::Error::PasswordInvalid) => Ok(false),
        Err(error) => Err(PasswordError::Hash(error)),
    }
}

/// Checks the form and the cost of a hash.
pub fn check(stored: &str) -> Result<(), PasswordError> {
    if is_of_mosquitto(stored) { Ok(()) } else { parse(stored).map(drop) }
}

fn parse(stored: &str) -> Result<PasswordHash, PasswordError> {
    let stored = PasswordHash::new(stored)
        .map_err(|_| PasswordError::Stored(password_hash::Error::EncodingInvalid))?;
    if !stored.algorithm.as_str().starts_with("argon2") {
        return Err(PasswordError::Stored(password_hash::Error::Algorithm));
    }
    if stored.hash.is_none() || stored.salt.is_none() {
        return Err(PasswordError::Stored(password_hash::Error::EncodingInvalid));
    }
    let params = Params::try_from(&stored).map_err(PasswordError::Stored)?;
    if params.m_cost() > MEMORY_KIB_MAX || params.t_cost() > PASSES_MAX {
        return Err(PasswordError::TooCostly {
            memory_kib: params.m_cost(),
            passes: params.t_cost(),
        });
    }
    Ok(stored)
}

/// Whether a text has the form of a hash that [`verify`] takes.
pub fn is_hash(text: &str) -> bool {
    (text.starts_with("$argon2") && text.split('$').count() == 6) || is_of_mosquitto(text)
}

fn is_of_mosquitto(text: &str) -> bool {
    parse_pbkdf2(text).is_some() || parse_sha512(text).is_some()
}

/// Salt and hash of `$6$SALT$HASH`.
fn parse_sha512(text: &str) -> Option<(Vec<u8>, [u8; 64])> {
    salt_and_hash(text.strip_prefix("$6$")?)
}

fn salt_and_hash(text: &str) -> Option<(Vec<u8>, [u8; 64])> {
    let (salt, hash) = text.split_once('$')?;
    Some((Base64::decode_vec(salt).ok()?, Base64::decode_vec(hash).ok()?.try_into().ok()?))
}

/// Iterations, salt and hash of `$7$ITERATIONS$SALT$HASH`.
fn parse_pbkdf2(text: &str) -> Option<(NonZeroU32, Vec<u8>, [u8; 64])> {
    let (iterations, rest) = text.strip_prefix("$7$")?.split_once('$')?;
    let (salt, hash) = salt_and_hash(rest)?;
    let iterations = iterations.parse().ok().filter(|n| *n <= PBKDF2_ITERATIONS_MAX)?;
    Some((NonZeroU32::new(iterations)?, salt, hash))
}

/// Argon2id, 19 MiB, 2 passes. `salt`: 16 random bytes (8 to 48 are accepted), new for each
/// password.
pub fn hash(password: &[u8], salt: &[u8]) -> Result<String, PasswordError> {
    if password.len() > PASSWORD_BYTES_MAX {
        return Err(PasswordError::TooLong);
    }
    Argon2::default()
        .hash_password_customized(password, salt, None, None, Params::DEFAULT)
        .map(|made| made.to_string())
        .map_err(PasswordError::Hash)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_right_password_fits_and_a_wrong_one_does_not() {
        let stored = hash(b"correct horse", b"sixteen bytes ..").expect("within the limits");
        assert!(stored.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"), "{stored}");
        assert_eq!(verify(&stored, b"correct horse"), Ok(true));
        assert_eq!(verify(&stored, b"correct horsf"), Ok(false));
        assert_eq!(verify(&stored, b""), Ok(false));
    }

    #[test]
    fn a_string_made_by_the_reference_program_is_understood() {
        // phc-winner-argon2, test.c: version 0x13, t=2, m=2^16, p=1, "password", "somesalt".
        let stored = "$argon2id$v=19$m=65536,t=2,p=1$c29tZXNhbHQ$CTFhFdXPJO1aFaMaO6Mm5c8y7cJHAph8ArZWb2GRPPc";
        assert_eq!(verify(stored, b"password"), Ok(true));
        assert_eq!(verify(stored, b"differentpassword"), Ok(false));
    }

    #[test]
    fn both_hashes_of_mosquitto_passwd_are_understood() {
        for stored in [
            "$6$aYvl5GtNTSzEQgqt$OXKYz+dzOgER6ApYz470pmAow6BSMqTPkJbmVqyVhUiH8/xat/0ekyJRNAQuyQUS8tODIJob63fLX0FKUNh1EQ==",
            "$7$101$lJs3pMdRelMeYHe5$h+n2nXhdjXo4Zla3yM/MVBT3xDgXErdl/MUAxTkLKKB38UllCssOTS6uPm0LN3BKsyWe50zVOnDf6CGu6na3Bg==",
        ] {
            assert!(is_hash(stored) && check(stored).is_ok(), "{stored}");
            assert_eq!(verify(stored, b"secret"), Ok(true));
            assert_eq!(verify(stored, b"secreT"), Ok(false));
            assert_eq!(verify(stored, b""), Ok(false));
            assert!(!is_hash(&stored[..stored.len() - 4]), "a hash that was cut off");
        }
    }

    #[test]
    fn an_invalid_argon2_string_admits_no_password() {
        for stored in [
            "",
            "secret",
            "$",
            "$6$$",
            "$6$saltsalt$TVLlQcbpFVof5W3Yz4DTP6gRstiNuHwwTt6GLc1E5n0U0aDehy0S5knV8wiOQSpT0Y77vwPZN.Pq.H91p5hVO1",
            "$2b$12$abcdefghijklmnopqrstuu",
            "$argon2id$v=19$m=19456,t=2,p=1",
            "$scrypt$ln=16$c29tZXNhbHQ",
        ] {
            assert!(
                matches!(verify(stored, b"secret"), Err(PasswordError::Stored(_))),
                "{stored:?}"
            );
        }
    }

    #[test]
    fn a_string_that_asks_for_gigabytes_is_refused_before_any_is_taken() {
        let stored = "$argon2id$v=19$m=4294967295,t=2,p=1$c29tZXNhbHQ$CTFhFdXPJO1aFaMaO6Mm5c8y7cJHAph8ArZWb2GRPPc";
        assert_eq!(
            verify(stored, b"x"),
            Err(PasswordError::TooCostly { memory_kib: u32::MAX, passes: 2 })
        );
        assert_eq!(verify(stored, &[b'x'; 1_025]), Err(PasswordError::TooLong));
    }
}
