//! A message published by any of MQTT, WebSocket, CoAP, MQTT-SN and HTTP arrives identically at the subscribers of all.

use base64ct::{Base64, Encoding};
use outpost_coap::option::LOCATION_PATH;
use outpost_coap::{Code, Message};
use outpost_node::Hooks;
use outpost_node::config::{Config, Listener, Transport};
use tokio::net::TcpStream;

use crate::support::coap::{self, Device};
use crate::support::http;
use crate::support::node::TestNode;
use crate::support::outpost::finish;
use crate::support::sn::{self, Sensor};
use crate::support::tls::web;
use crate::support::tools::tool;
use crate::support::wire::{Wire, connect, framed};

const FILTER: &str = "all/#";

#[e2e]
async fn topic_and_payload_are_the_same_for_every_pair_of_protocols() {
    let change = |config: &mut Config| {
        let ws = Listener { name: "ws".into(), transport: Transport::Ws, ..coap::listener() };
        config.listener = vec![ws, coap::listener(), sn::listener()];
    };
    let node = TestNode::start_with(change, Hooks::default()).await;
    let mut subscribers = Box::pin(clients(&node, "sub")).await;
    for subscriber in &mut subscribers {
        subscriber.subscribe().await;
    }
    for (number, mut publisher) in Box::pin(clients(&node, "pub")).await.into_iter().enumerate() {
        // No text, with the payload marker of CoAP and the line end of HTTP.
        let sent = (format!("all/küche/{number}"), vec![0xff, 0, b'\r', b'\n', 0x80, number as u8]);
        publisher.publish(&sent.0, &sent.1).await;
        for (other, subscriber) in subscribers.iter_mut().enumerate() {
            assert_eq!(subscriber.receive(&sent.0).await, sent, "from {number} to {other}");
        }
    }
    node.stop().await;
}

enum Client {
    Mqtt(Wire),
    Coap(Device),
    MqttSn(Sensor),
    /// Has no subscriptions, and reads the retained message.
    Http(std::net::SocketAddr),
}

async fn clients(node: &TestNode, role: &str) -> Vec<Client> {
    let tcp = Wire::connected_v4(node.mqtt(), &format!("{role}-tcp")).await;
    let stream = TcpStream::connect(node.listener("ws")).await.expect("it listens");
    let mut ws = Box::pin(web(stream)).await;
    assert_eq!(ws.enter(&connect(4, &format!("{role}-ws"))).await, Some(0));
    let mut sensor = Sensor::udp(node.listener("sn")).await;
    assert_eq!(sensor.connect(&format!("{role}-sn"), sn::CLEAN).await, sn::CONNACK);
    let device = Device::new(node.listener("coap")).await;
    vec![
        Client::Mqtt(tcp),
        Client::Mqtt(ws),
        Client::Coap(device),
        Client::MqttSn(sensor),
        Client::Http(node.http()),
    ]
}

impl Client {
    async fn subscribe(&mut self) {
        match self {
            Self::Mqtt(wire) => {
                wire.send(&framed(
                    0x82,
                    &[&[0, 1, 0, FILTER.len() as u8], FILTER.as_bytes(), &[1]].concat(),
                ))
                .await;
                assert_eq!(wire.packet().await, Some(vec![0x90, 3, 0, 1, 1]));
            }
            Self::Coap(device) => {
                assert_eq!(device.observe(&format!("/ps/{FILTER}")).await.code, Code::CONTENT)
            }
            Self::MqttSn(sensor) => assert_eq!(sensor.subscribe(FILTER).await, 0),
            Self::Http(_) => {}
        }
    }

    /// Publishes a retained message with QoS 1.
    async fn publish(&mut self, topic: &str, payload: &[u8]) {
        match self {
            Self::Mqtt(wire) => {
                wire.send(&framed(
                    0x33,
                    &[&[0, topic.len() as u8], topic.as_bytes(), &[0, 1], payload].concat(),
                ))
                .await;
                assert_eq!(wire.packet().await, Some(vec![0x40, 2, 0, 1]));
            }
            Self::Coap(device) => {
                let put = Message::request(Code::PUT, &format!("/ps/{topic}"))
                    .with_payload(payload.to_vec());
                assert_eq!(device.ask(put).await.code, Code::CHANGED);
            }
            Self::MqttSn(sensor) => {
                let regack = sensor.ask(&[b"\x0a\0\0\0\x01", topic.as_bytes()].concat()).await;
                assert_eq!(sensor.ask(&[b"\x0c\x30", &regack[1..5], payload].concat()).await[5], 0);
            }
            Self::Http(server) => {
                let body = tempfile::NamedTempFile::new().expect("a file");
                std::fs::write(&body, payload).expect("written");
                let mut curl = tool("curl");
                curl.args(["--fail", "--data-binary", &format!("@{}", body.path().display())]);
                curl.arg(format!("http://{server}/topics/{}?qos=1&retain=true", escaped(topic)));
                assert_eq!(finish(curl).await.code, Some(0));
            }
        }
    }

    /// Topic and payload of the next message, which has to have QoS 1 where the protocol shows it.
    async fn receive(&mut self, retained_topic: &str) -> (String, Vec<u8>) {
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).expect("UTF-8");
        match self {
            Self::Mqtt(wire) => {
                let publish = wire.packet().await.expect("open");
                assert_eq!(publish[0], 0x32);
                let (topic, rest) = publish[4..].split_at(publish[3].into());
                wire.send(&framed(0x40, &rest[..2])).await;
                (text(topic), rest[2..].to_vec())
            }
            Self::Coap(device) => {
                let notification = device.next().await;
                let levels: Vec<_> = notification.texts(LOCATION_PATH).skip(1).collect();
                (levels.join("/"), notification.payload.to_vec())
            }
            Self::MqttSn(sensor) => {
                let register = sensor.next().await;
                let publish = sensor.ask(&[b"\x0b", &register[1..5], b"\0"].concat()).await;
                assert_eq!(publish[..4], [0x0c, 0x20, register[1], register[2]]);
                sensor.send(&[b"\x0d", &publish[2..6], b"\0"].concat()).await;
                (text(&register[5..]), publish[6..].to_vec())
            }
            Self::Http(server) => {
                let (_, found) =
                    http::get(*server, &format!("/retainedMessage/{}", escaped(retained_topic)))
                        .await;
                assert_eq!(found["qos"], 1);
                let field = |name: &str| found[name].as_str().expect("a text").to_owned();
                (field("topic"), Base64::decode_vec(&field("payload")).expect("base64"))
            }
        }
    }
}

fn escaped(topic: &str) -> String {
    topic.replace('ü', "%C3%BC")
}
