//! The data thread as the [`Broker`] of clients in this process.

use std::sync::Arc;
use std::time::Duration;

use outpost_actors::broker::{Answer, Attached, Broker, Unavailable};
use outpost_actors::ports::Origin;
use outpost_actors::shard::LocalPublish;
use outpost_actors::wire::Wire;
use outpost_model::{Message, TopicFilter};
use outpost_mqtt::codec::PACKET_BYTES_MAX;
use outpost_mqtt::packet::{ReasonCode, Version};
use tokio::sync::mpsc;

use super::{Command, DataThreadHandle};
use crate::mqtt::listen::connection_limits::{ConnectionLimits, PendingLimits};

/// Bytes between the shard and an attached client. Lower: more turns for large messages; higher: more messages leave the
/// session than the client has room for.
const PIPE_BYTES: usize = 64 * 1024;

/// Time from [`Broker::attach`] to CONNECT.
const CONNECT_WITHIN: Duration = Duration::from_secs(10);

/// The shard's name in errors.
const WHO: &str = "this node";

impl DataThreadHandle {
    /// Like [`Broker::subscribe`]. `None`: the node has [`LOCAL_SUBSCRIPTIONS_MAX`](super::LOCAL_SUBSCRIPTIONS_MAX) such subscriptions.
    pub async fn try_subscribe(
        &self,
        filter: TopicFilter,
        messages_max: usize,
    ) -> Result<Option<mpsc::Receiver<Arc<Message>>>, Unavailable> {
        let (to_client, messages) = mpsc::channel(messages_max);
        let is_added = self.ask(|reply| Command::Subscribe(filter, to_client, reply)).await?;
        Ok(is_added.then_some(messages))
    }
}

impl Broker for DataThreadHandle {
    fn publish(&self, message: LocalPublish) -> Answer<'_, ReasonCode> {
        Box::pin(self.ask(|receipt| Command::Publish(message, Some(receipt))))
    }

    fn try_publish(&self, message: LocalPublish) -> Result<(), Unavailable> {
        self.try_send(Command::Publish(message, None))
    }

    fn subscribe(
        &self,
        filter: TopicFilter,
        messages_max: usize,
    ) -> Answer<'_, mpsc::Receiver<Arc<Message>>> {
        Box::pin(async move { self.try_subscribe(filter, messages_max).await?.ok_or(Unavailable) })
    }

    fn attach(&self, origin: Origin) -> Answer<'_, Attached> {
        Box::pin(async move {
            let (ours, theirs) = tokio::io::duplex(PIPE_BYTES);
            // Limits for one connection: an attached client takes no place of a listener and no socket.
            let limits =
                PendingLimits { pending_max: 1, bytes_max: PIPE_BYTES, time_max: CONNECT_WITHIN };
            let permit = ConnectionLimits::new(&origin.listener, limits, 1, None).admit();
            let permit = permit.expect("no other connection counts for these limits");
            self.send(Command::Attach(origin, theirs, permit)).await?;
            Ok(Wire::new(WHO, ours, Version::V5, PACKET_BYTES_MAX))
        })
    }
}

#[cfg(test)]
mod tests {

    use outpost_mqtt::packet::{Connect, Packet};
    use tokio::task::LocalSet;

    use super::*;
    use crate::mqtt::data_thread::local_subscriptions::LOCAL_SUBSCRIPTIONS_MAX;
    use crate::mqtt::data_thread::tests::Bench;

    fn message(payload: &'static str) -> LocalPublish {
        LocalPublish::new("plant/temp", payload)
    }

    #[tokio::test]
    async fn a_subscription_ends_with_its_receiver() {
        let story = async {
            let bench = Bench::start(DataThreadHandle::default(), 8);
            let filter = TopicFilter::new("plant/#").expect("valid");
            let subscribe =
                async || bench.handle.subscribe(filter.clone(), 8).await.expect("it runs");
            let publish = async || bench.handle.publish(message("20")).await.expect("it runs");
            let drops = || bench.handle.drops().local.load(std::sync::atomic::Ordering::Relaxed);
            for _ in 0..=LOCAL_SUBSCRIPTIONS_MAX {
                drop(subscribe().await);
            }
            let mut messages = subscribe().await;
            publish().await;
            assert!(
                messages.recv().await.is_some(),
                "ended subscriptions do not count for the limit"
            );
            assert_eq!(drops(), 0);
            drop(messages);
            publish().await;
            publish().await;
            assert_eq!(drops(), 1, "the message that found the receiver gone");
            bench.stop().await;
        };
        LocalSet::new().run_until(story).await;
    }

    #[tokio::test]
    async fn a_client_in_the_process_publishes_subscribes_and_has_a_session() {
        let story = async {
            let bench = Bench::start(DataThreadHandle::default(), 8);
            let broker: Arc<dyn Broker> = Arc::new(bench.handle.clone());
            let filter = TopicFilter::new("plant/#".to_owned()).expect("valid");
            let mut messages = broker.subscribe(filter, 1).await.expect("it runs");

            let origin = Origin::bridge(([127, 0, 0, 1], 1).into());
            let mut session = broker.attach(origin).await.expect("it runs");
            let connect = Connect::new(Version::V5, "gateway");
            session.put(&Packet::Connect(Box::new(connect))).expect("small");
            let Packet::Connack(connack) = session.next().await.expect("open") else { panic!() };
            assert_eq!(connack.reason, ReasonCode::Success);
            session.put(&Packet::Pingreq).expect("small");
            assert!(matches!(session.next().await, Ok(Packet::Pingresp)));

            let accepted = broker.publish(message("20")).await;
            assert_eq!(accepted, Ok(ReasonCode::Success));
            let received = messages.recv().await.expect("subscribed");
            assert_eq!((&*received.topic, &*received.payload), ("plant/temp", &b"20"[..]));

            // The channel has room for one message.
            broker.try_publish(message("21")).expect("room");
            let accepted = broker.publish(message("22")).await;
            assert_eq!(accepted, Ok(ReasonCode::Success));
            assert_eq!(messages.recv().await.expect("subscribed").payload, "21");
            assert!(messages.try_recv().is_err(), "22 was dropped");
            let drops = bench.handle.drops().local.load(std::sync::atomic::Ordering::Relaxed);
            assert_eq!(drops, 1);
            bench.stop().await;
            assert_eq!(broker.try_publish(message("23")), Err(Unavailable));
        };
        LocalSet::new().run_until(story).await;
    }
}
