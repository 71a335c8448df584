//! Detects that the wall clock was set, and notifies the parts that order writes by it.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use outpost_model::Now;
use outpost_system::beat::{self, BEAT};
use tracing::info;

use crate::cluster::links::Links;
use crate::mqtt::data_thread::DataThreadHandle;
use crate::shadow::{ShadowCommand, ShadowHandle};
use crate::system::clock::now;

/// The wall clock was set when it has moved by more than this against the monotonic clock.
const STEP_MS: u64 = 500;
/// A step of this size restarts the links, because times sent on them are wrong.
const RELINK_MS: u64 = 20_000;

/// The wall clock minus the monotonic clock, at the last look. Clones share it.
#[derive(Clone)]
pub struct LastLook(Arc<AtomicI64>);

impl LastLook {
    /// Call this before the first link, at whose beginning a leaf may take the time of its hub.
    pub fn now() -> Self {
        Self(Arc::new(distance(now()).into()))
    }
}

/// Compares the clocks at intervals. Only nodes of a cluster need it.
pub async fn watch(
    last: LastLook,
    data_thread: DataThreadHandle,
    shadows: ShadowHandle,
    links: Links,
) {
    loop {
        beat::sleep(BEAT).await;
        let distance_ms = distance(now());
        let before_ms = last.0.swap(distance_ms, Ordering::Relaxed);
        let step_ms = distance_ms.abs_diff(before_ms);
        if step_ms <= STEP_MS {
            continue;
        }
        info!("the clock was set by {} ms", distance_ms - before_ms);
        // A part that is down reads the clock when it starts.
        let _ = data_thread.with(outpost_actors::shard::Shard::handle_clock_set).await;
        shadows.send(ShadowCommand::ClockSet).await;
        if step_ms >= RELINK_MS {
            links.close_all("this node's clock was set");
        }
    }
}

fn distance(now: Now) -> i64 {
    now.wall_ms as i64 - now.mono_ms as i64
}
