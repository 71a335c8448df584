//! Frames about the health of devices, and rows of it: the table never panics.
//! `cargo +nightly fuzz run health`

#![no_main]

use outpost_health::{Health, STATE_ROWS, Settings};
use outpost_model::Time;

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let mut health = Health::new("cloud", Settings::default(), 1, Time::default());
    health.restore(&[STATE_ROWS, b"dpump"].concat(), bytes);
    health.handle_restored();
    health.set_overview(true);
    health.handle_link("site", true);
    _ = health.handle_frame("site", bytes);
    health.handle_timeout();
    health.take_batch(usize::MAX);
    health.things().for_each(|thing| drop(thing.sentence()));
});
