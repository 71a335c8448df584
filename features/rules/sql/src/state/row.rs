//! The keys of rows, and the values in them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use minicbor::data::Type;
use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};
use sha2::{Digest, Sha256};

use super::Sources;
use crate::Value;

/// A kind, and a digest of the values that name the row. A device cannot find a name with the digest of another's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key(pub [u8; 16]);

impl Key {
    pub const GROUP: u8 = b'g';
    pub const HOLD: u8 = b'h';
    pub const SERIES: u8 = b's';

    pub fn of(kind: u8, values: &[Value<'_>]) -> Self {
        Self(digest(values)).with_kind(kind)
    }

    /// The key of a client's series.
    pub fn of_client(client_id: &str) -> Self {
        Self::of(Self::SERIES, &[client_id.into()])
    }

    /// The first half stands for the parent of the topic, so the holds of one device are neighbours.
    pub fn of_hold(topic: &str) -> Self {
        let (root, _) = topic.rsplit_once('/').unwrap_or_default();
        let mut key = Self::of(Self::HOLD, &[root.into()]);
        key.0[8..].copy_from_slice(&digest(&[topic.into()])[..8]);
        key
    }

    pub fn holds_below(root: &str) -> RangeInclusive<Self> {
        Self::of(Self::HOLD, &[root.into()]).with_prefix(8)
    }

    pub fn groups() -> RangeInclusive<Self> {
        Self([Self::GROUP; 16]).with_prefix(1)
    }

    pub fn series() -> RangeInclusive<Self> {
        Self([Self::SERIES; 16]).with_prefix(1)
    }

    pub fn holds() -> RangeInclusive<Self> {
        Self([Self::HOLD; 16]).with_prefix(1)
    }

    /// The second half of the key of a hold.
    pub fn topic_id(self) -> u64 {
        u128::from_be_bytes(self.0) as u64
    }

    pub fn with_kind(mut self, kind: u8) -> Self {
        self.0[0] = kind;
        self
    }

    /// The key of the group that takes the messages of one node which have missed their place in this group.
    pub fn for_late(self, node: u64) -> Self {
        Self::of(Self::GROUP, &[Value::Bytes(self.0[..].into()), Value::Int(node.into())])
    }

    pub fn kind(self) -> u8 {
        self.0[0]
    }

    /// All keys that begin with so many bytes of this one.
    fn with_prefix(self, bytes: usize) -> RangeInclusive<Self> {
        let mut first = self;
        let mut last = self;
        first.0[bytes..].fill(0);
        last.0[bytes..].fill(u8::MAX);
        first..=last
    }
}

/// The memories of the calls whose partitions have the same values, by slot.
pub(super) type Memories = BTreeMap<usize, Vec<Kept>>;

/// The next window that time closes: the sources that it waits for, and its end. `None`: it waits for no source.
pub(super) type Due = (Option<Sources>, u64);

#[derive(Debug)]
pub(super) struct Row {
    pub bytes: Box<[u8]>,
    pub due: Option<Due>,
}

impl Row {
    pub fn new(content: &impl Encode<()>, due: Option<Due>) -> Self {
        let bytes = minicbor::to_vec(content).expect("a row can be written to memory");
        Self { bytes: bytes.into(), due }
    }
}

/// A value in a row.
#[derive(Debug, Clone, Default)]
pub(super) struct Kept(pub Value<'static>);

impl<C> Encode<C> for Kept {
    fn encode<W: encode::Write>(
        &self,
        out: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), encode::Error<W::Error>> {
        match &self.0 {
            Value::Undefined => out.undefined(),
            Value::Int(int) if i64::try_from(*int).is_ok() => out.i64(*int as i64),
            Value::Float(float) => out.f64(*float),
            Value::Bytes(bytes) => out.bytes(bytes),
            other => out.str(&other.to_json()),
        }?
        .ok()
    }
}

impl<C> Decode<'_, C> for Kept {
    fn decode(input: &mut Decoder<'_>, _: &mut C) -> Result<Self, decode::Error> {
        Ok(Self(match input.datatype()? {
            Type::Undefined => input.undefined().map(|()| Value::Undefined)?,
            Type::F64 => input.f64()?.into(),
            Type::Bytes => Value::bytes(input.bytes()?).into_owned(),
            Type::String => Value::parse(input.str()?.as_bytes())
                .ok_or_else(|| decode::Error::message("expected JSON"))?
                .into_owned(),
            _ => Value::Int(input.i64()?.into()),
        }))
    }
}

/// Equal values have one digest: `1` and `1.0`, and objects whose keys differ in order.
pub(super) fn digest(values: &[Value<'_>]) -> [u8; 16] {
    let mut hash = Sha256::new();
    values.iter().for_each(|value| absorb(&mut hash, value));
    *hash.finalize().first_chunk().expect("a digest has 32 bytes")
}

fn absorb(hash: &mut Sha256, value: &Value<'_>) {
    let mut field = |tag: u8, bytes: &[u8]| {
        hash.update([tag]);
        hash.update((bytes.len() as u64).to_be_bytes());
        hash.update(bytes);
    };
    match value {
        Value::Undefined | Value::TooLarge => field(b'u', &[]),
        Value::Null => field(b'n', &[]),
        Value::Bool(truth) => field(b'b', &[(*truth).into()]),
        Value::Int(int) => field(b'i', &int.to_be_bytes()),
        Value::Float(float) => match Value::float(*float) {
            Value::Int(int) => field(b'i', &int.to_be_bytes()),
            _ => field(b'f', &float.to_be_bytes()),
        },
        Value::Text(text) => field(b't', text.as_bytes()),
        Value::Bytes(bytes) => field(b't', bytes),
        Value::Json(text) => {
            field(text.as_bytes()[0], &[]);
            value.elements().into_iter().flatten().for_each(|element| absorb(hash, &element));
            for (key, member) in value.members_by_key().into_iter().flatten() {
                absorb(hash, &Value::Text(key));
                absorb(hash, &member);
            }
            hash.update(b".");
        }
    }
}
