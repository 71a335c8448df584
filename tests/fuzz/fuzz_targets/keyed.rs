//! Frames of a peer about a job, each behind its length: the job never panics.
//! `cargo +nightly fuzz run keyed`

#![no_main]

use outpost_keyed::{Job, MemoryRows, Needs, Start, View, decode};
use outpost_model::NodeId;

const PEER: NodeId = NodeId(2);

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let mut rows = MemoryRows::default();
    let start = Start { me: NodeId(1), next_seq: 1, date_ms: 0, now_ms: 0, seed: 1 };
    let mut job = Job::open("twin", &rows, start).expect("it has no rows");
    job.handle_link(PEER, true);
    let mut rest = bytes;
    let mut now_ms = 0;
    while let Some((length, after)) = rest.split_first()
        && let Some((frame, after)) = after.split_at_checked((*length).into())
    {
        rest = after;
        now_ms += 1_000;
        if let Ok(frame) = decode("a frame", frame) {
            job.handle_frame(PEER, frame, now_ms);
        }
        let view = view(now_ms);
        if job.advance(&view, None, &rows).is_err() {
            return;
        }
        while job.peek_entry().is_some() {
            job.take_entry();
        }
        rows.apply(job.end_turn(&view, Vec::new()).writes);
    }
});

fn view(now_ms: u64) -> View {
    View {
        keeps: true,
        needs: Needs::Half,
        is_alone: false,
        is_draining: false,
        members: [PEER].into(),
        holders: [PEER].into(),
        retired: [].into(),
        gone: [].into(),
        is_joining: false,
        is_feed_short: false,
        takeover_ms: 2_000,
        now_ms,
        stamp_ms: now_ms,
    }
}
