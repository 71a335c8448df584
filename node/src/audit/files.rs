//! Reads the files of an audit chain. A file is named after its first line: `acts-000000000001.jsonl`.

use std::path::{Path, PathBuf};
use std::{fs, io};

use outpost_security::audit::{Head, Line, Report, Verifier};

use super::Chain;

#[derive(Debug, Clone)]
pub struct Segment {
    pub first_seq: u64,
    pub path: PathBuf,
    pub bytes: u64,
}

/// The files of a chain, oldest first.
pub fn segments(folder: &Path, chain: Chain) -> io::Result<Vec<Segment>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let prefix = format!("{chain}-");
    let number = |name: &str| name.strip_prefix(&prefix)?.strip_suffix(".jsonl")?.parse().ok();
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry?;
        if let Some(first_seq) = entry.file_name().to_str().and_then(number) {
            found.push(Segment { first_seq, path: entry.path(), bytes: entry.metadata()?.len() });
        }
    }
    found.sort_by_key(|segment| segment.first_seq);
    Ok(found)
}

/// Checks a chain. The line of each head must be in it.
pub fn verify(folder: &Path, chain: Chain, heads: Vec<Head>) -> io::Result<Report> {
    let mut verifier = Verifier::new(heads);
    for Segment { path, .. } in segments(folder, chain)? {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        for (index, line) in lines(&fs::read(&path)?).enumerate() {
            verifier.line(&name, index + 1, line);
        }
    }
    Ok(verifier.finish())
}

/// Lines with a `seq` below `before`, newest first.
pub fn page(folder: &Path, chain: Chain, before: u64, limit: usize) -> io::Result<Vec<Line>> {
    let mut found = Vec::new();
    for segment in segments(folder, chain)?.iter().rev() {
        if segment.first_seq < before && found.len() < limit {
            let text = fs::read(&segment.path)?;
            let older = lines(&text).rev().filter_map(Line::parse).filter(|line| line.seq < before);
            found.extend(older.take(limit - found.len()));
        }
    }
    Ok(found)
}

pub(super) fn path(folder: &Path, chain: Chain, first_seq: u64) -> PathBuf {
    folder.join(format!("{chain}-{first_seq:012}.jsonl"))
}

pub(super) fn lines(text: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    text.split_inclusive(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\n").unwrap_or(line))
}
