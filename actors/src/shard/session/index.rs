//! Finds sessions by client id. The index holds their slots only; the client ids stand in the slots.

use std::hash::BuildHasher;

use hashbrown::{DefaultHashBuilder, HashTable};
use slab::Slab;

use crate::session::SessionId;
use crate::shard::session::Sessions;
use crate::shard::session::slot::SessionSlot;

#[derive(Debug, Default)]
pub(crate) struct SessionIndex {
    hasher: DefaultHashBuilder,
    slots: HashTable<SessionId>,
}

impl SessionIndex {
    pub(super) fn find(&self, sessions: &Slab<SessionSlot>, client_id: &str) -> Option<SessionId> {
        let is_it = |slot: &SessionId| *sessions[slot.index()].client_id == *client_id;
        self.slots.find(self.hasher.hash_one(client_id), is_it).copied()
    }

    fn insert(&mut self, sessions: &Slab<SessionSlot>, session: SessionId) {
        let hash_of = |slot: &SessionId| self.hasher.hash_one(&*sessions[slot.index()].client_id);
        self.slots.insert_unique(hash_of(&session), session, hash_of);
    }

    fn remove(&mut self, client_id: &str, session: SessionId) {
        let found = self.slots.find_entry(self.hasher.hash_one(client_id), |at| *at == session);
        if let Ok(found) = found {
            found.remove();
        }
    }

    #[cfg(debug_assertions)]
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(super) fn shrink(&mut self, sessions: &Slab<SessionSlot>) {
        let hash_of = |slot: &SessionId| self.hasher.hash_one(&*sessions[slot.index()].client_id);
        self.slots.shrink_to_fit(hash_of);
    }
}

impl Sessions {
    pub(crate) fn of_client(&self, client_id: &str) -> Option<SessionId> {
        self.index.find(&self.slots, client_id)
    }

    /// Adds a session to the index; its slot is filled.
    pub(crate) fn add_to_index(&mut self, session: SessionId) {
        self.index.insert(&self.slots, session);
    }

    /// Removes a session from the index; its slot is empty.
    pub(crate) fn remove_from_index(&mut self, client_id: &str, session: SessionId) {
        self.index.remove(client_id, session);
    }
}
