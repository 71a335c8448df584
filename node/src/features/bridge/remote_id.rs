//! The default client id of a bridge at the other broker. It differs between nodes, even if they have the same
//! configuration.

use bytes::Bytes;
use bytestring::ByteString;
use outpost_store::disk::DiskStore;
use outpost_store::{Op, Space, Store};
use tracing::warn;

use crate::system::random;

/// Prefix of the bridge's name in `Space::Meta`. The session at the broker belongs to the id, so the id never changes.
const PREFIX: &str = "bridge_id/";

/// The id in this store. `client_id` is the bridge's session on this node. When that session exists without an id, it
/// is from version 0.1.0 or before, and the id is `plain`.
pub(super) fn of(store: &DiskStore, bridge: &str, client_id: &str, plain: &str) -> ByteString {
    let key = format!("{PREFIX}{bridge}");
    let kept = store.get(Space::Meta, key.as_bytes()).ok().flatten();
    if let Some(kept) = kept.and_then(|kept| ByteString::try_from(kept).ok()) {
        return kept;
    }
    let is_old = store.get(Space::Sessions, client_id.as_bytes()).is_ok_and(|row| row.is_some());
    let id = if is_old {
        plain.to_owned()
    } else {
        format!("{plain}.{:08x}", random::random_u64() as u32)
    };
    let row = Op::Put(Space::Meta, key.into(), Bytes::from(id.clone()));
    if let Err(why) = store.submit(vec![row]) {
        warn!("bridge {bridge}: {why}; its client id at the broker changes at the next restart");
    }
    id.into()
}

/// Deletes the id of a bridge that is no longer configured.
pub(super) fn forget(store: &DiskStore, bridge: &str) {
    // A row that stays does no harm.
    let _ = store.submit(vec![Op::Delete(Space::Meta, format!("{PREFIX}{bridge}").into())]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use outpost_store::disk::Options;

    /// The id, after it is on disk.
    fn id(store: &DiskStore, plain: &str) -> ByteString {
        let id = of(store, "cloud", "$bridge/cloud", plain);
        settle(store, Op::Put(Space::Meta, "last".into(), Bytes::new()));
        id
    }

    fn settle(store: &DiskStore, op: Op) {
        let last = store.submit(vec![op]).expect("it is open");
        while store.synced() < last {
            std::thread::yield_now();
        }
    }

    #[test]
    fn an_id_is_of_one_store_and_stays() {
        let folders = [(); 2].map(|()| tempfile::tempdir().expect("a folder"));
        let stores = folders
            .each_ref()
            .map(|folder| DiskStore::open(folder.path(), Options::default()).expect("a new store"));
        let [first, second] = stores.each_ref().map(|store| id(store, "gw.cloud"));
        assert_ne!(first, second);
        assert!(first.starts_with("gw.cloud."), "{first}");
        assert_eq!(id(&stores[0], "renamed.cloud"), first);
        forget(&stores[0], "cloud");
        settle(&stores[0], Op::Delete(Space::Meta, "last".into()));
        assert_ne!(id(&stores[0], "gw.cloud"), first);
    }

    #[test]
    fn a_session_of_an_earlier_build_goes_on() {
        let folder = tempfile::tempdir().expect("a folder");
        let store = DiskStore::open(folder.path(), Options::default()).expect("a new store");
        let session = Op::Put(Space::Sessions, "$bridge/cloud".into(), Bytes::from_static(b"x"));
        settle(&store, session);
        for _ in 0..2 {
            assert_eq!(id(&store, "gw.cloud"), "gw.cloud");
        }
    }
}
