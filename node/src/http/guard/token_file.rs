//! A token in a file. A changed file counts at once, and a damaged one changes nothing.

use std::path::{Path, PathBuf};

use outpost_security::digest;
use tracing::warn;

use crate::config::{File, TOKEN_CHARS_MIN, check_whole, line_of};
use crate::system::replacements::Replacements;

#[derive(Default)]
pub(crate) struct TokenFile {
    file: PathBuf,
    sha256: Option<String>,
    text: String,
    is_damaged: bool,
    replacements: Replacements,
}

impl TokenFile {
    /// `key` is the name of the file in the configuration.
    pub fn matches(&mut self, key: &str, file: &Path, token: &str) -> bool {
        let fault = self.load(file).err();
        if let Some(why) = fault.as_ref().filter(|_| !self.is_damaged) {
            warn!("{key}: ignoring the content of {}: {why}", file.display());
        }
        self.is_damaged = fault.is_some();
        self.sha256.as_ref().is_some_and(|sha256| digest::matches(sha256, token))
    }

    pub fn load(&mut self, file: &Path) -> Result<(), String> {
        if self.file != file {
            *self = Self { file: file.to_owned(), ..Self::default() };
        }
        let (text, is_whole) = self.replacements.read(file, || File::read(file).text());
        let text = text?;
        if !is_whole {
            check_whole(&self.text, &text)?;
        }
        let token = line_of(&text, 0);
        if token.chars().count() < TOKEN_CHARS_MIN {
            return Err(format!("it has fewer than {TOKEN_CHARS_MIN} characters"));
        }
        self.sha256 = Some(digest::sha256(token));
        self.text = text;
        Ok(())
    }
}
