//! Carries the frames of health over links and circuits, and answers the questions of other nodes.

use std::sync::atomic::Ordering::Relaxed;

use outpost_api::features::things::EndedAlarmsQuery;
use outpost_cluster::{BoxFuture, LinkFull, LinkHandle};
use outpost_health::{Health, LeafShare};
use outpost_membership::PeerFrame;
use outpost_model::NodeId;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tracing::{debug, warn};

use super::Supervisor;
use super::deltas::SiteWrites;
use crate::cluster::links::LinkPart;
use crate::cluster::queries::Responder;
use crate::leaves::{Leaf, Role};

/// The subject of the questions below.
pub(super) const SUBJECT: &str = "things";

/// Its JSON form is part of the wire between nodes.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Question {
    /// For each name: the age of its last message in milliseconds, and whether it is connected.
    Times(Vec<String>),
    /// For each name: the value of its messages that says most.
    Values(Vec<String>),
    /// The page of a device that this node judges.
    Detail(String),
    /// The events with which this node has ended alarms.
    Ended(EndedAlarmsQuery),
    /// For each entry: whether the site has the writes, or null.
    Writes(Vec<SiteWrites>),
    /// For each name: the filters on which its data come.
    Topics(Vec<String>),
    /// Changes of descriptions, from another member of the pool.
    Described(String),
}

impl Supervisor {
    pub(super) fn send_frames(&self, health: &mut Health) {
        self.links.lock().values().for_each(|link| self.send_to(link, health));
    }

    fn send_to(&self, link: &LinkHandle, health: &mut Health) {
        let peer = link.peer();
        let mut next = || match &peer.role {
            Role::Hub(own) => with_share(own, |share| health.poll_frame_for_hub(&peer.name, share)),
            _ => health.poll_frame(&peer.name),
        };
        while let Some(frame) = next() {
            self.frames_sent.fetch_add(1, Relaxed);
            match link.try_send(PeerFrame::Health(frame.into())) {
                Ok(()) => {}
                Err(LinkFull::Closed) => return,
                Err(why) => {
                    warn!(
                        "closing the link to {}: {why}; the next link catches up on the health of devices",
                        link.peer().name
                    );
                    return link.close("the queue is full");
                }
            }
        }
    }
}

pub(super) fn with_share<T>(leaf: &Leaf, act: impl FnOnce(LeafShare<'_>) -> T) -> T {
    act(LeafShare { leaf: &leaf.name, has_thing: &|thing| leaf.share.has_thing(thing) })
}

impl LinkPart for Supervisor {
    fn serves_leaves(&self) -> bool {
        true
    }

    fn peer_up(&self, link: &LinkHandle) {
        let peer = link.peer();
        self.is_dialled.fetch_or(!peer.dialled && peer.relay.is_none(), Relaxed);
        let mut health = self.health();
        if let Role::Leaf(leaf) = &peer.role {
            // The link may come before the task that follows the table.
            health.set_hub(&leaf.name, &leaf.hub);
        }
        health.handle_link(&peer.name, true);
        self.links.lock().insert(peer.id, link.clone());
        self.sharing.handle_link(peer);
        self.things.wake();
    }

    fn peer_down(&self, peer: NodeId) {
        let mut health = self.health();
        if let Some(link) = self.links.lock().remove(&peer) {
            health.handle_link(&link.peer().name, false);
            self.things.wake();
        }
    }

    fn take_frame(&self, peer: NodeId, frame: &PeerFrame) -> bool {
        let PeerFrame::Health(bytes) = frame else { return false };
        let mut health = self.health();
        if let Some(link) = self.links.lock().get(&peer) {
            let had_foreign = match &link.peer().role {
                Role::Leaf(leaf) => {
                    with_share(leaf, |share| health.handle_frame_of_leaf(share, bytes))
                }
                _ => health.handle_frame(&link.peer().name, bytes).map(|()| false),
            };
            if had_foreign == Ok(true) {
                self.leaves.note_outside(peer, "the health of foreign devices");
            } else if had_foreign.is_err() {
                debug!(
                    "skipping an unknown frame of {} about the health of devices",
                    link.peer().name
                );
            }
            self.send_to(link, &mut health);
            self.things.wake();
        }
        true
    }
}

impl Responder for Supervisor {
    fn respond(&self, _: NodeId, question: Value) -> BoxFuture<'_, Value> {
        Box::pin(async move {
            match serde_json::from_value(question) {
                Ok(Question::Times(names)) => {
                    let health = self.health();
                    let now_ms = self.shard.clock().date_ms();
                    let times = |name: &String| {
                        let thing = health.named(name)?;
                        Some((
                            thing.last_message_ms().map(|ms| now_ms.saturating_sub(ms)),
                            thing.is_connected()?,
                        ))
                    };
                    json!(names.iter().map(times).collect::<Vec<_>>())
                }
                Ok(Question::Values(names)) => {
                    let health = self.health();
                    let value = |name: &String| self.main_value(health.named(name)?);
                    json!(names.iter().map(value).collect::<Vec<_>>())
                }
                Ok(Question::Detail(name)) => {
                    let detail = self.own_detail(&name).await;
                    json!(detail.filter(|detail| detail.thing.node.as_ref() == Some(&self.name)))
                }
                Ok(Question::Ended(query)) => json!(self.own_ends(query).await.ok()),
                Ok(Question::Writes(asked)) => json!(self.sites_have(asked).await),
                Ok(Question::Topics(names)) => {
                    names.iter().map(|name| json!(self.own_topics(name))).collect()
                }
                Ok(Question::Described(page)) => {
                    json!(self.take_descriptions(&page).map(|()| true))
                }
                Err(_) => Value::Null,
            }
        })
    }
}
