//! Advertisements, Firmata and serial lines: the decoders never panic.
//! `cargo +nightly fuzz run formats`

#![no_main]

use outpost_formats::{advertisement, bthome, firmata, hex, lines};

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let _ = (advertisement::ruuvi(bytes), advertisement::atc(bytes));
    let _ = [None, Some([9; 16])].map(|key| bthome::Decoder::new([0; 6], key).decode(bytes, 0));
    let _ = hex::decode(&String::from_utf8_lossy(bytes));
    let (mut firmata, mut lines) = (firmata::Decoder::default(), lines::Lines::with_frames(bytes.len() % 2 == 0));
    for byte in bytes {
        let _ = (firmata.push(*byte), lines.push(*byte));
    }
});
