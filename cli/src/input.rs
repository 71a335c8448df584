//! Text from standard input or a file, as editors and PowerShell write it.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use crate::failure::Failure;

/// Far more than a password, a shadow document or a rule takes.
const INPUT_BYTES_MAX: u64 = 1 << 20;

pub fn stdin_text() -> Result<String, Failure> {
    text_of(std::io::stdin().lock(), "standard input")
}

pub fn file_text(path: &Path) -> Result<String, Failure> {
    let name = path.display().to_string();
    let file =
        File::open(path).map_err(|why| Failure::new(format!("cannot read {name}: {why}")))?;
    text_of(file, &name)
}

fn text_of(input: impl Read, name: &str) -> Result<String, Failure> {
    let mut bytes = Vec::new();
    let read = input.take(INPUT_BYTES_MAX + 1).read_to_end(&mut bytes);
    read.map_err(|why| Failure::new(format!("cannot read {name}: {why}")))?;
    if bytes.len() as u64 > INPUT_BYTES_MAX {
        return Err(Failure::usage(format!("{name} exceeds {INPUT_BYTES_MAX} bytes")));
    }
    let text = outpost_security::text::decode(&bytes);
    text.map(String::from).map_err(|why| Failure::usage(format!("{name}: {why}")))
}
