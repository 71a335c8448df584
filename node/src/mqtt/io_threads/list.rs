//! The I/O threads as the rest of the node sees them: metrics, and rows of `outpost actors`.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use outpost_actors::outages::Outages;
use outpost_actors::shard::ActorInfo;
use outpost_model::{Meter, Observe};
use parking_lot::Mutex;

use super::ROLE;
use super::mailbox::{Mailbox, Task};

/// The figures of one thread. They survive its restarts.
#[derive(Debug, Default)]
pub(super) struct ThreadStats {
    pub name: String,
    pub connections: AtomicU64,
    pub accepted: AtomicU64,
    pub output_bytes: AtomicU64,
    pub turns: AtomicU64,
    pub busy_us: AtomicU64,
    pub stalls: AtomicU64,
}

#[derive(Debug, Default)]
pub struct IoThreadList {
    stats: Mutex<Vec<Arc<ThreadStats>>>,
    mailboxes: Mutex<Vec<Weak<Mailbox>>>,
}

impl IoThreadList {
    /// The threads as actors below their shard.
    pub fn actors(&self, shard: &str, outages: &Outages) -> Vec<ActorInfo> {
        let info = |stats: &Arc<ThreadStats>| {
            let outage = outages.of(ROLE, &stats.name).unwrap_or_default();
            ActorInfo {
                id: format!("{ROLE}/{}", stats.name),
                parent: Some(shard.to_owned()),
                weight: "task",
                role: ROLE,
                name: stats.name.clone(),
                state: if outage.is_down { "restarting" } else { "running" },
                mailbox: 0,
                mailbox_max: 0,
                restarts: outage.count,
                cause: (outage.count > 0).then_some(outage.cause),
                detail: format!("connections: {}", load(&stats.connections)),
            }
        };
        self.stats.lock().iter().map(info).collect()
    }

    /// Runs a function on a thread, to stall it or to make it panic. For tests only.
    pub fn run_on(&self, index: usize, work: Box<dyn FnOnce() + Send>) {
        if let Some(mailbox) = self.mailboxes.lock().get(index).and_then(Weak::upgrade) {
            mailbox.send(Task::Run(work));
        }
    }

    /// Threads start in the order of their indices.
    pub(super) fn stats(&self, index: usize) -> Arc<ThreadStats> {
        let mut all = self.stats.lock();
        if all.len() == index {
            all.push(Arc::new(ThreadStats { name: format!("io-{index}"), ..Default::default() }));
        }
        Arc::clone(&all[index])
    }

    pub(super) fn set_mailboxes(&self, mailboxes: &[Arc<Mailbox>]) {
        *self.mailboxes.lock() = mailboxes.iter().map(Arc::downgrade).collect();
    }
}

impl Observe for IoThreadList {
    fn observe(&self, meter: &mut dyn Meter) {
        let all = self.stats.lock();
        meter.set("io.threads", all.len());
        let mut count = |name, figure: fn(&ThreadStats) -> &AtomicU64| {
            let values = all.iter().map(|one| (one.name.as_str(), load(figure(one))));
            meter.set_by(name, "thread", values);
        };
        count("io.connections", |one| &one.connections);
        count("io.accepted_total", |one| &one.accepted);
        count("io.output_bytes_total", |one| &one.output_bytes);
        count("io.turns_total", |one| &one.turns);
        count("io.stalls_total", |one| &one.stalls);
        let busy = all.iter().map(|one| (one.name.as_str(), load(&one.busy_us) as f64 / 1e6));
        meter.set_by("io.busy_seconds_total", "thread", busy);
    }
}

fn load(figure: &AtomicU64) -> u64 {
    figure.load(Ordering::Relaxed)
}
