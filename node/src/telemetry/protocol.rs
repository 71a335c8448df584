//! Writes the shard's lines about the cluster protocol into the log, each value as a field.

use outpost_actors::shard::ProtocolLine;
use tracing::Level;

/// `log.level = "warn,outpost=info,outpost::protocol=debug"` shows these lines without the other debug lines.
const TARGET: &str = "outpost::protocol";

pub(crate) fn is_logged() -> bool {
    tracing::event_enabled!(target: TARGET, Level::DEBUG)
}

#[cold]
pub(crate) fn log(line: &ProtocolLine) {
    tracing::debug!(
        target: TARGET,
        step = line.step,
        client = line.client,
        peer = line.peer,
        kind = line.kind,
        nodes = line.nodes,
        stamp = line.stamp,
        store = line.store,
        cursor = line.cursor,
        id = line.id,
        topic = line.topic,
        queued = line.queued,
        suppressed = line.suppressed,
        "{}",
        line.subject.name()
    );
}
