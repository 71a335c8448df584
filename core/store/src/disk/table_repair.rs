//! Repairs a table in place: sound blocks stay, and no additional space is needed.
//!
//! ```text
//!  block  ?????  block  block  index  filter  description  contents
//!  block  gap    block  block  index  description  contents
//! ```
//! A gap is filled with blocks of one deletion each, for a neighbouring key, because the engine reads the blocks in
//! sequence. The index and everything behind it are rewritten from the sound blocks; the optional filter is omitted.
//! A crash leaves a table without a table of contents, and the next start repeats the repair.
//!
//! ```text
//! block   = "LSM" 3 type:u8 checksum:u128 stored:u32 plain:u32 checksum of these:u32  stored bytes
//! data    = rows 255 zeros? places of rows  trailer
//! trailer = interval:u8 width:u8 count:u32 position of the places:u32 ...              31 bytes
//! ```

use std::{
    fs::{File, OpenOptions},
    io,
    ops::Range,
    os::unix::fs::FileExt as _,
    path::Path,
    time::UNIX_EPOCH,
};

use lsm_tree::{
    CompressionType, InternalValue, Slice, ValueType,
    coding::{Decode as _, Encode as _},
    table::{
        Block, BlockHandle, BlockOffset, DataBlock, IndexBlock, KeyedBlockHandle,
        block::{BlockType, Header, decoder::ParsedItem as _},
    },
};
use xxhash_rust::xxh3::xxh3_128;

use super::archive::{self, Sections};
use super::filler_block;

const MAGIC: &[u8] = b"LSM\x03";

/// Read size in the search for the next sound block.
const SEARCH_BYTES: usize = 64 * 1024;

/// A longer gap gets several blocks, as each is held in memory when it is read.
const GAP_BYTES_MAX: u64 = 1024 * 1024;

pub(super) struct Repaired {
    /// Ranges with lost rows.
    pub(super) gaps: u64,
    /// No row was sound: the file is unchanged and unusable.
    pub(super) is_empty: bool,
}

enum Found {
    Sound(BlockType, Header),
    /// A damaged block of this length.
    Damaged(u64),
    Nothing,
}

/// Positions of the sound blocks with rows.
struct Blocks {
    places: Vec<Range<u64>>,
    gaps: Vec<Range<u64>>,
    compression: CompressionType,
}

/// Properties of the rows, for the table's description.
struct Rows {
    index: Vec<KeyedBlockHandle>,
    first: Slice,
    last: Slice,
    count: u64,
    keys: u64,
    deleted: u64,
    plain_bytes: u64,
    oldest: u64,
    newest: u64,
    /// Sound blocks dropped because the gap before them is too short for a key.
    left_out: u64,
}

/// `keep` gets the damaged parts before they are overwritten. Repeatable after an error.
pub(super) fn repair(
    path: &Path,
    id: u64,
    keep: &mut dyn FnMut(u64, &[u8]),
) -> lsm_tree::Result<Repaired> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let blocks = Blocks::find(&file)?;
    let gaps = blocks.gaps.len() as u64;
    if blocks.places.is_empty() {
        return Ok(Repaired { gaps, is_empty: true });
    }
    for gap in &blocks.gaps {
        let mut bytes = vec![0; (gap.end - gap.start).min(GAP_BYTES_MAX) as usize];
        file.read_exact_at(&mut bytes, gap.start)?;
        keep(gap.start, &bytes);
    }
    // The table of contents marks a table as complete, so it is destroyed first.
    file.set_len(file.metadata()?.len() - 1)?;
    file.sync_all()?;
    let rows = Rows::read(&file, &blocks)?;
    let gaps = gaps + rows.left_out;
    if rows.index.is_empty() {
        return Ok(Repaired { gaps, is_empty: true });
    }
    let tail = rows.tail(id, blocks.compression)?;
    file.write_all_at(&tail, rows.end())?;
    file.set_len(rows.end() + tail.len() as u64)?;
    file.sync_all()?;
    Ok(Repaired { gaps, is_empty: false })
}

impl Blocks {
    fn find(file: &File) -> io::Result<Self> {
        let length = file.metadata()?.len();
        let mut places: Vec<Range<u64>> = Vec::new();
        let mut gaps: Vec<Range<u64>> = Vec::new();
        let mut at = 0;
        let mut is_packed = false;
        while at < length {
            let next = match look(file, at)? {
                Found::Sound(BlockType::Data, header) => {
                    is_packed |= header.data_length != header.uncompressed_length;
                    let next = at + size(&header);
                    places.push(at..next);
                    at = next;
                    continue;
                }
                Found::Sound(..) => break, // the index: no rows follow
                Found::Damaged(length) => at + length,
                Found::Nothing => search(file, at + 1, length)?,
            };
            match gaps.last_mut().filter(|gap| gap.end == at) {
                Some(gap) => gap.end = next,
                None => gaps.push(at..next),
            }
            at = next;
        }
        let compression = if is_packed { CompressionType::Lz4 } else { CompressionType::None };
        Ok(Self { places, gaps, compression })
    }
}

fn size(header: &Header) -> u64 {
    Header::serialized_len() as u64 + u64::from(header.data_length)
}

fn look(file: &File, at: u64) -> io::Result<Found> {
    let mut head = [0; Header::serialized_len()];
    match file.read_exact_at(&mut head, at) {
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(Found::Nothing),
        read => read?,
    }
    let Ok(header) = Header::decode_from(&mut &head[..]) else { return Ok(Found::Nothing) };
    if at + size(&header) > file.metadata()?.len() {
        return Ok(Found::Nothing);
    }
    let mut stored = vec![0; header.data_length as usize];
    file.read_exact_at(&mut stored, at + head.len() as u64)?;
    let is_sound = xxh3_128(&stored) == header.checksum.into_u128();
    Ok(if is_sound {
        Found::Sound(header.block_type, header)
    } else {
        Found::Damaged(size(&header))
    })
}

/// Position of the next sound block from `at` on; the end of the file if there is none.
fn search(file: &File, mut at: u64, length: u64) -> io::Result<u64> {
    let mut chunk = vec![0; SEARCH_BYTES];
    while at < length {
        let read = file.read_at(&mut chunk, at)?;
        for (n, _) in chunk[..read].windows(MAGIC.len()).enumerate().filter(|(_, w)| *w == MAGIC) {
            if let Found::Sound(..) = look(file, at + n as u64)? {
                return Ok(at + n as u64);
            }
        }
        at += read.saturating_sub(MAGIC.len() - 1).max(1) as u64;
    }
    Ok(length)
}

impl Rows {
    /// Reads the sound blocks and fills the gaps between them.
    fn read(file: &File, blocks: &Blocks) -> lsm_tree::Result<Self> {
        let mut rows = Self {
            index: Vec::new(),
            first: Slice::empty(),
            last: Slice::empty(),
            count: 0,
            keys: 0,
            deleted: 0,
            plain_bytes: 0,
            oldest: u64::MAX,
            newest: 0,
            left_out: 0,
        };
        for place in &blocks.places {
            let block = read_block(file, place, blocks.compression)?;
            let gap = rows.end()..place.start;
            if gap.is_empty() || rows.fill(file, gap, &block, blocks.compression)? {
                rows.add(place, &block);
            } else {
                rows.left_out += 1; // and the gap grows by this block
            }
        }
        Ok(rows)
    }

    fn end(&self) -> u64 {
        self.index.last().map_or(0, |last| *last.offset() + u64::from(last.size()))
    }

    /// The key for a gap: an older deletion of the preceding key changes nothing. At the beginning it is an unused
    /// key.
    fn key_of_gap(&self, next: &DataBlock) -> Option<Slice> {
        if self.count > 0 {
            return Some(self.last.clone());
        }
        let first = next.iter().next()?.materialize(next.as_slice()).key.user_key;
        before(&first).map(Slice::from)
    }

    /// Fills the gap before the block `next`. `false`: it is too short.
    fn fill(
        &mut self,
        file: &File,
        gap: Range<u64>,
        next: &DataBlock,
        compression: CompressionType,
    ) -> lsm_tree::Result<bool> {
        let Some(key) = self.key_of_gap(next) else { return Ok(false) };
        let deletion = InternalValue::new_tombstone(key, 0);
        let mut at = gap.start;
        while at < gap.end {
            let left = gap.end - at;
            let size = if left > 2 * GAP_BYTES_MAX { GAP_BYTES_MAX } else { left };
            let block = filler_block::block_of(&deletion, size as usize, compression)?;
            let Some(block) = block else { return Ok(false) };
            file.write_all_at(&block, at)?;
            let place = at..at + size;
            self.add(&place, &read_block(file, &place, compression)?);
            at += size;
        }
        Ok(true)
    }

    fn add(&mut self, place: &Range<u64>, block: &DataBlock) {
        for row in block.iter() {
            let row = row.materialize(block.as_slice());
            if self.count == 0 {
                self.first = row.key.user_key.clone();
            }
            self.count += 1;
            self.keys += u64::from(self.count == 1 || self.last != row.key.user_key);
            self.deleted += u64::from(row.is_tombstone());
            self.oldest = self.oldest.min(row.key.seqno);
            self.newest = self.newest.max(row.key.seqno);
            self.last = row.key.user_key;
        }
        let last = block.iter().next_back().map(|row| row.materialize(block.as_slice()).key.seqno);
        let handle = BlockHandle::new(BlockOffset(place.start), (place.end - place.start) as u32);
        self.plain_bytes += block.as_slice().len() as u64;
        self.index.push(KeyedBlockHandle::new(self.last.clone(), last.unwrap_or(0), handle));
    }

    /// Everything behind the rows.
    fn tail(&self, id: u64, compression: CompressionType) -> lsm_tree::Result<Vec<u8>> {
        let mut tail = Vec::new();
        let none = CompressionType::None;
        let end = self.end();
        let mut sections: Sections = vec![(b"data".to_vec(), 0..end)];
        let mut seal = |name: &[u8], tail: &Vec<u8>| {
            let start = sections.last().map_or(0, |(_, place)| place.end);
            sections.push((name.to_vec(), start..end + tail.len() as u64));
        };
        let index = IndexBlock::encode_into_vec(&self.index)?;
        Block::write_into(&mut tail, &index, BlockType::Index, none)?;
        seal(b"tli", &tail);
        tail.push(TABLE_VERSION);
        seal(b"table_version", &tail);
        let description =
            DataBlock::encode_into_vec(&self.description(id, end, compression), 1, 0.0)?;
        Block::write_into(&mut tail, &description, BlockType::Meta, none)?;
        seal(b"meta", &tail);
        let contents = archive::contents_of(&sections, end + tail.len() as u64);
        tail.extend(contents);
        Ok(tail)
    }

    /// The description in the engine's format, sorted by name.
    fn description(&self, id: u64, end: u64, compression: CompressionType) -> Vec<InternalValue> {
        let number = |number: u64| number.to_le_bytes().to_vec();
        #[expect(
            clippy::disallowed_methods,
            reason = "the engine dates its files by the machine's clock"
        )]
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
        let xxh3 = vec![0];
        let items = [
            ("block_count#data", number(self.index.len() as u64)),
            ("block_count#filter", number(0)),
            ("block_count#index", number(1)),
            ("checksum_type", xxh3.clone()),
            ("compression#data", compression.encode_into_vec()),
            ("compression#index", CompressionType::None.encode_into_vec()),
            ("crate_version", b"3".to_vec()),
            ("created_at", now.to_le_bytes().to_vec()),
            ("data_block_hash_ratio", 0_f32.to_le_bytes().to_vec()),
            ("file_size", number(end)),
            ("filter_hash_type", xxh3),
            ("index_keys_have_seqno", vec![1]),
            ("initial_level", vec![0]),
            ("item_count", number(self.count)),
            ("key#max", self.last.to_vec()),
            ("key#min", self.first.to_vec()),
            ("key_count", number(self.keys)),
            ("prefix_truncation#data", vec![1]),
            ("prefix_truncation#index", vec![1]),
            ("restart_interval#data", vec![filler_block::RESTART_INTERVAL]),
            ("restart_interval#index", vec![1]),
            ("seqno#max", number(self.newest)),
            ("seqno#min", number(self.oldest)),
            ("table_id", number(id)),
            ("table_version", vec![TABLE_VERSION]),
            ("tombstone_count", number(self.deleted)),
            ("user_data_size", number(self.plain_bytes)),
            ("weak_tombstone_count", number(0)),
            ("weak_tombstone_reclaimable", number(0)),
        ];
        let row = |(name, value): (&str, Vec<u8>)| {
            InternalValue::from_components(name.as_bytes(), value, 0, ValueType::Value)
        };
        items.into_iter().map(row).collect()
    }
}

const TABLE_VERSION: u8 = 3;

fn read_block(
    file: &File,
    place: &Range<u64>,
    compression: CompressionType,
) -> lsm_tree::Result<DataBlock> {
    let handle = BlockHandle::new(BlockOffset(place.start), (place.end - place.start) as u32);
    Block::from_file(file, handle, compression).map(DataBlock::new)
}

/// The highest possible key before this one: no other table of the level may have one in between.
fn before(key: &[u8]) -> Option<Vec<u8>> {
    let (last, rest) = key.split_last()?;
    match last.checked_sub(1) {
        Some(last) => Some([rest, &[last], &[0xFF; 8]].concat()),
        None => (!rest.is_empty()).then(|| rest.to_vec()),
    }
}
