//! Lets the thread of the HTTP API sleep while it has no connection.
//!
//! actix-http refreshes its `Date` header twice a second, which wakes the thread four times, and has no setting for that. A
//! timer slack allows Linux to delay those timers. A new connection wakes the thread at once, and the header is refreshed then.

use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::connection::Places;

/// Time without a connection before the thread rests. It is longer than a stop of the server, whose timers must be on time.
const REST_AFTER: Duration = Duration::from_secs(5);

/// Delay of the thread's timers while it rests. Higher: the time limit of a TLS handshake is later by as much.
const SLACK_NS: u64 = 2_000_000_000;

/// Runs on the thread of the connections, whose timers it delays.
pub(super) async fn rest_when_unused(places: Arc<Places>) {
    loop {
        sleep(REST_AFTER).await;
        if places.is_unused() {
            set_timer_slack(NonZeroU64::new(SLACK_NS));
            places.next_connection().await;
            set_timer_slack(None);
        }
    }
}

/// `None` is the thread's default.
fn set_timer_slack(nanoseconds: Option<NonZeroU64>) {
    // After a failure, the thread merely wakes more often.
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::set_current_timer_slack(nanoseconds);
    #[cfg(not(target_os = "linux"))]
    let _ = nanoseconds;
}
