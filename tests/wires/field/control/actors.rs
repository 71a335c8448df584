//! An output that an actor holds.

use std::time::Duration;

use outpost::{Actor, BoxError, Context, Mailbox, Message, Node};

use super::unit::{OPEN, Unit};
use super::{FILL, SAFE, holder, is_calm_about, lists, put};

const PUMP: &str = "output plc/run";

struct Pump;

impl Actor for Pump {
    type Message = Message;

    async fn start(&mut self, context: &Context) -> Result<(), BoxError> {
        let unnamed = context.hold("plc/open", "1", Duration::from_secs(1)).unwrap_err();
        assert!(unnamed.to_string().contains("Mailbox::holds"));
        context.every("renew", Duration::from_millis(100));
        Ok(())
    }

    async fn handle_timer(&mut self, _: &str, context: &Context) -> Result<(), BoxError> {
        Ok(context.hold("plc/run", "1", Duration::from_secs(3))?)
    }

    async fn handle(&mut self, order: Message, context: &Context) -> Result<(), BoxError> {
        match order.payload() {
            b"sleep" => context.cancel("renew"),
            _ => context.every("renew", Duration::from_millis(100)),
        }
        Ok(())
    }
}

#[e2e]
async fn an_actor_holds_an_output_that_is_safe_when_the_actor_falls_silent_or_stops() {
    let folder = tempfile::tempdir().unwrap();
    let unit = Unit::start().await;
    unit.set(OPEN, 1);
    let file = folder.path().join("outpost.toml");
    std::fs::write(&file, unit.device(SAFE)).unwrap();
    let builder = crate::embedding::builder(folder.path()).file(&file);
    let mailbox = Mailbox::new("pump").holds("plc/run");
    let node: Node = builder.spawn("pump", mailbox, || Pump).start().await.unwrap();
    let api = node.http_address().unwrap();
    unit.runs(1).await;
    let (status, answer) = put(api, "fill", &holder(FILL)).await;
    assert!(status == 400 && answer.to_string().contains("actor pump holds it"), "{answer}");

    node.client().publish("pump", "sleep").await.unwrap();
    unit.runs(0).await;
    lists(api, PUMP, "in place of actor pump: it has given no value in time").await;
    node.client().publish("pump", "wake").await.unwrap();
    unit.runs(1).await;
    is_calm_about(api, PUMP).await;

    node.stop().await;
    unit.runs(0).await;
}
