//! An LwM2M device that moves between nodes, and `outpost lwm2m` at either of them.

use outpost_coap::option::{BLOCK2, OBSERVE};
use outpost_coap::{Block, Code, Kind, Message, Token};
use serde_json::{Value, json};

use super::device::{Device, notification, with_level};
use super::with_coap;
use crate::clusters::messages::{Member, Site, interest_is_known, linked, start};
use crate::support::client::{Client, Options};
use crate::support::outpost::{Finished, outpost};
use crate::support::{http, until};

const NAME: &str = "lamp.7@plant.example";

#[e2e]
async fn observations_and_commands_follow_a_device_to_another_node() {
    let site = Site::new();
    let member = async |name, seeds: &[&Member]| {
        let mut config = site.config(name, seeds);
        with_coap(&mut config);
        config.lwm2m.observe = Some(Vec::new());
        config.lwm2m.read = Some(Vec::new());
        Box::pin(start(config)).await
    };
    let a = member("a", &[]).await;
    let b = member("b", &[&a]).await;
    linked(&[&a, &b]).await;
    let mut watcher = Client::connect(a.mqtt(), Options::v5("watcher")).await;
    watcher.subscribe(&format!("lwm2m/{NAME}/up/notify"), 1).await;
    watcher.subscribe("probe", 1).await;
    interest_is_known(
        &Client::connect(b.mqtt(), Options::v5("prober")).await,
        &mut watcher,
        "probe",
    )
    .await;

    let mut device = Device::new(a.listener("coap")).await;
    assert_eq!(device.register(&format!("ep={NAME}")).await, Code::CREATED);
    let observe = json!({ "reqID": 5, "msgType": "observe", "data": { "path": "/3311/0" } });
    watcher.publish(&format!("lwm2m/{NAME}/dn"), &observe.to_string(), 1).await;
    device.serve_observe(1).await;
    let list = format!("/retainedMessage/lwm2m/{NAME}/observed");
    until("the other node has the list", async || http::get(b.http(), &list).await.0 == 200).await;

    let mut device = Device::new(b.listener("coap")).await;
    assert_eq!(device.register(&format!("ep={NAME}")).await, Code::CREATED);
    let token = device.serve_observe(2).await;
    notify_in_blocks(&mut device, token).await;
    let event = loop {
        let message = watcher.next().await;
        if message.topic != "probe" {
            break serde_json::from_str::<Value>(&message.payload).expect("JSON");
        }
    };
    let content = json!([{ "path": "/3311/0/5851", "value": 33 }]);
    assert_eq!((&event["reqID"], &event["seqNum"]), (&json!(5), &json!(33)));
    assert_eq!(event["data"]["content"], content);
    let shadow = format!("/things/{NAME}/shadow?name=lwm2m");
    let level = async || {
        http::get(a.http(), &shadow).await.1["state"]["reported"]["3311"]["0"]["5851"] == 33
    };
    until("the first node has the value", level).await;

    let listed = lwm2m(&b, "ls").await.stdout;
    assert!(listed.contains(&format!("{NAME}  awake")) && listed.ends_with(" 3311\n"), "{listed}");
    let changed = || Message::new(Code::CHANGED);
    for (words, request, response, printed) in [
        (
            "read @ /3311/0",
            "GET 3311/0",
            with_level(Message::new(Code::CONTENT), 8),
            "/3311/0/5851  8\n",
        ),
        ("execute @ /3311/0/9 0='a'", r"POST 3311/0/9 0=\'a\'", changed(), "is executed\n"),
        ("read @ /9/0", "GET 9/0", Message::new(Code::NOT_FOUND), "4.04 not found\n"),
        ("write @ /3311/0/5851 -3", "PUT 3311/0/5851 -3", changed(), "is written\n"),
    ] {
        let code = Some(i32::from(!response.code.is_success()));
        let (done, _) = tokio::join!(lwm2m(&a, words), device.serve(request, response));
        assert!(
            done.code == code && format!("{}{}", done.stdout, done.stderr).ends_with(printed),
            "{done:?}"
        );
    }
    for (words, why) in [("read other /3", "is not registered"), ("execute @ /3", "like /3/0/4")] {
        let done = lwm2m(&a, words).await;
        assert!(done.code == Some(1) && done.stderr.contains(why), "{done:?}");
    }
    a.stop().await;
    b.stop().await;
}

/// Sends the first block of 16 bytes, and serves only the further ones.
async fn notify_in_blocks(device: &mut Device, token: Token) {
    let whole = notification(token, 33);
    let mut block = Block { exponent: 0, ..Block::FIRST };
    assert_eq!(device.ask(block.cut(&whole, BLOCK2)).await.kind, Kind::Acknowledgement);
    while block.next().offset() < whole.payload.len() {
        block = block.next();
        device.serve("GET 3311/0", block.cut(&whole, BLOCK2).without(OBSERVE)).await;
    }
}

async fn lwm2m(node: &Member, words: &str) -> Finished {
    let line = format!("lwm2m {} --url http://{}", words.replace('@', NAME), node.http());
    outpost(&line.split(' ').collect::<Vec<_>>()).await
}
