//! A device file and a registry frame: the parsers never panic, and accepted input survives a round trip.
//! `cargo +nightly fuzz run devices`

#![no_main]

use outpost_registry::Frame;
use outpost_security::devices::{Device, DeviceFile, Sheet};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    if let Ok(frame) = Frame::decode(bytes) {
        assert_eq!(frame.encode(), bytes);
    }
    let hash = format!(" sha256:{} ", "0".repeat(64));
    let text = String::from_utf8_lossy(bytes).replace('@', &hash);
    let _ = Sheet::read(&format!("name,key,roles\n{text}"), "device");
    for (_, record) in DeviceFile::parse(&text).unwrap_or_default().after("") {
        let device = Device::from_record(record).expect("an accepted line");
        assert_eq!(Device::from_record(&device.record()), Some(device));
    }
});
