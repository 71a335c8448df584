//! The token of `listen.http.token_file`. A changed file counts at once, and a damaged one changes nothing.

use std::path::{Path, PathBuf};

use outpost_security::digest;
use tracing::warn;

use crate::config::{TOKEN_CHARS_MIN, first_line};
use crate::system::clock;

const READ_INTERVAL_MS: u64 = 250;

#[derive(Default)]
pub(super) struct TokenFile {
    file: PathBuf,
    sha256: Option<String>,
    read_ms: u64,
    is_damaged: bool,
}

impl TokenFile {
    pub fn matches(&mut self, file: &Path, token: &str) -> bool {
        if self.file != file || clock::now().mono_ms >= self.read_ms + READ_INTERVAL_MS {
            let fault = self.load(file).err();
            if let Some(why) = fault.as_ref().filter(|_| !self.is_damaged) {
                warn!("listen.http.token_file: ignoring the content of {}: {why}", file.display());
            }
            self.is_damaged = fault.is_some();
        }
        self.sha256.as_ref().is_some_and(|sha256| digest::matches(sha256, token))
    }

    pub fn load(&mut self, file: &Path) -> Result<(), String> {
        if self.file != file {
            *self = Self { file: file.to_owned(), ..Self::default() };
        }
        self.read_ms = clock::now().mono_ms;
        let token = first_line(file).map_err(|cause| cause.to_string())?;
        if token.chars().count() < TOKEN_CHARS_MIN {
            return Err(format!("it has fewer than {TOKEN_CHARS_MIN} characters"));
        }
        self.sha256 = Some(digest::sha256(token));
        Ok(())
    }
}
