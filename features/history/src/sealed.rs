//! A file of messages: a log, rewritten by topic. A query reads only the chunks with its topics.
//!
//! ```text
//!  magic │ chunk │ chunk │ … │ index: gaps, and the length and the sources of each chunk │ length of the index
//! ```

use std::collections::BTreeMap;
use std::io;

use crate::bytes::{self, Effort, MAGIC, Put as _, Reader};
use crate::files::{File, Folder};
use crate::gaps::{self, Gap};
use crate::source::{Entry, Source, Visitor};
use crate::tracks::{Packer, Unpacker};

/// Payloads after which a chunk ends. Lower: deflate finds less to share; higher: a plot inflates more foreign topics.
const CHUNK_BYTES: usize = 128 << 10;

/// Collects all messages by source.
#[derive(Default)]
pub(crate) struct Everything(pub BTreeMap<Source, Vec<Entry>>);

/// Wants no message, for a reader of the gaps alone.
pub(crate) struct Nothing;

pub(crate) struct Index<'a> {
    gaps: Vec<Gap>,
    chunks: Vec<Chunk<'a>>,
}

struct Chunk<'a> {
    length: usize,
    first_topic: &'a str,
    /// Decoded only if the chunk may be wanted, because a large fleet has a long index.
    sources: Reader<'a>,
}

impl Visitor for Everything {
    fn wants(&mut self, _: &Source) -> bool {
        true
    }

    fn visit(&mut self, source: &Source, mut entries: Vec<Entry>) {
        match self.0.get_mut(source) {
            Some(earlier) => earlier.append(&mut entries),
            None => _ = self.0.insert(source.clone(), entries),
        }
    }
}

impl Visitor for Nothing {
    fn wants_range(&self, _: &str, _: Option<&str>) -> bool {
        false
    }

    fn wants(&mut self, _: &Source) -> bool {
        false
    }

    fn visit(&mut self, _: &Source, _: Vec<Entry>) {}
}

pub(crate) fn write(messages: &Everything, gaps: &[Gap], effort: Effort) -> Vec<u8> {
    let mut file = MAGIC.to_vec();
    let mut index = Vec::new();
    gaps::write(gaps, &mut index);
    let mut tracks = messages.0.iter().peekable();
    while tracks.peek().is_some() {
        let mut packer = Packer::default();
        let mut sources = Vec::new();
        let mut payload_bytes = 0;
        while let Some((source, entries)) = tracks.next_if(|_| payload_bytes < CHUNK_BYTES) {
            packer.add(entries);
            source.write(&mut sources);
            payload_bytes += entries.iter().map(|entry| entry.payload.len() + 1).sum::<usize>();
        }
        let chunk = bytes::frame(&packer.finish(&[], effort));
        index.put(chunk.len() as u64);
        index.put_bytes(&sources);
        file.extend(chunk);
    }
    let index = bytes::frame(&bytes::deflate(&[&index], Effort::Thorough));
    file.extend(&index);
    file.extend((index.len() as u32).to_le_bytes());
    file
}

/// Visits the wanted messages, and returns the file's gaps. Checksums come first, so a damaged file visits nothing.
pub(crate) fn read(
    folder: &dyn Folder,
    file: &File,
    visitor: &mut dyn Visitor,
) -> io::Result<Vec<Gap>> {
    let damaged = || io::Error::other("its checksum or its format is wrong");
    let name = file.name();
    let frame_at = |at: u64, length: usize| {
        let is_inside = at.saturating_add(length as u64) <= file.bytes;
        let frame = folder.read(&name, at, is_inside.then_some(length).ok_or_else(damaged)?)?;
        bytes::take_frame(&mut &frame[..]).map(<[u8]>::to_vec).ok_or_else(damaged)
    };
    let end = file.bytes.checked_sub(4).ok_or_else(damaged)?;
    let length = folder.read(&name, end, 4)?.try_into().map_err(|_| damaged())?;
    let length = u32::from_le_bytes(length);
    let index = frame_at(end.checked_sub(length.into()).ok_or_else(damaged)?, length as usize)?;
    let inflated = bytes::inflate(&index).ok_or_else(damaged)?;
    let index = Index::read(&inflated).ok_or_else(damaged)?;
    let mut wanted = Vec::new();
    let mut at = MAGIC.len() as u64;
    for (place, chunk) in index.chunks.iter().enumerate() {
        let next_topic = index.chunks.get(place + 1).map(|next| next.first_topic);
        if visitor.wants_range(chunk.first_topic, next_topic) {
            let mut sources = chunk.sources().ok_or_else(damaged)?;
            if let Some(last) = sources.iter().rposition(|source| visitor.wants(source)) {
                sources.truncate(last + 1);
                wanted.push((frame_at(at, chunk.length)?, sources));
            }
        }
        at = at.saturating_add(chunk.length as u64);
    }
    for (chunk, sources) in wanted {
        // The earlier chunks may have filled a page.
        if !visitor.wants_range(&sources[0].topic, None) {
            break;
        }
        let chunk = bytes::inflate(&chunk).ok_or_else(damaged)?;
        let (_, mut tracks) = Unpacker::new(&chunk).ok_or_else(damaged)?;
        for source in &sources {
            let entries = tracks.next_track(visitor.wants(source)).ok_or_else(damaged)?;
            if !entries.is_empty() {
                visitor.visit(source, entries);
            }
        }
    }
    Ok(index.gaps)
}

impl<'a> Index<'a> {
    pub fn read(inflated: &'a [u8]) -> Option<Self> {
        let [mut from] = Reader(inflated).sections()?;
        let mut index = Self { gaps: gaps::read(&mut from)?, chunks: Vec::new() };
        while !from.0.is_empty() {
            let length = from.count()?;
            let sources = Reader(from.bytes()?);
            let first_topic = Reader(sources.0).text()?;
            index.chunks.push(Chunk { length, first_topic, sources });
        }
        Some(index)
    }
}

impl Chunk<'_> {
    fn sources(&self) -> Option<Vec<Source>> {
        let mut list = self.sources;
        let mut sources = Vec::new();
        while !list.0.is_empty() {
            sources.push(Source::read(&mut list)?);
        }
        Some(sources)
    }
}
