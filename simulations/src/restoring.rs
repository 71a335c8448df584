//! Disks restored from a backup or copied between nodes while the cluster runs.

use std::collections::BTreeSet;

use outpost_actors::shard::restore_marks;
use outpost_chaos::timeline;
use outpost_store::Space;
use outpost_store::memory::Rows;

use crate::clock::{MS, Micros};
use crate::random::Random;
use crate::world::{Happening, Stage, World};

/// The rows of a node at one moment: a backup, or the copy at another member.
pub(crate) struct Backup {
    node: usize,
    at: Micros,
    store_id: u64,
    rows: Rows,
}

impl std::fmt::Debug for Backup {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "the rows of node {} at {}", self.node, self.at)
    }
}

/// How often disks are put back or copied in a run, and the latest backup.
#[derive(Debug)]
pub struct Restores {
    random: Random,
    pause: Micros,
    /// Permille of backups restored on another node.
    copied: u64,
    backup: Option<Backup>,
    /// The nodes that run on a disk which was silently put back.
    rolled_back: BTreeSet<usize>,
}

impl Restores {
    pub fn new(seed: u64) -> Self {
        let mut random = Random::new(seed, 6);
        let pause = random.range(200, 4_000) * MS;
        let copied = if random.permille(300) { 300 } else { 0 };
        Self { random, pause, copied, backup: None, rolled_back: BTreeSet::new() }
    }
}

impl World {
    pub(crate) fn prepare_restores(&mut self) {
        if self.options.restore {
            self.clock.after(self.faults.begins + self.restores.pause, Happening::Restore);
        }
    }

    /// A backup is made, or put back.
    pub(crate) fn restore(&mut self) {
        if self.stage > Stage::Break {
            return;
        }
        let random = &mut self.restores.random;
        if self.restores.backup.is_some() {
            let is_clone = random.permille(self.restores.copied);
            let is_silent = random.permille(600);
            self.put_back(is_silent || is_clone, is_clone && !self.has_leaves());
        } else {
            let node = random.index(self.topology.nodes);
            // A hub needs a replicated volume, and the last member is never a hub.
            self.back_up(if self.topology.is_hub(node) { self.topology.nodes - 1 } else { node });
        }
        let delay = self.restores.random.range(self.restores.pause / 4, self.restores.pause * 2);
        self.clock.after(delay, Happening::Restore);
    }

    /// Line 6 excuses repeats and disorder until `session present = 0`, which never comes if no peer notices the rollback. So the
    /// operator restores such a node from a new backup, and the judge sees the later work. False: there is no such node.
    pub(crate) fn restore_rolled_back(&mut self) -> bool {
        let Some(node) = self.restores.rolled_back.pop_first() else { return false };
        self.back_up(node);
        self.put_back(false, false);
        true
    }

    pub(crate) fn back_up(&mut self, node: usize) {
        self.restores.backup = Some(self.backup_of(node));
    }

    pub(crate) fn backup_of(&mut self, node: usize) -> Backup {
        let at = self.clock.now();
        let disk = &self.nodes[node].disk;
        self.history.step(at, &[40, node as u64], || format!("node {node} is backed up"));
        Backup { node, at, store_id: disk.store_id(), rows: disk.rows() }
    }

    /// The node dies with its disk, and stays down until [`World::start_from_copy`].
    pub(crate) fn lose_disk_with_copy(&mut self, copy: &Backup) {
        let Backup { node, at, .. } = *copy;
        self.begin_loss(node, Some(timeline::Backup { at, of: node, is_silent: false }));
        self.crash(node, "disk destroyed, with a copy");
        self.nodes[node].is_retired = true;
    }

    /// Another machine starts under the node's name, with the copy that it has fetched.
    pub(crate) fn start_from_copy(&mut self, copy: Backup) {
        let Backup { node, store_id, mut rows, .. } = copy;
        self.mark_as_restored(node, &mut rows);
        self.nodes[node].put_back(store_id, &rows);
        self.nodes[node].is_retired = false;
        self.versions.retain(|(of, _), _| *of != node);
        self.start(node);
    }

    fn mark_as_restored(&self, node: usize, rows: &mut Rows) {
        let marks = restore_marks(self.now_at(node).wall_ms, false);
        rows.extend(marks.map(|(key, value)| ((Space::Meta, key.into()), value.into())));
    }

    /// Puts the last backup on its node, or on the next node for a clone. Unless it is silent, it has the marks of `outpost restore`.
    pub(crate) fn put_back(&mut self, is_silent: bool, is_clone: bool) {
        let Some(Backup { node: of, at, store_id, mut rows }) = self.restores.backup.take() else {
            return;
        };
        let node = (of + usize::from(is_clone)) % self.topology.nodes;
        if !self.nodes[node].is_up() {
            return;
        }
        if is_silent {
            self.restores.rolled_back.insert(node);
        } else {
            self.restores.rolled_back.remove(&node);
            self.mark_as_restored(node, &mut rows);
        }
        self.begin_loss(node, Some(timeline::Backup { at, of, is_silent }));
        self.crash(
            node,
            match (is_clone, is_silent) {
                (true, _) => "disk copied",
                (_, true) => "disk put back",
                _ => "outpost restore",
            },
        );
        self.nodes[node].put_back(store_id, &rows);
        self.versions.retain(|(of, _), _| *of != node);
    }
}
