//! EMQX's events of single messages. They happen in the middle of a delivery, so they are noted there and raised afterwards.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use base64ct::{Base64, Encoding};
use bytestring::ByteString;
use outpost_model::{Message, MessageId, Now, QoS};
use outpost_telemetry::Subject;
use serde::Serialize;
use serde_json::{Map, Value, json};

use super::Feeds;
use super::client_events::with_peer;
use super::events::{ACKED, DELIVERED, DELIVERY_DROPPED, DROPPED};
use crate::channel::Recipient;
use crate::ledger::DropReason;
use crate::rules::INGEST_TOPICS;
use crate::session::SessionId;
use crate::shard::routing::service::service_of;
use crate::shard::{Clocks, Connections, Sessions, Shard, ShardConfig};

/// Messages whose publisher is kept for `from_clientid` and `from_username`. The events of an older message have null there.
const PUBLISHERS_KEPT: usize = 16_384;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Delivered,
    Acked,
    /// The message of a client has no subscriber.
    Unwanted,
    Dropped(DropReason),
}

#[derive(Debug, Default)]
pub(super) struct MessageEvents {
    /// Emptied whenever the shard settles.
    noted: VecDeque<Noted>,
    /// By the number of a message of this node.
    publishers: BTreeMap<u64, Client>,
}

#[derive(Debug, Clone)]
struct Client {
    id: ByteString,
    user: Option<Arc<str>>,
}

#[derive(Debug)]
struct Noted {
    fate: Fate,
    /// The receiver; of an unwanted message, the publisher.
    client: Client,
    remote: Option<SocketAddr>,
    id: MessageId,
    /// Empty if it is unknown.
    topic: ByteString,
    /// `None`: the message is on disk only.
    message: Option<Message>,
}

/// The payload is written once, and never copied into a tree.
#[derive(Serialize)]
struct WithPayload<'a> {
    #[serde(flatten)]
    columns: Value,
    payload: Option<Cow<'a, str>>,
}

impl Feeds {
    /// Whether a feed reads events of single messages.
    #[inline]
    pub(crate) fn watches_messages(&self) -> bool {
        self.watched.messages
    }

    /// Whether events of single messages wait to be raised.
    pub(crate) fn has_noted(&self) -> bool {
        !self.messages.noted.is_empty()
    }

    /// The node has accepted a message of the client of this session.
    #[cold]
    pub(crate) fn note_published(
        &mut self,
        session: SessionId,
        message: &Message,
        recipients: &[Recipient],
        sessions: &Sessions,
        connections: &Connections,
        config: &ShardConfig,
    ) {
        let Some(client) = self.client_of(session, sessions) else { return };
        let publishers = &mut self.messages.publishers;
        publishers.insert(message.id.seq, client);
        if publishers.len() > PUBLISHERS_KEPT {
            publishers.pop_first();
        }
        // As in EMQX, a rule is no subscriber.
        if recipients.iter().all(|recipient| matches!(recipient, Recipient::Feed(_)))
            && service_of(&message.topic, config).is_none()
            && !message.topic.starts_with(INGEST_TOPICS)
        {
            self.note_fate(Fate::Unwanted, session, message, message.qos, sessions, connections);
        }
    }

    /// `qos` is that of the delivery.
    #[inline]
    pub(crate) fn note_fate(
        &mut self,
        fate: Fate,
        session: SessionId,
        message: &Message,
        qos: QoS,
        sessions: &Sessions,
        connections: &Connections,
    ) {
        if self.watches_messages() && !message.topic.starts_with("$SYS/") {
            self.note_event(
                fate,
                session,
                (message.id, message.topic.clone()),
                Some(Message { qos, ..message.clone() }),
                sessions,
                connections,
            );
        }
    }

    /// A session has lost a message. Of one on disk, only the subject is known.
    #[inline]
    pub(crate) fn note_lost(
        &mut self,
        session: SessionId,
        why: DropReason,
        subject: &Subject<'_>,
        sessions: &Sessions,
        connections: &Connections,
    ) {
        if let Some(id) = subject.id.filter(|_| self.watches_messages()) {
            self.note_event(
                Fate::Dropped(why),
                session,
                (id, subject.topic.into()),
                None,
                sessions,
                connections,
            );
        }
    }

    #[cold]
    fn note_event(
        &mut self,
        fate: Fate,
        session: SessionId,
        (id, topic): (MessageId, ByteString),
        message: Option<Message>,
        sessions: &Sessions,
        connections: &Connections,
    ) {
        let Some(client) = self.client_of(session, sessions) else { return };
        let remote = sessions.remote_of(session, connections);
        self.messages.noted.push_back(Noted { fate, client, remote, id, topic, message });
    }

    fn columns(&self, noted: &Noted, clocks: &Clocks, config: &ShardConfig, now: Now) -> Value {
        let Noted { fate, client, remote, id, topic, message } = noted;
        let message = message.as_ref();
        let pairs = message
            .and_then(|message| message.properties.as_ref())
            .into_iter()
            .flat_map(|all| &all.user);
        let pairs = pairs.map(|(key, value)| (key.to_string(), Value::from(&**value)));
        let mut columns = json!({
            "id": format!("{:032X}", u128::from_be_bytes(id.to_bytes())),
            "clientid": &*client.id,
            "username": client.user.as_deref(),
            "topic": Some(&**topic).filter(|topic| !topic.is_empty()),
            "qos": message.map(|message| message.qos as u8),
            "flags": { "dup": false, "retain": message.is_some_and(|message| message.retain) },
            "pub_props": { "User-Property": pairs.collect::<Map<_, _>>() },
            "publish_received_at": message.map(|message| clocks.date_of(message, now).wall_ms),
            "timestamp": clocks.date(now).unix_ms(),
        });
        if *fate != Fate::Unwanted {
            let from = self.messages.publishers.get(&id.seq).filter(|_| id.node == config.node);
            columns["from_clientid"] = from.map(|from| &*from.id).into();
            columns["from_username"] = from.and_then(|from| from.user.as_deref()).into();
        }
        with_peer(columns, *remote)
    }

    /// `None` for a feed, whose drops must not raise further events.
    fn client_of(&self, session: SessionId, sessions: &Sessions) -> Option<Client> {
        let slot = sessions.get(session).filter(|_| !self.contains(session))?;
        Some(Client { id: slot.client_id(), user: slot.user.clone() })
    }
}

impl Shard {
    /// `false`: no event was noted.
    #[inline]
    pub(crate) fn raise_noted(&mut self) -> bool {
        let Some(noted) = self.feeds.messages.noted.pop_front() else { return false };
        self.raise_fate(&noted);
        true
    }

    #[cold]
    fn raise_fate(&mut self, noted: &Noted) {
        let (topic, event, reason) = match noted.fate {
            Fate::Delivered => (DELIVERED, "message.delivered", None),
            Fate::Acked => (ACKED, "message.acked", None),
            Fate::Unwanted => (DROPPED, "message.dropped", Some("no_subscribers")),
            Fate::Dropped(why) => (DELIVERY_DROPPED, "delivery.dropped", Some(drop_reason(why))),
        };
        let feeds = self.readers_of(topic);
        if feeds.is_empty() {
            return;
        }
        let mut columns = self.feeds.columns(noted, &self.clocks, &self.config, self.now);
        columns["event"] = event.into();
        if let Some(reason) = reason {
            columns["reason"] = reason.into();
        }
        let bytes = noted.message.as_ref().map(|message| &message.payload[..]);
        let text = |bytes| {
            str::from_utf8(bytes).map_or_else(|_| Base64::encode_string(bytes).into(), Cow::from)
        };
        let mut json =
            Vec::with_capacity(bytes.map_or(0, |bytes| bytes.len() + bytes.len() / 8) + 512);
        serde_json::to_writer(&mut json, &WithPayload { columns, payload: bytes.map(text) })
            .expect("the columns are an object");
        let qos = noted.message.as_ref().map_or(QoS::AtLeastOnce, |message| message.qos);
        self.add_event(&feeds, (topic, json.into()), qos.min(QoS::AtLeastOnce), None);
    }
}

/// EMQX's word for the reason, if it has one.
fn drop_reason(why: DropReason) -> &'static str {
    match why {
        DropReason::Offline => "qos0_msg",
        DropReason::SlowClient | DropReason::QueueFull => "queue_full",
        other => other.name(),
    }
}
