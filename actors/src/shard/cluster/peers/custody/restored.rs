//! A peer runs on a backup, which lacks the sessions and subscriptions that came to that peer later.
//!
//! The outbox goes to the backup, for the subscriptions that the backup has. As the peer acknowledges these messages, copies are held for the
//! other subscriptions. Their clients subscribe again and request the copies, as they do after the loss of a whole store.

use outpost_model::NodeId;

use super::{HELD_MS_MAX, Loss};
use crate::shard::cluster::peers::outbox::Owed;
use crate::shard::{Directory, LogLevel, Outboxes, Peers};

impl Peers {
    /// The last event for a restored peer of which a copy is to be held.
    pub(crate) fn restored_upto(&self, id: NodeId) -> Option<u64> {
        self.custody.former.get(&id)?.record.restored_upto
    }

    /// Whether some of these events are still in the outbox.
    pub(super) fn lacks_copies(&self, id: NodeId) -> bool {
        self.get(id).zip(self.restored_upto(id)).is_some_and(|(peer, upto)| peer.owes_upto(upto))
    }
}

impl Directory<'_> {
    /// At the first hello of a restored member: the clients that had sessions there.
    pub(super) fn clients_of_restored(&self, id: NodeId) -> Vec<String> {
        let Self { peers, cluster_state, clocks, config, now, .. } = self;
        let loss = peers.loss_of(id, cluster_state, clocks, *now);
        // A tail that has returned from a lost store still has the keys of held messages.
        let peer =
            peers.get(id).filter(|peer| peer.tail.as_ref().is_none_or(|it| !it.head.is_held));
        let backup = peer.filter(|it| it.record.store_id != 0).and_then(|it| it.earlier.first());
        let is_first_loss = loss.is_none_or(|loss| loss == Loss::Restored);
        if !is_first_loss || backup.is_none_or(|it| it.node != id) {
            return Vec::new();
        }
        cluster_state.clients_with_sessions_at(id, true, config)
    }
}

impl Outboxes<'_> {
    pub(super) fn hold_for_restored(&mut self, id: NodeId, clients: Vec<String>) {
        let text = format!(
            "peer {} runs on a backup, which may lack subscriptions of {}; messages are held for {} hours, for clients that subscribe again",
            self.peers.peer_name(id),
            outpost_model::counted(clients.len(), "client"),
            HELD_MS_MAX / 3_600_000
        );
        self.events.log(LogLevel::Warn, text);
        self.begin_former(id);
        let former = self.peers.former_mut(id, self.now);
        former.add_clients(id, clients, self.journal);
        former.record.restored_upto = Some(self.message_ids.last());
        former.write_record(id, self.journal);
    }

    /// Holds a copy of an event that a restored peer has acknowledged. The row in the outbox is still there.
    pub(crate) fn hold_acked(&mut self, id: NodeId, owed: &Owed) {
        let target = self.peers.target_of_owed(id, owed, self.journal, self.config);
        if owed.is_part || target.is_some_and(|it| it.hops > 0) {
            return;
        }
        let message =
            self.read_owed(id, owed.seq, false).ok().flatten().map(|(message, _)| message);
        let topic = message.as_ref().map(|message| &*message.topic);
        let (peer, former) = (self.peers.get(id), self.peers.custody.former.get(&id));
        let is_taken = topic.zip(peer.zip(former)).is_some_and(|(topic, (peer, former))| {
            peer.interest.wants(topic) == Some(true) || former.interest.wants(topic).is_none()
        });
        let copy = Owed { is_taken, ..Owed::on_disk(owed.seq, owed.bytes, owed.topic, None) };
        if topic.is_none() {
            // The next read of the contents tries this message again, and counts a damaged one.
            self.peers.former_mut(id, self.now).contents.read_below = 0;
        }
        self.ledger.owed += 1;
        self.journal.share_body(self.peers.own_message(owed.seq, self.config));
        self.peers.note_contents(id, &copy, topic, self.config);
        self.hold(id, copy);
    }
}
