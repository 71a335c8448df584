//! At each start, the summary rows of backlogs give the same figures as a count of all rows.

use std::sync::Arc;

use outpost_actors::ports::OpenGate;
use outpost_actors::shard::{Shard, ShardConfig};
use outpost_model::Now;
use outpost_store::Space;

use crate::disk::Disk;
use crate::world::World;

/// Without this row, a start trusts no summary.
const TOTALS_KEY: &[u8] = &[0, 0, 0, 0, 0, 0, 0, 0, 1];

pub fn check(world: &World) -> Vec<String> {
    let of_nodes =
        world.nodes.iter().filter_map(|node| Some((node.index, node.miscount.as_ref()?)));
    of_nodes.map(|(node, text)| format!("RECOUNT at node {node}: {text}")).collect()
}

/// Opens two copies of a disk, one with the summaries and one without. Returns the difference.
pub fn compare(disk: &Disk, config: &ShardConfig, now: Now) -> Option<String> {
    let figures = |rows: &_| {
        let store = Disk::with_rows(disk.store_id(), rows);
        let shard = Shard::open(config.clone(), Arc::new(OpenGate), store, now);
        let stats = shard.expect("reads of a memory store do not fail").stats();
        [
            ("queued", stats.queued),
            ("queued bytes", stats.queued_bytes),
            ("outbox", stats.outbox as u64),
            ("outbox bytes", stats.outbox_bytes),
            ("held", stats.custody.held),
            ("held bytes", stats.custody.held_bytes),
            ("bodies", stats.bodies as u64),
        ]
    };
    let mut rows = disk.rows();
    let summed = figures(&rows);
    rows.remove(&(Space::Queues, TOTALS_KEY.into()))?;
    let (summed, counted) =
        summed.into_iter().zip(figures(&rows)).find(|(one, other)| one != other)?;
    Some(format!("{} is {} by the summaries, and {} by the rows", summed.0, summed.1, counted.1))
}
