//! The status of devices on disk. A row has a byte of flags, the time of the change and the topic.

use outpost_devices::presence::{Entry, Presence, Status};
use outpost_model::Now;
use outpost_store::disk::DiskStore;
use outpost_store::{Op, Space, Store};
use tracing::warn;

use crate::system::clock;

const PREFIX: &str = "heartbeat/";
const ONLINE: u8 = 1;
const PUBLISHED: u8 = 2;

pub(super) fn change(id: &str, entry: Option<&Entry>, is_published: bool) -> Op {
    let key = format!("{PREFIX}{id}").into();
    let Some(entry) = entry else { return Op::Delete(Space::Meta, key) };
    let flags =
        u8::from(entry.status == Status::Online) * ONLINE + u8::from(is_published) * PUBLISHED;
    let row = [&[flags][..], &entry.since_ms.to_be_bytes(), entry.topic.as_bytes()].concat();
    Op::Put(Space::Meta, key, row.into())
}

/// Each device gets a full period from now on.
pub(super) fn restore(store: &DiskStore, presence: &mut Presence) {
    let mono_ms = clock::now().mono_ms;
    let mut each = |key: &[u8], row: &[u8]| {
        if let (Ok(id), Some((entry, is_published))) =
            (str::from_utf8(&key[PREFIX.len()..]), decode(row, mono_ms))
        {
            presence.restore(id.into(), entry, is_published);
        }
    };
    if let Err(why) = store.visit(Space::Meta, PREFIX.as_bytes(), &mut each) {
        warn!("{why}; devices get a status with their next heartbeat");
    }
}

fn decode(row: &[u8], mono_ms: u64) -> Option<(Entry, bool)> {
    let (flags, rest) = row.split_first()?;
    let (since_ms, topic) = rest.split_first_chunk()?;
    let since_ms = u64::from_be_bytes(*since_ms);
    let entry = Entry {
        status: if flags & ONLINE == 0 { Status::Offline } else { Status::Online },
        since_ms,
        topic: str::from_utf8(topic).ok()?.into(),
        seen: Now { mono_ms, wall_ms: since_ms },
    };
    Some((entry, flags & PUBLISHED != 0))
}
