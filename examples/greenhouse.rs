//! Greenhouses with entities: `cargo run --example greenhouse -- cloud|site CONFIGURATION_FILE`.
//!
//! The cloud has a twin for each water meter, and one scheduler. The site `site-7` has the controller of its pump.

use std::time::Duration;

use outpost::{BoxError, Entity, Kind, Node, Reject, Step};
use serde::{Deserialize, Serialize};

#[global_allocator]
static ALLOCATOR: outpost::Allocator = outpost::Allocator;

const METER: Kind<Meter> = Kind::keyed("meter", "+/{key}/litres");
const SCHEDULER: Kind<Scheduler> = Kind::singleton("scheduler", "schedule/seconds");
const PUMP: Kind<Pump> = Kind::singleton("pump", "cmd/site-7/irrigate");

#[derive(Default, Deserialize, Serialize)]
struct Meter {
    readings: u64,
    litres: u64,
}

impl Entity for Meter {
    type Message = u64;
    type Reply = u64;

    fn handle(&mut self, litres: u64, _: &mut Step) -> Result<u64, BoxError> {
        self.readings += 1;
        self.litres = self.litres.saturating_add(litres);
        Ok(self.litres)
    }
}

/// Its message is the period of the irrigation in seconds, or 0 for none.
#[derive(Default, Deserialize, Serialize)]
struct Scheduler {
    rounds: u64,
}

impl Entity for Scheduler {
    type Message = u64;
    type Reply = ();

    fn handle(&mut self, seconds: u64, step: &mut Step) -> Result<(), BoxError> {
        match seconds {
            0 => step.cancel("round"),
            _ => step.remind_every("round", Duration::from_secs(seconds)),
        }
        Ok(())
    }

    fn remind(&mut self, _: &str, step: &mut Step) -> Result<(), BoxError> {
        self.rounds += 1;
        step.tell(PUMP, "", &Order { round: self.rounds, milliseconds: 500 });
        Ok(())
    }
}

#[derive(Deserialize, Serialize)]
struct Order {
    round: u64,
    milliseconds: u64,
}

#[derive(Default, Deserialize, Serialize)]
struct Pump {
    last_round: u64,
    runs: u64,
    repeats: u64,
}

impl Entity for Pump {
    type Message = Order;
    type Reply = ();

    fn handle(&mut self, order: Order, step: &mut Step) -> Result<(), BoxError> {
        if step.age() > Duration::from_mins(10) {
            return Err(Reject::new("the order is too old").into());
        }
        // A scheduler that has taken over may send its last order again.
        if order.round <= self.last_round {
            self.repeats += 1;
            return Ok(());
        }
        self.last_round = order.round;
        self.runs += 1;
        step.publish("hw/pump/set", "on");
        step.remind("off", Duration::from_millis(order.milliseconds));
        Ok(())
    }

    fn remind(&mut self, _: &str, step: &mut Step) -> Result<(), BoxError> {
        step.publish("hw/pump/set", "off");
        Ok(())
    }
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let node = match &std::env::args().skip(1).collect::<Vec<_>>()[..] {
        [role, file] if role == "cloud" => {
            Node::builder().file(file).entities(METER).entities(SCHEDULER)
        }
        [role, file] if role == "site" => Node::builder().file(file).entities(PUMP),
        _ => return Err("usage: greenhouse cloud|site CONFIGURATION_FILE".into()),
    };
    let node = node.start().await?;
    tokio::signal::ctrl_c().await?;
    node.stop().await;
    Ok(())
}
