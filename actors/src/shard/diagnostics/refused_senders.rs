//! The senders whose attempts keep being refused, for the list of problems. [`Outcomes`] decides.
//!
//! An entry ends by a fact where there is one: an attempt is accepted, the access rules allow the topic now, or the store writes
//! again. A restart is no such fact, so the entries that are shown have a row.

use std::collections::BTreeMap;

use bytestring::ByteString;
use minicbor::{Decode, Encode};
use outpost_flow::outcomes::{Attempt, Outcomes, RefusedSender, Sent};
use outpost_model::{NodeId, Now, QoS, TopicFilter};
use outpost_mqtt::packet::{Publish, ReasonCode, Version};
use outpost_shadow::parse_topic;
use outpost_store::{ReadError, Space};

use crate::ports::{Action, Identity};
use crate::record;
use crate::session::SessionId;
use crate::shard::diagnostics::refusals::cut;
use crate::shard::diagnostics::sys_topics::is_sys;
use crate::shard::session::slot::SessionSlot;
use crate::shard::{
    Connections, Diagnostics, Incident, IncidentKind, Notes, Peers, Refusing, Shard, ShardJournal,
};

/// Senders with recent refusals whose outcomes are kept. A further sender replaces one of them. Lower: a storm of refusals hides
/// more of its senders; higher: memory. `outpost_mqtt_limits_reached_total`
const SENDERS_MAX: usize = 1_024;

/// The row has the first of the senders that are shown. That is enough to keep an alarm open, and a storm writes little.
const STORED_SENDERS: usize = 16;

/// In `Space::Meta`: a list of [`Stored`].
const KEY: &[u8] = b"refused_senders";

/// This limit costs only the address that reaches it, and a stranger must raise no alarm.
const OF_ONE_ADDRESS: &str = "limits.connect_rate_per_address_max";

/// Tasmota describes itself here by default, and works without that.
const TASMOTA_DISCOVERY: &str = "tasmota/discovery/";

#[derive(Debug, Default)]
pub(super) struct RefusedSenders {
    /// By the client id, the name of the shadow, or the id of the leaf as a decimal number.
    all: BTreeMap<(Attempt, ByteString), Followed>,
    stored: Vec<Stored>,
}

#[derive(Debug, Default)]
struct Followed {
    outcomes: Outcomes,
    /// See [`RefusedSender::object`].
    object: ByteString,
    /// The access rules have refused the `object`, so they can show when the problem is solved.
    is_denied: bool,
    /// The last refusal was that of a stalled store. No row is written in a stall, so a restart ends such an entry too.
    is_of_stall: bool,
    /// The connection of the last refusal, if a repeat would be refused too.
    connection: Option<u64>,
    /// The sender of a refused message. The rules can then be asked while a client with a clean session sleeps.
    identity: Option<Identity>,
}

#[derive(Debug, Encode, Decode)]
struct Stored {
    #[n(0)]
    attempt: u8,
    #[n(1)]
    name: String,
    #[n(2)]
    object: String,
    #[n(3)]
    is_denied: bool,
    /// See [`Outcomes::summary`].
    #[n(4)]
    summary: (u16, u32, u64),
}

impl Refusing<'_> {
    pub(super) fn count_refused_publish(
        &mut self,
        session: SessionId,
        publish: &Publish,
        reason: ReasonCode,
    ) {
        let Some(slot) = self.sessions.get(session) else { return };
        let Some(sent) = sent_by(slot, self.connections) else { return };
        let topic = &*publish.topic;
        let who = slot.identity();
        let now_ms = self.now.mono_ms;
        let is_lasting = !reason.is_transient();
        let version = slot.conn.and_then(|conn| Some(self.connections.get(conn)?.version()));
        let is_acknowledged =
            is_lasting && publish.qos > QoS::AtMostOnce && version != Some(Version::V5);
        // The rules are not asked again, because another thread may have changed them since the refusal.
        let is_denied = reason == ReasonCode::NotAuthorized
            && !self.access.is_asked(session, self.sessions)
            && !self.sessions.is_reserved_for(session, topic, self.config, self.gate);
        // Any other denial is one that an operator has asked for.
        let is_futile = match reason {
            ReasonCode::NotAuthorized => {
                let is_unasked = is_sys(topic) || topic.starts_with(TASMOTA_DISCOVERY);
                is_denied && !is_unasked && self.gate.lacks_rule(&who, Action::Publish, topic)
            }
            _ => is_acknowledged,
        };
        let is_of_stall = reason == ReasonCode::QuotaExceeded && self.journal.stalled().is_some();
        let object = if reason == ReasonCode::PacketTooLarge {
            "listen.mqtt.packet_max_bytes"
        } else {
            topic
        };
        let mut notes = self.notes();
        let connection = is_lasting.then_some(sent.connection);
        let all = notes.follow(Attempt::Message, &who.client_id);
        all.is_of_stall = is_of_stall;
        all.identity = Some(who.clone());
        all.describe(object, is_denied, connection).refuse_last(sent, now_ms);
        if is_futile {
            let futile = notes.follow(Attempt::FutileMessage, &who.client_id);
            futile.identity = Some(who.clone());
            let outcomes = futile.describe(object, is_denied, connection);
            outcomes.refuse(now_ms);
            if is_acknowledged {
                outcomes.set_serious();
            }
        }
    }

    pub(super) fn count_refused_subscription(
        &mut self,
        session: SessionId,
        filter: &str,
        reason: ReasonCode,
    ) {
        let Some(who) = self.sessions.get(session).map(SessionSlot::identity) else { return };
        let is_denied = reason == ReasonCode::NotAuthorized;
        let lacks_rule = || {
            !self.access.is_asked(session, self.sessions)
                && self.gate.lacks_rule(&who, Action::Subscribe, TopicFilter::pattern_of(filter))
        };
        if !is_denied || (lacks_rule() && !is_spare_of_tasmota(filter, &who.client_id)) {
            self.notes().count_lost_subscription(session, filter, is_denied);
        }
    }

    /// Only a registered device and a client that this node has served count, so that strangers raise no alarm. A request to come
    /// back later is no refusal of the client, and its cause has a problem of its own.
    pub(crate) fn count_refused_login(&mut self, client_id: &ByteString, reason: ReasonCode) {
        let slot = self.sessions.of_client(client_id).and_then(|at| self.sessions.get(at));
        if matches!(reason, ReasonCode::ServerUnavailable | ReasonCode::ServerBusy)
            || slot.is_some_and(|slot| slot.conn.is_some())
        {
            return;
        }
        let anonymous = Identity { client_id: client_id.clone(), user: None, roles: Vec::new() };
        if self.diagnostics.refused_senders.all.contains_key(&(Attempt::Login, client_id.clone()))
            || self.gate.tenure(&anonymous).is_some()
            || self.diagnostics.login_of(client_id, self.sessions).is_some()
        {
            let now_ms = self.now.mono_ms;
            self.notes().follow(Attempt::Login, client_id).outcomes.refuse(now_ms);
        }
    }
}

impl Notes<'_> {
    /// A client tries a subscription only once, so one refusal counts. Tools for people try `$SYS` in any case.
    pub(crate) fn count_lost_subscription(
        &mut self,
        session: SessionId,
        filter: &str,
        is_denied: bool,
    ) {
        let Some(slot) = self.sessions.get(session).filter(|_| !is_sys(filter)) else { return };
        let connection = sent_by(slot, self.connections).map(|sent| sent.connection);
        let client_id = slot.client_id();
        let now_ms = self.now.mono_ms;
        let followed = self.follow(Attempt::Subscription, &client_id);
        let outcomes = followed.describe(filter, is_denied, connection);
        outcomes.refuse(now_ms);
        outcomes.set_serious();
    }

    /// `numbered`: the leaf's counter does not have this message yet.
    pub(crate) fn count_refused_event(&mut self, leaf: NodeId, numbered: bool) {
        if let Some(sent) = sent_by_leaf(leaf, self.peers) {
            let sent = Sent { messages: sent.messages + u64::from(numbered), ..sent };
            let id = leaf.0.to_string();
            let now_ms = self.now.mono_ms;
            self.follow(Attempt::LeafMessage, &id).outcomes.refuse_last(sent, now_ms);
        }
    }

    /// Counts a connection that a limit of the node or of a listener has refused.
    pub(super) fn count_refused_connection(&mut self, incident: &Incident) {
        let limit = incident.limit.filter(|_| incident.kind == IncidentKind::ConnectionRefused);
        let Some(limit) = limit.filter(|key| *key != OF_ONE_ADDRESS) else { return };
        let accepted = Sent { connection: 0, messages: self.ledger.connections };
        let now_ms = self.now.mono_ms;
        let outcomes = self.follow(Attempt::Connection, "").describe(limit, false, None);
        outcomes.accept_until(accepted);
        outcomes.refuse(now_ms);
    }

    /// The shadow service acknowledges an update also when it rejects that update. Only the topic of its answer has the outcome.
    pub(crate) fn count_shadow_answer(&mut self, topic: &str, payload: &[u8]) {
        let followed = &mut self.diagnostics.refused_senders.all;
        if let Some(name) = topic.strip_suffix("/rejected").and_then(updated_shadow) {
            let answer: serde_json::Value = serde_json::from_slice(payload).unwrap_or_default();
            let reason = answer["message"].as_str().unwrap_or_default();
            let now_ms = self.now.mono_ms;
            self.follow(Attempt::ShadowUpdate, &name).describe(reason, false, None).refuse(now_ms);
        } else if !followed.is_empty()
            && let Some(name) = topic.strip_suffix("/accepted").and_then(updated_shadow)
        {
            followed.remove(&(Attempt::ShadowUpdate, cut(&name)));
        }
    }

    fn follow(&mut self, attempt: Attempt, name: &str) -> &mut Followed {
        let all = &mut self.diagnostics.refused_senders.all;
        let key = (attempt, cut(name));
        if all.len() == SENDERS_MAX && !all.contains_key(&key) {
            let least = all.iter().min_by_key(|(_, one)| one.outcomes.importance());
            let least = least.map(|(key, _)| key.clone()).expect("the table is full");
            all.remove(&least);
            let effect = "the list of problems may miss a client or a leaf that is refused";
            self.events.log_limit("SENDERS_MAX", None, effect, self.now);
        }
        all.entry(key).or_default()
    }
}

impl Diagnostics {
    pub(crate) fn note_login_accepted(&mut self, client_id: &ByteString) {
        if !self.refused_senders.all.is_empty() {
            self.refused_senders.all.remove(&(Attempt::Login, cut(client_id)));
        }
    }

    /// Without its row, a sender is shown again after its next refusals.
    pub(crate) fn recover_refused_senders(
        &mut self,
        journal: &ShardJournal,
        now: Now,
    ) -> Result<(), ReadError> {
        let Some(row) = journal.store().get(Space::Meta, KEY)? else { return Ok(()) };
        let stored: Vec<Stored> = record::decode("refused senders", &row).unwrap_or_default();
        let recalled = |one: &Stored| {
            let attempt = Attempt::ALL.into_iter().find(|it| *it as u8 == one.attempt)?;
            let outcomes = Outcomes::recalled(one.summary, now.mono_ms);
            let object = cut(&one.object);
            let is_denied = one.is_denied;
            Some((
                (attempt, cut(&one.name)),
                Followed { outcomes, object, is_denied, ..Followed::default() },
            ))
        };
        let all = stored.iter().take(STORED_SENDERS).filter_map(recalled).collect();
        self.refused_senders = RefusedSenders { all, stored };
        Ok(())
    }
}

impl Shard {
    /// Ends the entries whose problems are solved, and returns the senders that are shown.
    pub(super) fn sample_refused_senders(&mut self, now: Now) -> Vec<RefusedSender> {
        let mut all = std::mem::take(&mut self.diagnostics.refused_senders.all);
        let mut shown = Vec::new();
        let mut rows = Vec::new();
        all.retain(|(attempt, name), one| {
            let sent = self.sent_by_sender(*attempt, name);
            let is_connected = sent.is_some_and(|sent| Some(sent.connection) == one.connection);
            if let (Attempt::Message | Attempt::LeafMessage | Attempt::Connection, Some(sent)) =
                (attempt, sent)
            {
                one.outcomes.accept_until(sent);
            }
            match self.is_still_refused(*attempt, name, one, is_connected) {
                Some(false) => return false,
                Some(true) => one.outcomes.renew(now.mono_ms),
                None if one.outcomes.is_over(now.mono_ms) => return false,
                None => {}
            }
            let is_trying = is_connected || !one.outcomes.has_given_up(now.mono_ms);
            if let Some((refused, last)) = one.outcomes.mostly_refused().filter(|_| is_trying) {
                let leaf = leaf_id(name).filter(|_| *attempt == Attempt::LeafMessage);
                let shown_name = leaf.map_or_else(|| name.to_string(), |id| self.peers.name(id));
                let attempt = *attempt;
                let object = one.object.to_string();
                rows.extend((rows.len() < STORED_SENDERS).then(|| one.row(attempt, name)));
                shown.push(RefusedSender { attempt, name: shown_name, object, refused, last });
            }
            true
        });
        self.diagnostics.refused_senders.all = all;
        self.diagnostics.refused_senders.store(rows, &mut self.journal);
        shown
    }

    /// `None` while the sender is away.
    fn sent_by_sender(&self, attempt: Attempt, name: &str) -> Option<Sent> {
        match attempt {
            Attempt::Message | Attempt::FutileMessage | Attempt::Subscription => {
                sent_by(self.sessions.get(self.sessions.of_client(name)?)?, &self.connections)
            }
            Attempt::LeafMessage => sent_by_leaf(leaf_id(name)?, &self.peers),
            Attempt::Connection => Some(Sent { connection: 0, messages: self.ledger.connections }),
            Attempt::Login | Attempt::ShadowUpdate => None,
        }
    }

    /// What the session and the access rules show. `None`: only the next attempt can show it.
    fn is_still_refused(
        &self,
        attempt: Attempt,
        client_id: &str,
        one: &Followed,
        is_connected: bool,
    ) -> Option<bool> {
        if one.is_of_stall && self.journal.stalled().is_none() {
            return Some(false);
        }
        let slot = self.sessions.of_client(client_id).and_then(|at| self.sessions.get(at));
        let who = slot.map(SessionSlot::identity).or_else(|| one.identity.clone())?;
        let lacks_rule = |action, topic| self.gate.lacks_rule(&who, action, topic);
        let allows = |action, topic| self.gate.allows(&who, action, topic);
        match attempt {
            Attempt::Subscription => {
                let kept = slot?.subscriptions.get(&one.object);
                let is_revoked = kept.map(|subscriber| self.access.is_revoked(subscriber));
                let filter = TopicFilter::pattern_of(&one.object);
                let is_denied = one.is_denied && lacks_rule(Action::Subscribe, filter);
                match is_revoked {
                    Some(is_revoked) => Some(is_revoked && is_denied),
                    None if is_denied => is_connected.then_some(true),
                    // A client gets nothing until it subscribes again, also when a rule allows the filter by now.
                    None if !one.is_denied || allows(Action::Subscribe, filter) => None,
                    None => Some(false),
                }
            }
            _ if !one.is_denied => None,
            Attempt::FutileMessage if !lacks_rule(Action::Publish, &one.object) => Some(false),
            Attempt::FutileMessage => is_connected.then_some(true),
            _ => allows(Action::Publish, &one.object).then_some(false),
        }
    }
}

impl RefusedSenders {
    /// The counts of a sender change with each attempt, and are no reason to write the row.
    fn store(&mut self, rows: Vec<Stored>, journal: &mut ShardJournal) {
        fn essence(one: &Stored) -> (u8, &str, u64) {
            (one.attempt, &one.name, one.summary.2)
        }
        let can_write = journal.stalled().is_none() && journal.failed().is_none();
        if can_write && !rows.iter().map(essence).eq(self.stored.iter().map(essence)) {
            journal.put(Space::Meta, KEY, record::encode(&rows));
            self.stored = rows;
        }
    }
}

impl Followed {
    fn describe(
        &mut self,
        object: &str,
        is_denied: bool,
        connection: Option<u64>,
    ) -> &mut Outcomes {
        self.object = cut(object);
        // The rules cannot be asked about the beginning of a topic.
        self.is_denied = is_denied && self.object == object;
        self.connection = connection;
        &mut self.outcomes
    }

    fn row(&self, attempt: Attempt, name: &str) -> Stored {
        Stored {
            attempt: attempt as u8,
            name: name.to_owned(),
            object: self.object.to_string(),
            is_denied: self.is_denied,
            summary: self.outcomes.summary(),
        }
    }
}

/// Each Tasmota device subscribes to its fallback topic and to the group topic `tasmotas`, and needs neither of them.
fn is_spare_of_tasmota(filter: &str, client_id: &str) -> bool {
    let fallback = filter.strip_prefix("cmnd/").and_then(|rest| rest.strip_suffix("_fb/#"));
    let has_level = |wanted: &str| filter.split('/').any(|level| level == wanted);
    fallback == Some(client_id) || (has_level("tasmotas") && has_level("cmnd"))
}

/// The name of the shadow, if the topic is that of an update.
fn updated_shadow(topic: &str) -> Option<String> {
    let (key, _) = parse_topic(topic).filter(|_| topic.ends_with("/update"))?;
    Some(key.name.map_or(key.thing.clone(), |name| format!("{name} of {}", key.thing)))
}

fn leaf_id(name: &str) -> Option<NodeId> {
    name.parse().ok().map(NodeId)
}

/// `None` while the client is away.
fn sent_by(slot: &SessionSlot, connections: &Connections) -> Option<Sent> {
    let conn = slot.conn?;
    let messages = connections.get(conn)?.traffic().messages().received.iter().sum();
    let connection = u64::from(conn.index()) << 32 | u64::from(conn.generation());
    Some(Sent { connection, messages })
}

fn sent_by_leaf(leaf: NodeId, peers: &Peers) -> Option<Sent> {
    let messages = peers.member_or_leaf(leaf)?.traffic().events_in;
    Some(Sent { connection: 0, messages })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_fallback_and_the_group_of_tasmota_are_spare() {
        for (filter, is_spare) in [
            ("cmnd/DVES_83BB10_fb/#", true),
            ("dev/tasmotas/cmnd/#", true),
            ("cmnd/tasmotas/#", true),
            ("cmnd/DVES_000001_fb/#", false),
            ("cmnd/plug/#", false),
        ] {
            assert_eq!(is_spare_of_tasmota(filter, "DVES_83BB10"), is_spare, "{filter}");
        }
    }
}
