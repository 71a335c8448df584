//! An entry of the history as the service records it, and its bytes. Its texts are borrowed, so a write allocates little.

use std::borrow::Cow;

use outpost_model::NodeId;

use super::{CHANGES_SHOWN_MAX, Change, Entry, UNKNOWN_NODE, What, aws_name};
use crate::wire::{Reader, WireError, Writer};

/// By their numbers in a row.
const WHATS: [What; 5] =
    [What::Written, What::WrittenApart, What::Deleted, What::Merged, What::Kept];

/// See [`Entry`].
#[derive(Debug)]
pub(crate) struct Record<'a> {
    pub at_ms: u64,
    pub version: u64,
    pub what: What,
    pub client: Option<&'a str>,
    pub from: Option<NodeId>,
    pub changes: Vec<Changed<'a>>,
    pub left_out: usize,
}

/// See [`Change`]. The path is that of a field.
#[derive(Debug)]
pub(crate) struct Changed<'a> {
    pub path: Cow<'a, str>,
    pub value: Option<Cow<'a, str>>,
    pub written_ms: u64,
    pub node: Option<NodeId>,
    pub replaced: Option<Cow<'a, str>>,
    pub conflict: bool,
}

impl<'a> Record<'a> {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Writer(Vec::with_capacity(256));
        out.varint(self.at_ms);
        out.varint(self.version);
        out.byte(WHATS.iter().position(|it| *it == self.what).unwrap_or(0) as u8);
        out.optional(self.client.map(str::as_bytes));
        write_node(&mut out, self.from);
        out.varint(self.left_out as u64);
        out.varint(self.changes.len() as u64);
        for change in &self.changes {
            out.bytes(change.path.as_bytes());
            out.optional(change.value.as_deref().map(str::as_bytes));
            out.varint(change.written_ms ^ self.at_ms);
            write_node(&mut out, change.node);
            out.optional(change.replaced.as_deref().map(str::as_bytes));
            out.byte(change.conflict.into());
        }
        out.0
    }

    pub fn decode(body: &'a [u8]) -> Result<Self, WireError> {
        let from = &mut Reader::new(body);
        let mut record = Self {
            at_ms: from.varint()?,
            version: from.varint()?,
            what: *WHATS.get(usize::from(from.byte()?)).ok_or(WireError::Range("kind of entry"))?,
            client: read_text(from)?,
            from: read_node(from)?,
            left_out: from.varint()? as usize,
            changes: Vec::new(),
        };
        for _ in 0..from.count(CHANGES_SHOWN_MAX, size_of::<Changed<'_>>())? {
            record.changes.push(Changed {
                path: from.text(body.len())?.into(),
                value: read_text(from)?.map(Into::into),
                written_ms: from.varint()? ^ record.at_ms,
                node: read_node(from)?,
                replaced: read_text(from)?.map(Into::into),
                conflict: from.flag()?,
            });
        }
        from.end().map(|()| record)
    }

    pub fn into_entry(self) -> Entry {
        let change = |it: Changed<'_>| Change {
            path: aws_name(&it.path),
            value: it.value.map(Cow::into_owned),
            written_ms: it.written_ms,
            node: it.node.map_or_else(|| UNKNOWN_NODE.to_owned(), |node| node.to_string()),
            replaced: it.replaced.map(Cow::into_owned),
            conflict: it.conflict,
        };
        Entry {
            at_ms: self.at_ms,
            version: self.version,
            what: self.what,
            client: self.client.map(str::to_owned),
            from: self.from.map(|node| node.to_string()),
            changes: self.changes.into_iter().map(change).collect(),
            left_out: self.left_out,
        }
    }
}

fn write_node(out: &mut Writer, node: Option<NodeId>) {
    out.byte(node.is_some().into());
    node.into_iter().for_each(|node| out.u64(node.0));
}

fn read_node(from: &mut Reader<'_>) -> Result<Option<NodeId>, WireError> {
    from.flag()?.then(|| from.node()).transpose()
}

fn read_text<'a>(from: &mut Reader<'a>) -> Result<Option<&'a str>, WireError> {
    let bytes = from.optional(from.left())?;
    bytes.map(str::from_utf8).transpose().map_err(|_| WireError::Range("text"))
}

#[cfg(test)]
mod tests {
    use proptest::option::of;
    use proptest::prelude::*;
    use proptest::sample::Index;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn a_record_comes_back_whole_and_a_damaged_one_never_panics(
            (at_ms, version, from) in any::<(u64, u64, Option<u64>)>(),
            client in of(".{0,9}"),
            changes in prop::collection::vec((".{0,9}", of(".{0,9}"), any::<(u64, bool)>()), 0..4),
            (place, byte) in any::<(Index, u8)>(),
        ) {
            let from = from.map(NodeId);
            let changes = changes.into_iter().map(|(path, value, (written_ms, conflict))| Changed {
                path: path.into(),
                value: value.clone().filter(|_| conflict).map(Into::into),
                replaced: value.map(Into::into),
                written_ms,
                node: from,
                conflict,
            });
            let client = client.as_deref();
            let changes = changes.collect();
            let record = Record { at_ms, version, what: What::Merged, client, from, changes, left_out: 3 };
            let mut body = record.encode();
            prop_assert_eq!(format!("{:?}", Record::decode(&body).unwrap()), format!("{record:?}"));
            let place = place.index(body.len());
            prop_assert!(Record::decode(&body[..place]).is_err());
            body[place] = byte;
            _ = Record::decode(&body).map(Record::into_entry);
        }
    }
}
