//! Text from standard input, as editors and PowerShell write it.

use std::io::Read;

use crate::failure::Failure;

/// Far more than a password or a shadow document takes.
const INPUT_BYTES_MAX: u64 = 1 << 20;

pub fn stdin_text() -> Result<String, Failure> {
    let mut bytes = Vec::new();
    let read = std::io::stdin().lock().take(INPUT_BYTES_MAX + 1).read_to_end(&mut bytes);
    read.map_err(|why| Failure::new(format!("cannot read standard input: {why}")))?;
    if bytes.len() as u64 > INPUT_BYTES_MAX {
        return Err(Failure::usage(format!("standard input exceeds {INPUT_BYTES_MAX} bytes")));
    }
    let text = outpost_security::text::decode(&bytes);
    text.map(String::from).map_err(|why| Failure::usage(format!("standard input: {why}")))
}
