//! Searches all that reaches a leaf for data from outside its share, and all other nodes for what a stolen leaf made up.
//!
//! The search is for words in the bytes, so it also covers kinds of frames and fields that this file does not know.

use std::collections::BTreeMap;

use bytes::Bytes;
use outpost_membership::PeerFrame;

use super::links::decode;
use super::rights::{Rights, STOLEN_SITE};
use super::sites::Sites;
use super::thief::STOLEN;
use crate::clock::{Micros, SECOND};

/// A frame may wait for a slow sync after the hub has decided on it.
const SHRINKING_TAKES: Micros = 2 * SECOND;

#[derive(Debug, Default)]
pub struct Watch {
    /// For each leaf whose share was ever wide at its hub: until when.
    wide_until: BTreeMap<usize, Micros>,
    /// The forwarded requests to shadows: the receiving node, and the frame as text.
    forwards: Vec<(usize, String)>,
}

impl Watch {
    /// Whether a request for this thing was forwarded to `home`, or to any node for a thing without a home at a leaf.
    pub fn was_forwarded(&self, thing: &str, home: Option<usize>) -> bool {
        let quoted = format!("\"{thing}\"");
        let is_to_home = |to: usize| home.is_none_or(|home| home == to);
        self.forwards.iter().any(|(to, text)| is_to_home(*to) && text.contains(&quoted))
    }
}

/// A frame as text. Frames of shadows and of the registry are decoded.
pub fn describe(bytes: &Bytes) -> String {
    match decode(bytes) {
        Ok(Some(PeerFrame::Shadow(frame))) => outpost_shadow::exercise::describe_frame(&frame)
            .unwrap_or_else(|| frame.escape_ascii().to_string()),
        Ok(Some(frame)) => format!("{frame:?}"),
        Ok(None) | Err(_) => bytes.escape_ascii().to_string(),
    }
}

pub fn contains(bytes: &[u8], word: &str) -> bool {
    String::from_utf8_lossy(bytes).contains(word)
}

impl Sites {
    /// Records how wide the shares are that a hub enforces.
    pub(super) fn note_shares(&mut self, hub: usize) {
        let (at, Some(watch)) = (self.clock.now(), &mut self.watch) else { return };
        for leaf in self.sites.iter().filter(|site| site.hub == Some(hub)) {
            let name = &leaf.node.name;
            if self.sites[hub].rights_of(name) == Some(Rights::of(name, true)) {
                watch.wide_until.insert(leaf.node.index, Micros::MAX);
            } else if let Some(until) = watch.wide_until.get_mut(&leaf.node.index) {
                *until = (*until).min(at + SHRINKING_TAKES);
            }
        }
    }

    /// The widest share that a leaf has had since a time.
    pub fn widest_since(&self, leaf: usize, since: Micros) -> Rights {
        let until = self.watch.as_ref().and_then(|watch| watch.wide_until.get(&leaf));
        Rights::of(self.name(leaf), until.is_some_and(|until| *until >= since))
    }

    pub(super) fn watch_frame(&mut self, from: usize, to: usize, frame: &PeerFrame, bytes: &Bytes) {
        if self.watch.is_none() || self.is_stolen(from) {
            return;
        }
        let mut text = String::from_utf8_lossy(bytes).into_owned();
        if let PeerFrame::Shadow(_) = frame {
            let described = describe(bytes);
            text += &described;
            if let Some(watch) = self.watch.as_mut().filter(|_| described.starts_with("Forward")) {
                watch.forwards.push((to, described));
            }
        }
        if !self.is_stolen(to) && text.contains(STOLEN) {
            self.violation(format!("STOLEN data goes from {from} to {to}: {}", describe(bytes)));
        } else if from >= self.members && text.contains("local") {
            self.violation(format!("LOCAL data leaves node {from}: {}", describe(bytes)));
        } else if from.max(to) >= self.members && !outpost_membership::leaf::crosses(frame) {
            self.violation(format!(
                "LEAK of a frame that only members exchange, from {from} to {to}: {frame:?}"
            ));
        } else if to >= self.members {
            let rights = self.widest_since(to, self.clock.now());
            let is_foreign = match frame {
                PeerFrame::Event { message, .. } | PeerFrame::EventAhead { message, .. } => {
                    let thing = message.topic.strip_prefix("$aws/things/");
                    !rights.receives(&message.topic)
                        && !thing.is_some_and(|thing| rights.has_thing(thing))
                }
                PeerFrame::Retained { entry, .. } => !rights.retains(&entry.topic),
                _ => false,
            };
            if is_foreign || self.foreign_words(to).iter().any(|word| text.contains(word)) {
                self.violation(format!("LEAK to {}: {}", self.name(to), describe(bytes)));
            }
        }
    }

    pub(super) fn watch_client(&mut self, client: usize, bytes: &[u8]) {
        if self.watch.is_some() && contains(bytes, STOLEN) {
            self.violation(format!(
                "STOLEN data reaches client-{client}: {}",
                bytes.escape_ascii()
            ));
        }
    }

    /// Words of which each name outside the share of a leaf has one.
    pub fn foreign_words(&self, leaf: usize) -> Vec<String> {
        let mut words = vec!["secret".to_owned(), "client-".to_owned()];
        for other in self.leaves().filter(|other| *other != leaf) {
            let name = self.name(other);
            words.extend([format!("{name}/own"), format!("cmd/{name}"), format!("{name}-")]);
        }
        if self.name(leaf) == STOLEN_SITE {
            words.extend(["mail/", "chat/", "news/"].map(str::to_owned));
        } else if !self.widest_since(leaf, self.clock.now()).receives("news/") {
            words.extend(["news/own".to_owned(), format!("extra-{}-own", self.name(leaf))]);
        }
        words
    }
}
