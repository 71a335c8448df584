//! One MQTT session of an exporter, on this node or at another broker.

use std::future::poll_fn;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use outpost_actors::broker::Broker;
use outpost_actors::ports::{BRIDGE_CLIENTS, Origin};
use outpost_bridge::age;
use outpost_hardware::Event;
use outpost_hardware::export::{Exporter, Message, Output};
use outpost_model::{MessageProperties, QoS};
use outpost_mqtt::packet::{
    Ack, Connect, Packet, PacketId, Publish, ReasonCode, Subscribe, SubscribeOptions, Version, Will,
};
use tokio::sync::broadcast::{self, error::RecvError};
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, timeout};
use tracing::warn;

use super::{Export, FAREWELL, Kind};
use crate::outbound::broker::RemoteWire;
use crate::outbound::link::LinkError;
use crate::system::clock;

const KEEP_ALIVE_S: u16 = 30;
const PING_INTERVAL: Duration = Duration::from_secs(20);

/// Unsent bytes at which an exporter stops taking events and messages. Events that are lost meanwhile count in
/// `outpost_exporters_events_dropped_total`.
const UNSENT_BYTES_MAX: usize = 256 * 1_024;

/// Ends without an error when the node stops or the exporter asks for a new session.
pub(super) async fn run(
    export: &Export,
    exporter: Box<dyn Exporter>,
    stopping: &mut watch::Receiver<bool>,
) -> Result<(), String> {
    let wire = connect(export, exporter.will()).await;
    if !matches!(wire, Err(LinkError::Connect { .. } | LinkError::Tls { .. })) {
        export.handle_connect_sent();
    }
    let wire = wire.map_err(|error| error.to_string())?;
    let mut session =
        Session { export, exporter, wire, events: None, age_ms: 0, is_alive: true, is_over: false };
    session.serve(stopping).await.map_err(|error| error.to_string())?;
    let _ = timeout(FAREWELL, session.leave()).await; // the will remains
    Ok(())
}

async fn connect(export: &Export, will: Option<Message>) -> Result<RemoteWire, LinkError> {
    // No bridge has a slash in its name.
    let mut connect =
        Connect::new(Version::V5, &format!("{BRIDGE_CLIENTS}hardware/{}", export.name));
    connect.clean_start = true;
    connect.keep_alive_s = KEEP_ALIVE_S;
    connect.will = will.map(|Message { topic, payload }| {
        let topic = topic.into();
        let properties = MessageProperties::default();
        Box::new(Will {
            topic,
            payload,
            qos: QoS::AtLeastOnce,
            retain: false,
            delay_s: None,
            expiry_s: None,
            properties,
        })
    });
    if let Some(remote) = &export.remote {
        // Each Sparkplug broker has MQTT 3.1.1.
        connect.version = Version::V4;
        connect.client_id = remote.client_id.as_str().into();
        return Ok(remote.broker.handshake(connect).await?.0);
    }
    let wire =
        export.broker.attach(Origin::bridge(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)))).await?;
    let mut wire =
        RemoteWire::new("this node", Box::new(wire.into_stream()), Version::V5, u32::MAX);
    wire.put(&Packet::Connect(Box::new(connect)))
        .map_err(|why| LinkError::Other(why.to_string()))?;
    match timeout(PING_INTERVAL, wire.next()).await {
        Ok(Ok(Packet::Connack(connack))) if !connack.reason.is_error() => {
            wire.set_packet_max(connack.packet_max)
        }
        other => return Err(LinkError::Other(format!("this node refused the session: {other:?}"))),
    }
    Ok(wire)
}

struct Session<'a> {
    export: &'a Export,
    exporter: Box<dyn Exporter>,
    wire: RemoteWire,
    /// `None` until the broker has confirmed the subscriptions.
    events: Option<broadcast::Receiver<Event>>,
    /// The time that the latest message has spent in this cluster and before its bridges.
    age_ms: u64,
    /// Bytes have crossed the connection since the last ping.
    is_alive: bool,
    is_over: bool,
}

impl Session<'_> {
    async fn serve(&mut self, stopping: &mut watch::Receiver<bool>) -> Result<(), LinkError> {
        self.subscribe();
        let mut pings = interval(PING_INTERVAL);
        pings.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.is_over {
            let has_room = self.wire.waiting() < UNSENT_BYTES_MAX;
            if has_room && let Some(packet) = self.wire.take()? {
                self.handle_packet(packet)?;
            } else {
                tokio::select! {
                    moved = poll_fn(|cx| self.wire.poll(cx, has_room)) => self.is_alive |= moved.map(|moved| moved.read || moved.freed)?,
                    Some(event) = async { Some(self.events.as_mut()?.recv().await) }, if has_room => self.handle_event(event),
                    _ = pings.tick() => self.ping()?,
                    _ = stopping.changed() => self.is_over = true,
                }
            }
            for unreadable in self.wire.take_unreadable() {
                self.acknowledge(&unreadable.publish);
                self.reject(&unreadable.why.to_string());
            }
            self.exporter.take_outputs().into_iter().for_each(|output| self.carry_out(output));
        }
        Ok(())
    }

    fn subscribe(&mut self) {
        // Bridges publish retained commands again, and only the original flag shows them.
        let retain_as_published =
            matches!(self.export, Export { kind: Kind::Sparkplug(..), remote: None, .. });
        let options = SubscribeOptions {
            qos: QoS::AtLeastOnce,
            retain_as_published,
            ..SubscribeOptions::default()
        };
        let filters =
            self.exporter.filters().into_iter().map(|filter| (filter.into(), options)).collect();
        self.put(&Packet::Subscribe(Subscribe {
            packet_id: PacketId::MIN,
            subscription_id: None,
            filters,
            user: Vec::new(),
        }));
    }

    fn handle_packet(&mut self, packet: Packet) -> Result<(), LinkError> {
        if matches!(&packet, Packet::Suback(suback) if suback.reasons.iter().any(|reason| reason.is_error()))
        {
            let filters = self.exporter.filters();
            return Err(LinkError::Other(format!(
                "the broker must allow subscriptions to {filters:?}"
            )));
        }
        // A broker may send retained messages before its SUBACK.
        if self.events.is_none() && matches!(packet, Packet::Suback(_) | Packet::Publish(_)) {
            self.export.status.lock().failure = None;
            self.take_devices();
        }
        if let Packet::Publish(publish) = packet {
            self.acknowledge(&publish);
            self.age_ms = age::earlier_ms(publish.properties.as_deref());
            let message = Message { topic: publish.topic.to_string(), payload: publish.payload };
            self.exporter.handle_message(
                &message,
                publish.retain,
                self.export.broker.clock().date_ms(),
            );
        }
        Ok(())
    }

    fn take_devices(&mut self) {
        self.events = Some(self.export.hardware.events());
        self.exporter
            .handle_devices(self.export.hardware.devices(), self.export.broker.clock().date_ms());
    }

    fn handle_event(&mut self, event: Result<Event, RecvError>) {
        match event {
            Ok(event) => self.exporter.handle_event(event, self.export.broker.clock().date_ms()),
            Err(RecvError::Closed) => self.is_over = true,
            Err(RecvError::Lagged(count)) => {
                let skipped = self.events.as_ref().map_or(0, broadcast::Receiver::len);
                self.take_devices();
                let mut status = self.export.status.lock();
                status.events_dropped += count + skipped as u64;
                if status.notices.admit("events", clock::now().mono_ms) {
                    warn!(
                        exporter = self.export.name,
                        "dropped events (EXPORT_EVENTS_MAX); sending the present state"
                    );
                }
            }
        }
    }

    fn ping(&mut self) -> Result<(), LinkError> {
        if !std::mem::take(&mut self.is_alive) {
            return Err(LinkError::Other("the broker has not answered a ping".into()));
        }
        self.put(&Packet::Pingreq);
        Ok(())
    }

    fn carry_out(&mut self, output: Output) {
        match output {
            Output::Publish(message) => self.put(&Packet::Publish(publish(message, false).into())),
            Output::Retain(message) => self.put(&Packet::Publish(publish(message, true).into())),
            Output::Command { device, values, age_ms } => {
                let age_ms = age_ms.max(self.age_ms);
                if let Err(why) = self.export.hardware.command_all(&device, &values, age_ms) {
                    self.reject(&why);
                }
            }
            Output::Rejected(why) => self.reject(&why),
            Output::Reconnect => self.is_over = true,
        }
    }

    /// Publishes the will, because DISCONNECT deletes it.
    async fn leave(mut self) -> Result<(), LinkError> {
        if let Some(mut will) = self.exporter.will().map(|will| publish(will, false)) {
            will.qos = QoS::AtLeastOnce;
            will.packet_id = Some(PacketId::MAX);
            self.put(&Packet::Publish(will.into()));
            while !matches!(self.wire.next().await?, Packet::Puback(_)) {}
        }
        self.put(&Packet::Disconnect(Box::default()));
        Ok(self.wire.close().await?)
    }

    fn acknowledge(&mut self, publish: &Publish) {
        if let Some(id) = publish.packet_id {
            self.put(&Packet::Puback(Ack::new(id, ReasonCode::Success)));
        }
    }

    fn put(&mut self, packet: &Packet) {
        if let Err(why) = self.wire.put(packet) {
            self.reject(&format!("{why}; raise listen.mqtt.packet_max_bytes"));
        }
    }

    fn reject(&self, why: &str) {
        let mut status = self.export.status.lock();
        status.rejected += 1;
        if status.notices.admit("rejected", clock::now().mono_ms) {
            warn!(exporter = self.export.name, why, "rejected a message");
        }
    }
}

fn publish(Message { topic, payload }: Message, retain: bool) -> Publish {
    Publish { payload, retain, ..Publish::clearing(topic.into()) }
}
