//! Typed messages and requests to entities.

use std::time::Duration;

use outpost_actors::shard::LocalPublish;
use outpost_entities::{ASK_PROPERTY, OUTCOME_PROPERTY, Outcome, REPLY_LEVEL};
use outpost_model::MessageProperties;
use serde::Serialize;

use super::{Entity, Kind};
use crate::message::to_json;
use crate::requests::{REPLY_PREFIX, expiry_s};
use crate::{Client, Error, Message};

/// The reason why [`Client::ask`] has no reply. Only after [`AskError::OutcomeUnknown`] may the request have changed the entity.
///
/// ```
/// use outpost::AskError;
///
/// fn may_send_again(error: &AskError) -> bool {
///     matches!(error, AskError::Failed(_) | AskError::NotSent(_))
/// }
/// assert!(!may_send_again(&AskError::OutcomeUnknown));
/// ```
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// The handler has returned a [`Reject`](crate::Reject) with this reason.
    #[error("the entity has rejected the request: {0}")]
    Rejected(String),
    /// The request does not fit the entity's type of messages, for example in another version of the program.
    #[error("the entity cannot read the request: {0}")]
    WrongType(String),
    /// The handler has returned another error or has panicked, or the key is parked. The node does not try the request again.
    #[error("the entity has failed at the request: {0}")]
    Failed(String),
    /// Nothing was published.
    #[error("the request was not sent: {0}")]
    NotSent(Error),
    /// No reply has come in time, or the reply does not fit [`Entity::Reply`]. The request may have been carried out.
    #[error(
        "the request has no readable reply within its time limit, and may have been carried out"
    )]
    OutcomeUnknown,
}

impl Client {
    /// Sends a message to an entity, and returns when the message is durable. [`Entity`] has an example.
    pub async fn tell<E: Entity<Message: Serialize>>(
        &self,
        to: Kind<E>,
        key: &str,
        message: &E::Message,
    ) -> Result<(), Error> {
        self.send(&to.topic_of(key)?, message).await
    }

    /// Sends a request to an entity at any member, or across the link of a leaf, and returns the reply. The key of a singleton is `""`.
    ///
    /// The request expires at the time limit. Between cloud and site, the kind's topic must lie within the share of that site.
    pub async fn ask<E: Entity<Message: Serialize>>(
        &self,
        to: Kind<E>,
        key: &str,
        message: &E::Message,
        limit: Duration,
    ) -> Result<E::Reply, AskError> {
        let request = request(to, key, message)?;
        let client = self.with_reply_prefix(&self.reply_prefix_for(&request.topic));
        let request = LocalPublish { expiry_s: expiry_s(limit), ..request };
        let mut is_sent = false;
        match tokio::time::timeout(limit, client.exchange(request, &mut is_sent)).await {
            Ok(Ok(reply)) => read_reply::<E>(&reply),
            Ok(Err(why @ Error::Refused(_))) => Err(AskError::NotSent(why)),
            _ if is_sent => Err(AskError::OutcomeUnknown),
            _ => Err(AskError::NotSent(Error::Unavailable)),
        }
    }

    /// A reply crosses the link of a leaf only within its share: upward for a request that goes down, and downward for one that goes up.
    fn reply_prefix_for(&self, topic: &str) -> String {
        let within = |filters: &[String]| {
            let roots = filters.iter().filter_map(|filter| filter.strip_suffix('#'));
            // The longest is the likeliest to be this site's alone, like `cmd/site-7/` beside `all/`.
            let root = roots.max_by_key(|root| root.len())?;
            Some(format!("{}{REPLY_LEVEL}", root.replace('+', REPLY_LEVEL)))
        };
        let prefix = if let Some(own) = self.leaves.own() {
            own.share.is_up(topic).then(|| within(own.share.down())).flatten()
        } else {
            let all = self.leaves.all();
            let site = all.values().find(|leaf| leaf.share.is_down(topic));
            site.and_then(|site| within(site.share.up()))
        };
        prefix.unwrap_or_else(|| REPLY_PREFIX.to_owned())
    }
}

pub(super) fn request<E: Entity<Message: Serialize>>(
    to: Kind<E>,
    key: &str,
    message: &E::Message,
) -> Result<LocalPublish, AskError> {
    let topic = to.topic_of(key).map_err(AskError::NotSent)?;
    let payload = to_json(message).map_err(AskError::NotSent)?;
    let user = vec![(ASK_PROPERTY.into(), "1".into())];
    let properties = Some(Box::new(MessageProperties { user, ..MessageProperties::default() }));
    Ok(LocalPublish { properties, ..LocalPublish::new(topic, payload) })
}

pub(super) fn read_reply<E: Entity>(reply: &Message) -> Result<E::Reply, AskError> {
    let Some((_, outcome)) = reply.user_properties().find(|(name, _)| *name == OUTCOME_PROPERTY)
    else {
        return reply.json().map_err(|_| AskError::OutcomeUnknown);
    };
    let why = String::from_utf8_lossy(reply.payload()).into_owned();
    Err(match Outcome::named(outcome) {
        Outcome::Rejected => AskError::Rejected(why),
        Outcome::WrongType => AskError::WrongType(why),
        Outcome::Failed => AskError::Failed(why),
    })
}
