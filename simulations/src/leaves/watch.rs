//! Searches all that reaches a leaf for data from outside its share, and all other nodes for what a stolen leaf made up.
//!
//! The search is for words in the bytes, so it also covers kinds of frames and fields that this file does not know.

use std::collections::BTreeMap;

use bytes::Bytes;
use outpost_membership::PeerFrame;
use outpost_shadow::exercise::describe_frame;

use super::rights::{Rights, STOLEN_SITE};
use super::thief::STOLEN;
use crate::client::number_in;
use crate::clock::{Micros, SECOND};
use crate::node::Link;
use crate::profile::Role;
use crate::world::World;

/// A frame may wait for a slow sync after the hub has decided on it.
const SHRINKING_TAKES: Micros = 2 * SECOND;

#[derive(Debug, Default)]
pub struct Watch {
    /// For each leaf whose share was ever wide at its hub: until when.
    wide_until: BTreeMap<usize, Micros>,
    /// When a published message was first sent to a member, by that member and the message's number.
    reached: BTreeMap<(usize, usize), Micros>,
}

/// A frame as text. Frames of shadows are decoded.
pub fn describe(frame: &PeerFrame) -> String {
    let shadow = if let PeerFrame::Shadow(bytes) = frame { describe_frame(bytes) } else { None };
    shadow.unwrap_or_else(|| format!("{frame:?}"))
}

pub fn contains(bytes: &[u8], word: &str) -> bool {
    String::from_utf8_lossy(bytes).contains(word)
}

impl World {
    /// Records how wide the shares are that a hub enforces.
    pub(crate) fn note_shares(&mut self, hub: usize) {
        let (at, Some(watch)) = (self.clock.now(), &mut self.leaves.watch) else { return };
        let site = self.nodes[hub].site.as_ref().expect("a run with leaves");
        for leaf in self.topology.leaves().filter(|leaf| self.topology.hub_of(*leaf) == Some(hub)) {
            let name = &self.nodes[leaf].name;
            if site.rights_of(name) == Some(Rights::of(name, true)) {
                watch.wide_until.insert(leaf, Micros::MAX);
            } else if let Some(until) = watch.wide_until.get_mut(&leaf) {
                *until = (*until).min(at + SHRINKING_TAKES);
            }
        }
    }

    /// The widest share that a leaf has had since a time.
    pub(super) fn widest_since(&self, leaf: usize, since: Micros) -> Rights {
        let until = self.leaves.watch.as_ref().and_then(|watch| watch.wide_until.get(&leaf));
        Rights::of(self.name(leaf), until.is_some_and(|until| *until >= since))
    }

    pub(super) fn watch_frame(&mut self, from: usize, to: usize, frame: &PeerFrame, bytes: &Bytes) {
        if self.leaves.watch.is_none() || self.is_stolen(from) {
            return;
        }
        let decided_at = self.decided_at(from, to, frame);
        let mut text = String::from_utf8_lossy(bytes).into_owned();
        if let PeerFrame::Shadow(_) = frame {
            text += &describe(frame);
        }
        if !self.is_stolen(to) && text.contains(STOLEN) {
            self.violation(format!("STOLEN data goes from {from} to {to}: {}", describe(frame)));
        } else if !self.is_member(from) && text.contains("local") {
            self.violation(format!("LOCAL data leaves node {from}: {}", describe(frame)));
        } else if !self.is_member(from.max(to)) && !outpost_membership::leaf::crosses(frame) {
            self.violation(format!(
                "LEAK of a frame that only members exchange, from {from} to {to}: {frame:?}"
            ));
        } else if !self.is_member(to) {
            let rights = self.widest_since(to, decided_at);
            let is_foreign = match frame {
                PeerFrame::Event { message, .. } | PeerFrame::EventAhead { message, .. } => {
                    let thing = message.topic.strip_prefix("$aws/things/");
                    !rights.receives(&message.topic)
                        && !thing.is_some_and(|thing| rights.has_thing(thing))
                }
                PeerFrame::Retained { entry, .. } => !rights.retains(&entry.topic),
                _ => false,
            };
            let words = self.foreign_words(to, decided_at);
            if is_foreign || words.iter().any(|word| text.contains(word)) {
                self.violation(format!("LEAK to {}: {}", self.name(to), describe(frame)));
            }
        }
    }

    /// The time whose share holds for a frame. A message in an outbox still goes down after the share has shrunk.
    fn decided_at(&mut self, from: usize, to: usize, frame: &PeerFrame) -> Micros {
        let now = self.clock.now();
        let (PeerFrame::Event { seq, message, .. } | PeerFrame::EventAhead { seq, message, .. }) =
            frame
        else {
            return now;
        };
        let (Some(watch), Some(number)) = (&mut self.leaves.watch, number_in(&message.payload))
        else {
            return now;
        };
        watch.reached.entry((to, number)).or_insert(now);
        let accepted = || {
            let sent = &self.history.publishes.get(number)?.transmissions;
            sent.iter().find(|it| it.node == from).map(|it| it.at)
        };
        let queued_at = watch.reached.get(&(from, number)).copied().or_else(accepted);
        queued_at.filter(|_| *seq != 0).unwrap_or(now)
    }

    pub(crate) fn watch_client(&mut self, client: usize, bytes: &[u8]) {
        if self.leaves.watch.is_some() && contains(bytes, STOLEN) {
            self.violation(format!(
                "STOLEN data reaches client-{client}: {}",
                bytes.escape_ascii()
            ));
        }
    }

    /// A node has closed the connection of a client. No leaf can cause that.
    pub(crate) fn watch_close(&mut self, (client, number): Link) {
        let this = &self.clients[client];
        let is_in_use = this.profile.role == Role::SiteDevice
            && this.is_connected()
            && this.link_number == number;
        if is_in_use && self.is_untouched(this.profile.node) {
            self.violation(format!("DISCONNECTED client-{client} at node {}", this.profile.node));
        }
    }

    /// A member has a new store or new stamps. No leaf can cause that either.
    pub(crate) fn watch_renewal(&mut self, node: usize, what: &str) {
        if self.has_leaves() && self.is_member(node) && self.is_untouched(node) {
            self.violation(format!("RENEWED {what} at node {node}"));
        }
    }

    /// Whether no operator and no backup can reach a node.
    pub(super) fn is_untouched(&self, node: usize) -> bool {
        let is_restored = self.history.losses().any(|it| it.backup.is_some_and(|it| it.of == node));
        !self.is_member(node) || !(self.options.maintain || self.options.restore || is_restored)
    }

    /// Words of which each name outside the share of a leaf since a time has one.
    pub(super) fn foreign_words(&self, leaf: usize, since: Micros) -> Vec<String> {
        let mut words = vec!["secret".to_owned(), "client-".to_owned()];
        for other in self.topology.leaves().filter(|other| *other != leaf) {
            let name = self.name(other);
            words.extend([format!("{name}/own"), format!("cmd/{name}"), format!("{name}-")]);
        }
        if self.name(leaf) == STOLEN_SITE {
            words.extend(["mail/", "chat/", "news/"].map(str::to_owned));
        } else if !self.widest_since(leaf, since).receives("news/") {
            words.extend(["news/own".to_owned(), format!("extra-{}-own", self.name(leaf))]);
        }
        words
    }
}
