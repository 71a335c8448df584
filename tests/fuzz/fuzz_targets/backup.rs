//! A backup, its rows, a pack of the store and the changes for a copy: reading never panics, and no row has an empty key.
//! `cargo +nightly fuzz run backup`

#![no_main]

use outpost_store::rows::RowDecoder;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _ = outpost_backup::read(&mut &*bytes, &mut ());
    let _ = outpost_store::disk::unpack(bytes);
    let _ = outpost_store::changes::decode(&bytes.to_vec().into());
    let _ = RowDecoder::default().feed(bytes, &mut |_, key, _| assert!(!key.is_empty()));
});
