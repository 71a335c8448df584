//! The history of releases up to 0.3, which have a row of JSON for each entry. A start moves these entries into blocks.

use serde::Deserialize;

use crate::fields::SEPARATOR;
use crate::history::{CHANGES_SHOWN_MAX, Change, Changed, Entry, Record};
use crate::key::ShadowKey;
use crate::wire::WireError;

pub(crate) const ROW_ENTRY: u8 = b'h';

#[derive(Deserialize)]
struct Row {
    thing: String,
    name: Option<String>,
    #[serde(flatten)]
    entry: Entry,
}

/// The shadow of a row, and the body of its entry.
pub(crate) fn read_entry(row: &[u8]) -> Result<(ShadowKey, Vec<u8>), WireError> {
    let Row { thing, name, entry } =
        serde_json::from_slice(row).map_err(|_| WireError::Range("entry of the history"))?;
    let record = Record {
        at_ms: entry.at_ms,
        version: entry.version,
        what: entry.what,
        client: entry.client.as_deref(),
        from: entry.from.as_ref().and_then(|node| node.parse().ok()),
        changes: entry.changes.iter().take(CHANGES_SHOWN_MAX).map(changed).collect(),
        left_out: entry.left_out,
    };
    Ok((ShadowKey { thing, name }, record.encode()))
}

fn changed(change: &Change) -> Changed<'_> {
    let is_desired = change.path.first().is_some_and(|section| section == "desired");
    let mut path = if is_desired { "d" } else { "r" }.to_owned();
    for key in change.path.iter().skip(1) {
        path.push(SEPARATOR);
        path.push_str(key);
    }
    Changed {
        path: path.into(),
        value: change.value.as_deref().map(Into::into),
        written_ms: change.written_ms,
        node: change.node.parse().ok(),
        replaced: change.replaced.as_deref().map(Into::into),
        conflict: change.conflict,
    }
}
