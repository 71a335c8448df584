//! The reading end of a mailbox. It outlives the lives of its actor, and keeps the first message until that message is acknowledged.

use std::sync::Arc;
use std::time::Duration;

use bytestring::ByteString;
use futures_util::future::BoxFuture;
use outpost_actors::broker::Unavailable;
use outpost_actors::ports::{ASIDE, REASON_PROPERTY};
use outpost_actors::shard::LocalPublish;
use outpost_mqtt::packet::PacketId;
use outpost_node::mqtt::data_thread::Command;
use outpost_shadow::ShadowKey;
use parking_lot::Mutex;
use serde_json::json;
use tracing::warn;

use super::attempts::{Attempts, digest};
use crate::session::{Session, SessionError};
use crate::{Client, Mailbox, Message, Shadow};

/// The pause after the node has refused a mailbox, for example because its disk is full.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// A reason may quote a payload of megabytes.
const REASON_BYTES: usize = 512;

pub(super) struct Inbox {
    client: Client,
    mailbox: Arc<Mailbox>,
    session: Option<Session>,
    /// Kept here, so that a timer of the actor does not cancel an attempt to open the session.
    opening: Option<BoxFuture<'static, Result<Session, SessionError>>>,
    /// The reason why the session is not open, for the list of problems.
    trouble: Arc<Mutex<Option<String>>>,
    has_opened: bool,
    first: Option<First>,
    attempts: Attempts,
    /// The node's count of drains when it last confirmed a message. A drain takes the oldest messages, so the later ones were there too.
    drains: u64,
}

/// The message that the actor works on.
struct First {
    message: Message,
    packet_id: Option<PacketId>,
    digest: u64,
    /// The node may have sent the message before, so it may have ended the process.
    is_repeat: bool,
    can_expire: bool,
    attempts: u32,
    /// The reason, once the message is to be set aside.
    given_up: Option<String>,
}

impl Inbox {
    /// The name of `client` is the client id of the mailbox.
    pub(super) fn new(
        client: Client,
        mailbox: Arc<Mailbox>,
        attempts: Attempts,
        trouble: Arc<Mutex<Option<String>>>,
    ) -> Self {
        let session = None;
        let opening = None;
        let first = None;
        let drains = client.broker.drains();
        Self {
            client,
            mailbox,
            session,
            opening,
            trouble,
            has_opened: false,
            first,
            attempts,
            drains,
        }
    }

    /// One attempt to open the session, unless it is open. Dropping the future leaves the attempt to the next call.
    pub(super) async fn open(&mut self) -> Result<&mut Session, SessionError> {
        if self.session.is_none() {
            let pause = if self.trouble.lock().is_some() { RETRY_AFTER } else { Duration::ZERO };
            let client = &self.client;
            let mailbox = &self.mailbox;
            let is_first = !self.has_opened;
            let attempt =
                || Box::pin(open(client.clone(), Arc::clone(mailbox), pause, is_first)) as _;
            let opened = self.opening.get_or_insert_with(attempt).await;
            self.opening = None;
            *self.trouble.lock() = opened.as_ref().err().map(ToString::to_string);
            self.session = Some(opened?);
            self.has_opened = true;
        }
        Ok(self.session.as_mut().expect("it was just opened"))
    }

    /// Waits until there is a first message. Dropping the future loses none.
    pub(super) async fn wait(&mut self) {
        while self.first.is_none() {
            let Ok(session) = self.open().await else { continue };
            match session.next().await {
                Ok(publish) => {
                    let packet_id = publish.packet_id;
                    let is_repeat = publish.dup;
                    let digest = digest(&publish);
                    let can_expire = publish.expiry_s.is_some();
                    let attempts = if is_repeat { self.attempts.of(digest) } else { 0 };
                    let message = Message::of_packet(publish);
                    self.first = Some(First {
                        message,
                        packet_id,
                        digest,
                        is_repeat,
                        can_expire,
                        attempts,
                        given_up: None,
                    });
                }
                Err(why) => self.lose_session(&why),
            }
        }
    }

    /// Counts an attempt at the first message, and returns the message. `None`: the message is gone, or has had its attempts.
    pub(super) async fn begin_attempt(&mut self) -> Option<Message> {
        self.forget_if_gone().await;
        let first = self.first.as_mut()?;
        if first.given_up.is_some() || first.attempts >= self.mailbox.attempts() {
            let count = first.attempts;
            first.given_up.get_or_insert_with(|| {
                format!("the process has ended during attempt {count} of {count}")
            });
            self.set_aside().await;
            return None;
        }
        first.attempts += 1;
        if first.is_repeat || first.attempts > 1 {
            self.attempts.write(first.digest, first.attempts).await;
        }
        Some(first.message.clone())
    }

    pub(super) async fn acknowledge(&mut self) {
        let (Some(first), Some(session)) = (self.first.take(), &mut self.session) else { return };
        self.attempts.clear();
        if let Err(why) = session.acknowledge(first.packet_id).await {
            self.lose_session(&why);
        }
    }

    /// The attempts that have begun at the first message. 0 when there is no such message.
    pub(super) fn attempts(&self) -> u32 {
        self.first.as_ref().map_or(0, |first| first.attempts)
    }

    /// The handler has failed. The first message stays, unless this was its last attempt.
    pub(super) async fn fail(&mut self, cause: &str) {
        let count = self.attempts();
        if count >= self.mailbox.attempts() {
            self.reject(format!("attempt {count} of {count} has failed: {cause}")).await;
        }
    }

    /// The node has dropped the handler for a stop, which is no failure of the message.
    pub(super) async fn take_back_attempt(&mut self) {
        let Some(first) = &mut self.first else { return };
        first.attempts = first.attempts.saturating_sub(1);
        self.attempts.write(first.digest, first.attempts).await;
    }

    pub(super) async fn reject(&mut self, mut reason: String) {
        reason.truncate(reason.floor_char_boundary(REASON_BYTES));
        // MQTT allows no control characters in a property.
        let reason = reason.replace(char::is_control, " ");
        self.first.iter_mut().for_each(|first| first.given_up = Some(reason.clone()));
        self.set_aside().await;
    }

    /// Returns when the node has all acknowledgements.
    pub(super) async fn close(&mut self) {
        self.opening = None;
        if let Some(session) = self.session.take() {
            session.close().await;
        }
    }

    /// Leaves the actor's share groups until it waits for a message again, so that the other actors get the jobs.
    pub(super) async fn stand_back(&mut self) {
        if self.mailbox.has_share_group() {
            self.first = None;
            self.close().await;
        }
    }

    /// The first message may have expired or been drained since it left the mailbox.
    async fn forget_if_gone(&mut self) {
        let Some(First { packet_id: Some(id), message, can_expire, .. }) = &self.first else {
            return;
        };
        let drains = self.client.broker.drains();
        if !can_expire && drains == self.drains {
            return;
        }
        let name = self.client.name.clone();
        let id = *id;
        let payload = message.payload.clone();
        let broker = &self.client.broker;
        match broker
            .with(move |shard, now| shard.confirm_delivery(&name, (id, &payload), now))
            .await
        {
            Ok(true) => self.drains = drains,
            Ok(false) => self.first = None,
            Err(why) => {
                self.first = None;
                self.lose_session(&why.into());
            }
        }
    }

    /// Acknowledges the first message once its copy is durable. Otherwise the message stays first, and this is tried again.
    async fn set_aside(&mut self) {
        let Some(First { message, given_up: Some(reason), .. }) = &self.first else { return };
        let name = &self.client.name;
        let topic = message.topic();
        let kept = keep_aside(&self.client, message, reason).await;
        *self.trouble.lock() =
            kept.as_ref().err().map(|why| format!("cannot set a message aside: {why}"));
        if kept.is_ok() {
            warn!("{name}: a message on {topic:?} is set aside: {reason}");
            self.acknowledge().await;
        } else {
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }

    /// The node sends the unacknowledged messages again on the next connection.
    fn lose_session(&mut self, why: &SessionError) {
        self.session = None;
        if matches!(why, SessionError::Subscription { .. }) {
            *self.trouble.lock() = Some(why.to_string());
        }
    }
}

async fn open(
    client: Client,
    mailbox: Arc<Mailbox>,
    pause: Duration,
    is_first: bool,
) -> Result<Session, SessionError> {
    if !pause.is_zero() {
        tokio::time::sleep(pause).await;
    }
    let id = client.name.clone();
    let mut session = Session::open(&client.broker, &id, true).await?;
    // A session from a backup counts as not present, and has its filters all the same.
    let views = client.broker.ask(|reply| Command::Sessions(id.to_string(), reply)).await?;
    let known: Vec<ByteString> =
        views.into_iter().filter(|it| it.client_id == id).flat_map(|it| it.filters).collect();
    session.subscribe(&mailbox.subscriptions(), &known).await?;
    if is_first || !session.is_present {
        // A shadow publishes its delta only when it changes, which may have been before the mailbox existed.
        for (_, key) in &mailbox.shadows {
            queue_present_delta(&client, key).await?;
        }
    }
    Ok(session)
}

/// Appends a notice of the shadow's delta to the mailbox. Returns false if the shadow is known to have no delta.
pub(super) async fn queue_present_delta(
    client: &Client,
    key: &ShadowKey,
) -> Result<bool, Unavailable> {
    let shadow = Shadow { client, key: key.clone() };
    let Ok(state) = shadow.get().await else { return Ok(true) };
    let Some(state) = state.filter(|state| !state.delta.is_null()) else { return Ok(false) };
    let payload = json!({ "state": state.delta, "version": state.version }).to_string();
    let id = client.name.clone();
    let notice = LocalPublish::new(key.topic("update/delta"), payload);
    client.broker.with(move |shard, now| shard.queue_for(&id, notice, now)).await?;
    Ok(true)
}

async fn keep_aside(client: &Client, message: &Message, reason: &str) -> Result<(), SessionError> {
    let id = format!("{}{ASIDE}", client.name);
    let mut properties = message.properties.as_deref().cloned().unwrap_or_default();
    properties.user.push((REASON_PROPERTY.into(), reason.into()));
    let copy = LocalPublish {
        properties: Some(Box::new(properties)),
        ..LocalPublish::new(message.topic.clone(), message.payload.clone())
    };
    loop {
        let to = id.clone();
        let copy = copy.clone();
        if client.broker.with_durable(move |shard, now| shard.queue_for(&to, copy, now)).await? {
            return Ok(());
        }
        Session::open(&client.broker, &id, true).await?.close().await;
    }
}
