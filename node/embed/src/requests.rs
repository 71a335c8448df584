//! Requests with a time limit, over the response topics of MQTT 5 (§4.10).
//!
//! Each reply prefix has one session, which subscribes to `PREFIX/TOKEN/+`. The last level is the number of the request, so a responder
//! that leaves out the correlation data is understood too.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use bytestring::ByteString;
use outpost_actors::ports::ACTOR_CLIENTS;
use outpost_actors::shard::LocalPublish;
use outpost_model::topic::check_name;
use outpost_node::system::random::nonce;
use parking_lot::Mutex;
use serde::Serialize;
use tokio::sync::oneshot;

use crate::message::to_json;
use crate::session::{Session, SessionError};
use crate::{Client, Error, FromMessage, Message};

/// The beginning of response topics, unless the program names another.
pub(crate) const REPLY_PREFIX: &str = "reply";

impl Client {
    /// Publishes the value as JSON with a response topic, and returns the first reply. An actor answers with
    /// [`Context::reply`](crate::Context::reply), and any MQTT 5 client by publishing on the response topic.
    ///
    /// The request expires at the time limit, so a receiver that is away does not get it later.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # #[tokio::main] async fn main() -> Result<(), outpost::Error> {
    /// # let node = outpost::Node::builder().temporary().start().await?;
    /// let level = node.client().request::<u8>("tanks/7/ask", "level", Duration::from_millis(50)).await;
    /// assert!(matches!(level, Err(outpost::Error::Timeout { .. })), "the tank has no actor");
    /// # node.stop().await; Ok(()) }
    /// ```
    pub async fn request<R: FromMessage>(
        &self,
        topic: &str,
        value: &(impl Serialize + ?Sized),
        limit: Duration,
    ) -> Result<R, Error> {
        let expiry_s = expiry_s(limit);
        let request = LocalPublish { expiry_s, ..LocalPublish::new(topic, to_json(value)?) };
        let reply = tokio::time::timeout(limit, self.exchange(request, &mut false)).await;
        R::from_message(&reply.map_err(|_| Error::Timeout { topic: topic.to_owned(), limit })??)
    }

    /// A client whose requests have their response topics below this prefix instead of `reply`.
    ///
    /// A reply crosses the link of a leaf only within the share of that leaf. So the cloud asks `site-7` with the prefix `site-7/reply`,
    /// and the site asks the cloud with `cmd/site-7/reply`. The responder allows these topics with [`Mailbox::replies`](crate::Mailbox::replies).
    ///
    /// ```
    /// # #[tokio::main] async fn main() -> Result<(), outpost::Error> {
    /// # let node = outpost::Node::builder().temporary().start().await?;
    /// let site = node.client().with_reply_prefix("site-7/reply");
    /// let mut orders = site.subscribe("cmd/site-7/valve").await?;
    /// let _ = site.request::<bool>("cmd/site-7/valve", "open?", std::time::Duration::from_secs(1)).await;
    /// assert!(orders.next().await.unwrap().response_topic().unwrap().starts_with("site-7/reply/"));
    /// # node.stop().await; Ok(()) }
    /// ```
    #[must_use]
    pub fn with_reply_prefix(&self, prefix: &str) -> Self {
        let mut client = self.clone();
        client.reply_prefix = prefix.into();
        client
    }

    /// Sets `is_sent` from the moment at which the request may be published.
    pub(crate) async fn exchange(
        &self,
        mut request: LocalPublish,
        is_sent: &mut bool,
    ) -> Result<Message, Error> {
        let replies = self.requests.replies(self).await?;
        let (waiting, reply) = replies.expect();
        let properties = request.properties.get_or_insert_default();
        properties.response_topic = Some(format!("{}/{}", replies.topic, waiting.number).into());
        properties.correlation_data = Some(Bytes::from(waiting.number.to_string()));
        *is_sent = true;
        self.publish_checked(request).await?;
        reply.await.map_err(|_| Error::Unavailable)
    }
}

/// A request expires at its time limit.
pub(crate) fn expiry_s(limit: Duration) -> Option<u32> {
    u32::try_from(limit.as_millis().div_ceil(1_000)).ok()
}

/// The open sessions for replies, by prefix.
#[derive(Default)]
pub(crate) struct Requests(Mutex<BTreeMap<ByteString, Arc<Slot>>>);

/// Locked while its session opens, so that a slow prefix delays no other.
type Slot = tokio::sync::Mutex<Option<Arc<Replies>>>;

impl Requests {
    async fn replies(&self, client: &Client) -> Result<Arc<Replies>, Error> {
        let prefix = &client.reply_prefix;
        check_name(prefix)
            .map_err(|why| Error::Refused(format!("the reply prefix {prefix:?} {why}")))?;
        let slot = Arc::clone(self.0.lock().entry(prefix.clone()).or_default());
        let mut slot = slot.lock().await;
        if let Some(open) = slot.as_ref().filter(|replies| replies.waiting.lock().is_some()) {
            return Ok(Arc::clone(open));
        }
        let opened = Replies::open(client).await.map_err(|why| match why {
            SessionError::Unavailable(_) | SessionError::Wire(_) => Error::Unavailable,
            why => Error::Refused(format!("cannot receive replies: {why}")),
        })?;
        Ok(Arc::clone(slot.insert(opened)))
    }
}

struct Replies {
    /// The response topics without their last level.
    topic: String,
    next_number: AtomicU64,
    /// `None`: the session has ended.
    waiting: Mutex<Option<BTreeMap<u64, oneshot::Sender<Message>>>>,
}

impl Replies {
    async fn open(client: &Client) -> Result<Arc<Self>, SessionError> {
        let token = nonce();
        let client_id = format!("{ACTOR_CLIENTS}:replies:{token}");
        let topic = format!("{}/{token}", client.reply_prefix);
        let mut session = Session::open(&client.broker, &client_id, false).await?;
        session.subscribe(&[format!("{topic}/+").into()], &[]).await?;
        let waiting = Mutex::new(Some(BTreeMap::new()));
        let replies = Arc::new(Self { topic, next_number: AtomicU64::new(1), waiting });
        tokio::spawn(Arc::clone(&replies).pass_on(session));
        Ok(replies)
    }

    /// Ends with the session, when the node stops or restarts its broker. The next request opens another session.
    async fn pass_on(self: Arc<Self>, mut session: Session) {
        while let Ok(reply) = session.next().await
            && session.acknowledge(reply.packet_id).await.is_ok()
        {
            let number = reply.topic.rsplit('/').next().and_then(|level| level.parse().ok());
            // A reply after the first one, or after the time limit, finds no requester.
            if let Some(requester) = number.and_then(|number| self.take(number)) {
                _ = requester.send(Message::of_packet(reply));
            }
        }
        self.waiting.lock().take();
    }

    fn expect(&self) -> (Waiting<'_>, oneshot::Receiver<Message>) {
        let number = self.next_number.fetch_add(1, Ordering::Relaxed);
        let (requester, reply) = oneshot::channel();
        self.waiting.lock().as_mut().map(|waiting| waiting.insert(number, requester));
        (Waiting { replies: self, number }, reply)
    }

    fn take(&self, number: u64) -> Option<oneshot::Sender<Message>> {
        self.waiting.lock().as_mut()?.remove(&number)
    }
}

/// A request's place among the waiting ones. The place is free again when the request ends for any reason.
struct Waiting<'a> {
    replies: &'a Replies,
    number: u64,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.replies.take(self.number);
    }
}
