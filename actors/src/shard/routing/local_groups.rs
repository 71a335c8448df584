//! Share groups as far as their members are on this node: members take turns (MQTT 5, §4.8.2).

use std::collections::BTreeMap;
use std::sync::Arc;

use hashbrown::HashMap;
use outpost_model::{Message, QoS, TopicFilter};

use crate::cell::CellId;
use crate::ports::Gate;
use crate::shard::{Access, Router, Sessions};

/// The groups with a member here.
#[derive(Debug, Default)]
pub(super) struct LocalGroups {
    all: BTreeMap<u32, Group>,
    /// By share name and topic filter.
    ids: HashMap<(String, String), u32>,
    last_id: u32,
}

#[derive(Debug)]
struct Group {
    /// Share name and topic filter.
    name: (String, String),
    members: Vec<Member>,
    /// Index of the member that is asked first.
    next: usize,
}

#[derive(Debug, Clone)]
pub(super) struct Member {
    pub(super) session: u32,
    pub(super) subscriber: CellId,
    qos: QoS,
}

impl Member {
    pub(super) fn new(session: u32, subscriber: CellId, qos: QoS) -> Self {
        Self { session, subscriber, qos }
    }
}

impl LocalGroups {
    /// `Some`: the group is new and has this id.
    pub(super) fn join(&mut self, share: &str, pattern: &str, member: Member) -> Option<u32> {
        if let Some(id) = self.id(share, pattern) {
            self.all.entry(id).and_modify(|group| group.members.push(member));
            return None;
        }
        self.last_id += 1;
        let name = (share.to_owned(), pattern.to_owned());
        self.ids.insert(name.clone(), self.last_id);
        self.all.insert(self.last_id, Group { name, members: vec![member], next: 0 });
        Some(self.last_id)
    }

    /// Replaces the subscription of a session that is a member.
    pub(super) fn change(&mut self, share: &str, pattern: &str, member: &Member) {
        let group = self.id(share, pattern).and_then(|id| self.all.get_mut(&id));
        let members = group.into_iter().flat_map(|group| &mut group.members);
        members.filter(|m| m.session == member.session).for_each(|m| m.clone_from(member));
    }

    /// `Some`: the group had this id and is gone with its last member.
    pub(super) fn leave(&mut self, share: &str, pattern: &str, session: u32) -> Option<u32> {
        let id = self.id(share, pattern)?;
        let group = self.all.get_mut(&id)?;
        let index = group.members.iter().position(|m| m.session == session)?;
        group.members.remove(index);
        if !group.members.is_empty() {
            // The next member keeps its turn.
            group.next = (group.next - usize::from(index < group.next)) % group.members.len();
            return None;
        }
        let group = self.all.remove(&id)?;
        self.ids.remove(&group.name);
        Some(id)
    }

    fn id(&self, share: &str, pattern: &str) -> Option<u32> {
        self.ids.get(&(share.to_owned(), pattern.to_owned())).copied()
    }

    /// The filter as members write it.
    pub(super) fn name(&self, id: u32) -> String {
        self.all.get(&id).map(Group::filter).unwrap_or_default()
    }

    #[cfg(debug_assertions)]
    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// Number of members, all groups together.
    pub(super) fn members(&self) -> usize {
        self.all.values().map(|group| group.members.len()).sum()
    }

    /// Both tables have the same groups, each with a member.
    #[cfg(debug_assertions)]
    pub(super) fn check(&self) {
        assert_eq!(self.all.len(), self.ids.len(), "share groups and their names");
        for (id, group) in &self.all {
            assert_eq!(self.ids.get(&group.name), Some(id), "share group {:?}", group.name);
            assert!(group.next < group.members.len(), "next member of {:?}", group.name);
            assert!(*id <= self.last_id, "id of {:?}", group.name);
        }
    }
}

impl Group {
    fn filter(&self) -> String {
        format!("$share/{}/{}", self.name.0, self.name.1)
    }
}

impl Router {
    /// The group of a shared filter, when it has members here.
    pub(super) fn group_of(&self, share: &str) -> Option<u32> {
        let filter = TopicFilter::new(share.to_owned()).ok()?;
        self.groups.id(filter.share_group()?, filter.pattern())
    }

    pub(crate) fn group_name(&self, id: u32) -> String {
        self.groups.name(id)
    }

    pub(crate) fn shared_subscriptions(&self) -> u64 {
        self.groups.members() as u64
    }

    /// Whether a member of the group may read this topic.
    pub(super) fn has_reader(
        &self,
        id: u32,
        topic: &str,
        access: &Access,
        sessions: &Sessions,
        gate: &dyn Gate,
    ) -> bool {
        let reads = |member: &Member| {
            !access.is_revoked(member.subscriber)
                && access.may_receive(member.session, topic, sessions, gate)
        };
        self.groups.all.get(&id).is_some_and(|group| group.members.iter().any(reads))
    }

    /// Whether every member that could take a QoS 1 or 2 message is full.
    pub(crate) fn is_group_full(&self, id: u32, access: &Access, sessions: &Sessions) -> bool {
        self.has_member(id, QoS::AtLeastOnce, false, false, access, sessions)
            && !self.has_member(id, QoS::AtLeastOnce, false, true, access, sessions)
    }

    /// Whether a group has a member here that takes a message: one that is connected or, unless `connected`, one that is away
    /// and has messages queued. With `room`, members with a full queue do not count.
    pub(super) fn has_member(
        &self,
        id: u32,
        qos: QoS,
        connected: bool,
        room: bool,
        access: &Access,
        sessions: &Sessions,
    ) -> bool {
        let group = self.groups.all.get(&id);
        group.is_some_and(|g| {
            g.members.iter().any(|m| access.fits_member(m, qos, connected, room, sessions))
        })
    }

    /// Whether a message for the group would wait in memory with any of its members.
    pub(crate) fn is_group_behind(&self, id: u32, sessions: &Sessions) -> bool {
        let Some(group) = self.groups.all.get(&id) else { return false };
        group.members.iter().all(|m| sessions.is_behind(m.session))
    }

    /// The sessions of a group's members.
    pub(crate) fn members_of(&self, id: u32) -> impl Iterator<Item = u32> {
        self.groups.all.get(&id).into_iter().flat_map(|group| &group.members).map(|it| it.session)
    }

    /// The member of a group that gets a message, and the filter of that group.
    pub(super) fn take_turn(
        &mut self,
        id: u32,
        message: &Message,
        access: &Access,
        sessions: &Sessions,
        gate: &dyn Gate,
    ) -> Option<(Member, Arc<str>)> {
        let group = self.groups.all.get_mut(&id)?;
        let index = access.next_member(group, message, sessions, gate)?;
        group.next = (index + 1) % group.members.len();
        Some((group.members[index].clone(), group.filter().into()))
    }
}

impl Access {
    /// Index of the next member: one that is connected and has room, else a durable one with room, else a durable one that
    /// gives up an older message.
    fn next_member(
        &self,
        group: &Group,
        message: &Message,
        sessions: &Sessions,
        gate: &dyn Gate,
    ) -> Option<usize> {
        let count = group.members.len();
        let find = |connected: bool, room: bool| {
            let mut turns = (0..count).map(|i| (group.next + i) % count);
            turns.find(|index| {
                let member = &group.members[*index];
                self.fits_member(member, message.qos, connected, room, sessions)
                    && self.may_receive(member.session, &message.topic, sessions, gate)
            })
        };
        find(true, true).or_else(|| find(false, true)).or_else(|| find(false, false))
    }

    fn fits_member(
        &self,
        member: &Member,
        qos: QoS,
        connected: bool,
        room: bool,
        sessions: &Sessions,
    ) -> bool {
        let waits = qos.min(member.qos) > QoS::AtMostOnce;
        sessions.get(member.session).is_some_and(|s| {
            let here = s.conn.is_some() || (!connected && s.durable && waits);
            here && (!room || !sessions.lacks_room(s)) && !self.is_revoked(member.subscriber)
        })
    }
}
