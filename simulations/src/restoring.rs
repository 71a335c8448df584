//! Disks restored from a backup or copied between nodes while the cluster runs.
//!
//! Messages acknowledged since the backup and not forwarded may be lost (a [`Lost`] span). Later
//! acknowledgements hold as usual.

use outpost_membership::PeerFrame;
use outpost_store::memory::Rows;

use crate::client::number_in;
use crate::clock::{MS, Micros, SECOND};
use crate::history::{Delivered, History, Published, Subscribed};
use crate::random::Random;
use crate::world::{Happening, Stage, World};

/// Time for a node with a copied disk to start, link and hand over sessions.
const MEETING: Micros = 5 * SECOND;

/// A period lost from a node's disk.
#[derive(Debug, Clone, Copy)]
pub struct Lost {
    pub node: usize,
    /// The node that the disk comes from.
    pub of: usize,
    /// When the backup was made; 0 when the disk is another node's.
    pub from: Micros,
    /// When the rows were taken that the node has now.
    pub backed_up: Micros,
    /// When the backup was put back.
    pub to: Micros,
    /// The node has started again since the backup.
    pub has_restarted: bool,
}

impl Lost {
    fn is_copy(&self) -> bool {
        self.node != self.of
    }
}

#[derive(Debug)]
struct Backup {
    node: usize,
    boot: u64,
    /// The disk was restored, and has met no peer since. So this backup repeats an earlier one.
    is_repeat: bool,
    at: Micros,
    store_id: u64,
    rows: Rows,
}

/// How often disks are put back or copied in a run, and the latest backup.
#[derive(Debug)]
pub struct Restores {
    random: Random,
    pause: Micros,
    /// Permille of backups restored on another node.
    copied: u64,
    backup: Option<Backup>,
}

impl Restores {
    pub fn new(seed: u64) -> Self {
        let mut random = Random::new(seed, 6);
        let pause = random.range(200, 4_000) * MS;
        let copied = if random.permille(300) { 300 } else { 0 };
        Self { random, pause, copied, backup: None }
    }
}

impl History {
    pub fn has_lost_disk(&self, node: usize, since: Micros) -> bool {
        self.lost.iter().any(|lost| lost.node == node && lost.to > since)
    }

    /// Whether a message may have been taken by a disk that has lost it since.
    pub fn is_taken_back(&self, publish: &Published) -> bool {
        let (sent, acked) =
            (publish.sent.unwrap_or_default(), publish.acked.unwrap_or(Micros::MAX));
        let transmissions = &publish.transmissions;
        self.lost.iter().any(|lost| {
            transmissions.iter().any(|s| s.node == lost.node)
                && sent <= lost.to
                && acked >= lost.from
        })
    }

    /// Whether the one node of a subscription has stored a message. The loss of the publisher's disk cannot take it back then.
    pub fn has_reached(&self, number: usize, subscription: &Subscribed) -> bool {
        let mut homes = subscription.homes.keys();
        subscription.homes.len() == 1
            && homes.all(|home| self.confirmed.contains_key(&(number, *home)))
    }

    /// Whether its publisher has sent a message again after a disk that may have taken it was lost. A backup repeats a will itself.
    pub fn is_taken_twice(&self, publish: &Published) -> bool {
        let sendings = || publish.transmissions.iter();
        self.lost.iter().any(|lost| {
            sendings().any(|it| it.node == lost.node && it.at <= lost.to)
                && (publish.is_will || sendings().any(|it| it.at >= lost.to))
        })
    }

    /// Whether a message may have waited for a subscriber on a disk that has lost it since, or among too many messages
    /// that were held for that disk. A message that the node had stored before the backup is not lost.
    pub fn is_queue_lost(&self, number: usize, subscription: &Subscribed) -> bool {
        let publish = &self.publishes[number];
        let is_in_backup = |lost: &Lost| {
            let acked = publish.acked.filter(|_| publish.only_node() == Some(lost.node));
            let stored = acked.or(self.confirmed.get(&(number, lost.node)).copied());
            stored.is_some_and(|at| at < lost.from) && subscription.homes.len() == 1
        };
        self.may_have_waited(publish, subscription, &is_in_backup)
    }

    /// The same for a member of a share group, which may get an old message at any time.
    pub fn is_share_lost(&self, publish: &Published, member: &Subscribed) -> bool {
        self.may_have_waited(publish, member, &|_| false)
    }

    fn may_have_waited(
        &self,
        publish: &Published,
        subscription: &Subscribed,
        is_in_backup: &dyn Fn(&Lost) -> bool,
    ) -> bool {
        let sent = publish.sent.unwrap_or_default();
        if self.has_maintenance {
            let mut destroyed = self.destroyed.iter();
            return destroyed.any(|d| d.clients.contains(&subscription.client) && sent <= d.at);
        }
        let mut overflows = self.held_overflows.iter();
        self.lost
            .iter()
            .any(|l| subscription.homes.contains_key(&l.node) && sent <= l.to && !is_in_backup(l))
            || overflows.any(|(node, at)| publish.only_node() == Some(*node) && sent <= *at)
    }

    /// Whether a message may have waited for a member of a share group on a copy of another node's disk, which is lost as well.
    pub fn is_copy_lost(&self, publish: &Published) -> bool {
        let sent = publish.sent.unwrap_or_default();
        let acked = publish.acked.unwrap_or(sent); // the member is chosen as late as this
        let was_copy = |lost: &Lost| {
            self.lost
                .iter()
                .any(|copy| copy.is_copy() && copy.node == lost.node && copy.to <= acked)
        };
        self.lost.iter().any(|lost| sent <= lost.to && was_copy(lost))
    }

    /// Whether a message of QoS 2 may come twice because of disks that were put back or copied (decision 0014).
    pub fn may_come_again(&self, delivery: &Delivered) -> bool {
        let publish = &self.publishes[delivery.number];
        let sent = publish.sent.unwrap_or_default();
        let is_of = |node: usize| {
            publish.transmissions.iter().any(|transmission| transmission.node == node)
        };
        self.lost.iter().any(|lost| {
            let meets = lost.to..lost.to + MEETING;
            let is_in_two_places = lost.is_copy() && [lost.node, lost.of].contains(&delivery.node);
            let may_be_unsent = (lost.is_copy() || lost.has_restarted)
                && self.in_backups.contains(&(lost.backed_up, delivery.number));
            (is_in_two_places && (meets.contains(&sent) || meets.contains(&delivery.at)))
                || (may_be_unsent && is_of(lost.of))
                || self.is_forwarded_again(delivery, lost)
        })
    }

    /// Whether a node has sent one forwarded copy both to a disk and to its successor. Only the lost disk had the delivery.
    fn is_forwarded_again(&self, delivery: &Delivered, lost: &Lost) -> bool {
        let moved = self.moved.get(&(delivery.client, delivery.number));
        let hops = moved.into_iter().flat_map(|it| it.hops.iter().zip(&it.times));
        let (before, after): (Vec<_>, Vec<_>) =
            hops.filter(|(hop, _)| hop.to == lost.node).partition(|(_, at)| **at <= lost.to);
        delivery.node == lost.node
            && (lost.from..=lost.to).contains(&delivery.at)
            && before.iter().any(|(one, _)| after.iter().any(|(other, _)| one.from == other.from))
    }

    /// Follows the events that a node gets, until that node has stored them.
    pub(crate) fn note_confirmations(
        &mut self,
        (from, to): (usize, usize),
        at: Micros,
        frame: &PeerFrame,
    ) {
        match frame {
            PeerFrame::Event { seq: seq @ 1.., message, target: None } => {
                self.unconfirmed
                    .extend(number_in(&message.payload).map(|it| ((from, to, *seq), it)));
            }
            PeerFrame::EventAck { seq } => {
                for (_, number) in
                    self.unconfirmed.extract_if((to, from, 0)..=(to, from, *seq), |_, _| true)
                {
                    self.confirmed.entry((number, from)).or_insert(at);
                }
            }
            // What an earlier link has brought may never have been stored.
            PeerFrame::Hello(_) => self
                .unconfirmed
                .retain(|(sender, receiver, _), _| (*sender, *receiver) != (to, from)),
            _ => {}
        }
    }

    /// Discards the records of a disk since the backup.
    fn forget(&mut self, lost: Lost) {
        let Lost { node, from, .. } = lost;
        self.lost.push(lost);
        self.greeted_by.retain(|(receiver, _)| *receiver != node);
        self.interest.retain(|(receiver, ..), since| *receiver != node || *since < from);
        for subscription in &mut self.subscriptions {
            let is_younger = subscription.granted.is_none_or(|granted| granted >= from);
            if subscription.homes.contains_key(&node) && is_younger {
                subscription.granted = None;
                subscription.homes.clear();
                subscription.stored_since.clear();
            } else if subscription.stored_since.get(&node).is_some_and(|since| *since >= from) {
                subscription.stored_since.remove(&node);
            }
        }
    }
}

/// The messages that a disk has: each text in a row that looks like a payload.
fn numbers_in(rows: &Rows) -> impl Iterator<Item = usize> {
    rows.values().flat_map(|row| row.split(|byte| *byte == b'm').skip(1)).flat_map(|rest| {
        let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).take(9);
        // The next field of the row may begin with the byte of a digit.
        digits.scan(0, |number, digit| {
            *number = 10 * *number + usize::from(digit - b'0');
            Some(*number)
        })
    })
}

impl World {
    pub(crate) fn prepare_restores(&mut self) {
        if self.options.restore {
            self.clock.after(self.restores.pause, Happening::Restore);
        }
    }

    /// A backup is made, or put back.
    pub(crate) fn restore(&mut self) {
        if self.stage > Stage::Break {
            return;
        }
        let at = self.clock.now();
        match self.restores.backup.take() {
            None => {
                let node = self.restores.random.index(self.topology.nodes);
                // A hub needs a replicated volume, and the last member is never a hub.
                let node = if self.topology.is_hub(node) { self.topology.nodes - 1 } else { node };
                self.history.step(at, &[40, node as u64], || format!("node {node} is backed up"));
                let disk = &self.nodes[node].disk;
                let (store_id, rows) = (disk.store_id(), disk.rows());
                self.history.in_backups.extend(numbers_in(&rows).map(|number| (at, number)));
                let boot = self.nodes[node].boot;
                let is_repeat = self.history.lost.iter().any(|lost| lost.node == node)
                    && !self.history.greeted_by.iter().any(|(receiver, _)| *receiver == node);
                self.restores.backup = Some(Backup { node, boot, is_repeat, at, store_id, rows });
            }
            Some(backup) => {
                let is_copied =
                    self.restores.random.permille(self.restores.copied) && !self.has_leaves();
                let (node, from) = if is_copied {
                    ((backup.node + 1) % self.topology.nodes, 0)
                } else {
                    (backup.node, backup.at)
                };
                let has_restarted = backup.is_repeat || self.nodes[backup.node].boot > backup.boot;
                let of = backup.node;
                self.put_back(
                    Lost { node, of, from, backed_up: backup.at, to: at, has_restarted },
                    &backup,
                );
            }
        }
        let delay = self.restores.random.range(self.restores.pause / 4, self.restores.pause * 2);
        self.clock.after(delay, Happening::Restore);
    }

    fn put_back(&mut self, lost: Lost, backup: &Backup) {
        let node = lost.node;
        if !self.nodes[node].is_up() {
            return;
        }
        self.crash(node, if lost.is_copy() { "disk copied" } else { "disk put back" });
        self.nodes[node].put_back(backup.store_id, &backup.rows);
        self.history.forget(lost);
        self.versions.retain(|(of, _), _| *of != node);
        let name = |client: usize| self.clients[client].profile.node == node;
        let theirs: Vec<usize> = (0..self.clients.len()).filter(|client| name(*client)).collect();
        for client in theirs {
            self.clients[client].roaming.lose(lost.from, Some(lost.to));
            let publishes = &self.history.publishes;
            self.wills_off.retain(|will| publishes[*will].client != client);
        }
    }
}
