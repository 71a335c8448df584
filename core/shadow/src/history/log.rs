//! The entries of the history, as bytes. Neighbouring entries share a row, a *block*, so a busy node writes few rows.
//!
//! ```text
//!  key: 'H', the block's number      value: for each entry, its place in the block and its bytes
//! ```
//! A block keeps its oldest entries on disk until all are gone. A start drops those again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use hashbrown::HashMap;

use crate::key::ShadowKey;
use crate::wire::{Reader, WireError, Writer};

pub(crate) const ROW_BLOCK: u8 = b'H';

/// Places in a block. The number of an entry is that of its block times this, plus its place.
const PLACES: u64 = 16;
/// A block with so many bytes takes no further entry, because each new entry writes its block again.
const BLOCK_BYTES: usize = 1 << 10;
/// The memory of an entry beside its bytes, if it is the only one of its shadow.
const ENTRY_BYTES: usize = 200;

/// A row's key and value; `None`: delete it.
pub(crate) type Row = (Vec<u8>, Option<Vec<u8>>);

/// Each entry begins with the length and the bytes of [`name_of`] its shadow.
#[derive(Debug, Default)]
pub(crate) struct Log {
    entries: BTreeMap<u64, Box<[u8]>>,
    /// The numbers of each shadow's entries, oldest first.
    of: HashMap<Vec<u8>, VecDeque<u64>>,
    next: u64,
    /// The bytes in the block of `next`.
    open_bytes: usize,
    bytes: usize,
    /// The blocks whose rows are outdated.
    changed: BTreeSet<u64>,
}

impl Log {
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// Loads a row. `is_valid` checks the body of an entry.
    pub fn load(
        &mut self,
        block: &[u8],
        row: &[u8],
        is_valid: impl Fn(&[u8]) -> bool,
    ) -> Result<(), WireError> {
        let wrong = WireError::Range("entry of the history");
        let block = block.try_into().map(u64::from_be_bytes).map_err(|_| wrong)?;
        let end = block.checked_add(2).and_then(|it| it.checked_mul(PLACES)).ok_or(wrong)? - PLACES;
        self.next = self.next.max(end);
        let mut from = Reader::new(row);
        let mut places = 0..PLACES;
        while from.left() > 0 {
            let place = u64::from(from.byte()?);
            let entry = from.bytes(row.len())?;
            if !(places.any(|it| it == place) && is_valid(split(entry)?.1)) {
                return Err(wrong);
            }
            self.insert(block * PLACES + place, entry.into());
        }
        Ok(())
    }

    /// Adds an entry, and drops the oldest ones above the limits of its shadow and of all.
    pub fn add(&mut self, key: &ShadowKey, body: &[u8], each_max: usize, all_max: usize) {
        if self.open_bytes >= BLOCK_BYTES {
            self.next = self.next.next_multiple_of(PLACES);
        }
        let number = self.next;
        self.next += 1;
        let earlier_bytes = if number.is_multiple_of(PLACES) { 0 } else { self.open_bytes };
        self.open_bytes = earlier_bytes + body.len();
        self.changed.insert(number / PLACES);
        let numbers = self.insert(number, entry_of(&name_of(key), body));
        let too_many = numbers.len().saturating_sub(each_max);
        for number in Vec::from_iter(numbers.iter().take(too_many).copied()) {
            self.remove(number);
            self.changed.insert(number / PLACES);
        }
        // One at a time, so that a lowered limit does not stall a request.
        self.drop_oldest(usize::from(self.len() > all_max));
    }

    pub fn drop_oldest(&mut self, count: usize) {
        for _ in 0..count {
            let Some((&number, _)) = self.entries.first_key_value() else { return };
            self.remove(number);
            if self.block(number / PLACES).next().is_none() {
                self.changed.insert(number / PLACES);
            }
        }
    }

    /// Deletes all entries of a shadow.
    pub fn forget(&mut self, key: &ShadowKey) {
        for number in self.of.remove(&name_of(key)[..]).unwrap_or_default() {
            self.remove(number);
            self.changed.insert(number / PLACES);
        }
        // The oldest block may have further entries of the shadow on disk.
        self.changed.extend(self.entries.keys().next().map(|first| first / PLACES));
    }

    /// The numbers and bodies of a shadow's entries, newest first.
    pub fn bodies_of<'a>(
        &'a self,
        key: &ShadowKey,
    ) -> impl Iterator<Item = (u64, &'a [u8])> + use<'a> {
        let numbers = self.of.get(&name_of(key)[..]).into_iter().flatten().rev();
        numbers.filter_map(|number| Some((*number, split(self.entries.get(number)?).ok()?.1)))
    }

    pub fn replace(&mut self, key: &ShadowKey, number: u64, body: &[u8]) {
        let Some(entry) = self.entries.get_mut(&number) else { return };
        let old = std::mem::replace(entry, entry_of(&name_of(key), body));
        self.bytes = self.bytes + entry.len() - old.len();
        self.changed.insert(number / PLACES);
    }

    /// The next row to write.
    pub fn poll_row(&mut self) -> Option<Row> {
        let block = self.changed.pop_first()?;
        let mut row = Writer(Vec::with_capacity(2 * BLOCK_BYTES));
        for (number, entry) in self.block(block) {
            row.byte((number % PLACES) as u8);
            row.bytes(entry);
        }
        let key = [&[ROW_BLOCK], &block.to_be_bytes()[..]].concat();
        Some((key, (!row.0.is_empty()).then(|| row.0[..].into())))
    }

    fn block(&self, block: u64) -> impl Iterator<Item = (&u64, &Box<[u8]>)> {
        self.entries.range(block * PLACES..(block + 1) * PLACES)
    }

    /// Returns the numbers of the shadow's entries.
    fn insert(&mut self, number: u64, entry: Box<[u8]>) -> &VecDeque<u64> {
        self.bytes += ENTRY_BYTES + entry.len();
        let name = split(&entry).map_or_default(|(name, _)| name);
        let numbers = self.of.entry_ref(name).or_default();
        numbers.push_back(number);
        self.entries.insert(number, entry);
        numbers
    }

    fn remove(&mut self, number: u64) {
        let Some(entry) = self.entries.remove(&number) else { return };
        self.bytes -= ENTRY_BYTES + entry.len();
        let name = split(&entry).map_or_default(|(name, _)| name);
        let Some(numbers) = self.of.get_mut(name) else { return };
        if let Some(place) = numbers.iter().position(|other| *other == number) {
            numbers.remove(place);
        }
        if numbers.is_empty() {
            self.of.remove(name);
        }
    }
}

fn name_of(key: &ShadowKey) -> Vec<u8> {
    [key.thing.as_bytes(), b"\0", key.name.as_deref().unwrap_or("").as_bytes()].concat()
}

fn entry_of(name: &[u8], body: &[u8]) -> Box<[u8]> {
    let mut entry = Writer(Vec::with_capacity(1 + name.len() + body.len()));
    entry.bytes(name);
    entry.fixed(body);
    entry.0.into()
}

/// The name and the body of an entry.
fn split(entry: &[u8]) -> Result<(&[u8], &[u8]), WireError> {
    let mut from = Reader::new(entry);
    Ok((from.bytes(entry.len())?, from.rest()))
}
