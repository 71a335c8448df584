//! A file with further headers for requests to another server.

use std::path::Path;

use outpost_telemetry::otlp;

pub(crate) fn read_headers(file: &Path) -> Result<Vec<(String, String)>, String> {
    let text = outpost_system::files::read_text(file)
        .map_err(|why| format!("cannot read {}: {why}", file.display()))?;
    let headers = otlp::headers(&text)
        .map_err(|line| format!("{}:{line}: expected `Name: value` in ASCII", file.display()))?;
    Ok(headers.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect())
}
