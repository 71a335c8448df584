//! The shared lines of a device file over a crash.

use std::sync::Arc;

use outpost_devices::Fleet;
use outpost_model::NodeId;
use outpost_registry::{Row, Update, WriteKind};
use outpost_security::devices::DeviceFile;
use outpost_store::MemoryStore;

use super::Devices;
use crate::registry::Registry;

#[test]
fn a_line_that_returns_just_before_a_crash_does_not_count_as_deleted() {
    let store = Arc::new(MemoryStore::new(1));
    let registry = Registry::open(&store).unwrap();
    let devices = Devices::new(&registry);
    devices.set_node("b");
    let rows = [("device/shared/fan", b"a key"), ("device/shared/lamp", b"b key")]
        .map(|(key, line)| Row::after(None, key, Some(line), WriteKind::Update, 1).unwrap());
    registry.try_commit(Some(NodeId(1)), &|_| Ok(Update::of_rows(rows.to_vec()))).unwrap();
    store.sync_all();

    let registry = Registry::open(&Arc::new(store.crash())).unwrap();
    let missing = registry.read(|table| Fleet::missing_lines(&DeviceFile::default(), table, "b"));
    assert!(missing.is_empty(), "{missing:?}");
    assert_eq!(rows.map(|row| registry.get(row.key()).unwrap()), ["a key", " key"]);
}
