//! A handler that does not return. No thread can be ended from outside, so the kind leaves it behind and starts again from the disk.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use outpost_entities::OpenStep;
use outpost_keyed::Change;
use tokio::time::timeout;

use super::slot::Slot;

/// Threads of one kind whose handlers hang. A further hang stops the kind until the program restarts (`outpost_entities_set_aside_total`).
pub const HUNG_THREADS_MAX: usize = 4;

/// A step hangs when it is the open one at four looks, which are 30 s.
const LOOK_EVERY: Duration = Duration::from_secs(10);
const LOOKS: u32 = 4;

/// Waits for a turn. The error is the row that sets its hanging step aside.
pub(super) async fn until_hang<T>(
    turn: impl Future<Output = T>,
    step: &OpenStep,
    slot: &Slot,
) -> Result<T, Change> {
    let mut turn = pin!(turn);
    let mut last = None;
    let mut looks = 0;
    loop {
        if let Ok(done) = timeout(LOOK_EVERY, &mut turn).await {
            return Ok(done);
        }
        let open = step.number();
        looks = if open.is_some() && open == last { looks + 1 } else { 1 };
        last = open;
        let has_room = Arc::strong_count(&slot.threads) - 1 <= HUNG_THREADS_MAX;
        if looks >= LOOKS && has_room {
            return Err(step.deadly_row(&slot.job_name()));
        }
    }
}
