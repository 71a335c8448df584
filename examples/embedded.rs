//! A node inside a program, with a driver and an actor of its own: `cargo run --example embedded`.

use outpost::driver::{
    Driver, DriverError, DriverSpec, Open, PortKind, Readings, Resource, ValueType,
};
use outpost::{Client, Node};

const CONFIG: &str = "hardware.device = [{ name = 'tank', driver = 'filling' }]";

const FILLING: DriverSpec = DriverSpec {
    name: "filling",
    about: "A simulated tank that fills up",
    port: PortKind::None,
    settings: &[],
    interval_ms: 200,
    resources: |_| Ok(vec![Resource::new("level", ValueType::Integer, "%")]),
    open: Open::Driver(|_| Ok(Box::new(Tank { level: 0 }))),
};

struct Tank {
    level: i64,
}

impl Driver for Tank {
    fn read(&mut self, readings: &mut Readings) -> Result<(), DriverError> {
        self.level = (self.level + 10) % 110;
        readings.push("level", self.level);
        Ok(())
    }
}

/// The node starts this actor again when it panics or returns.
async fn watch_the_tank(client: Client) {
    let Ok(mut levels) = client.subscribe("hw/tank/level").await else { return };
    while let Some(level) = levels.next().await {
        if level.payload() == b"100" {
            client.publish("alarms/tank", "full").await.expect("the node takes the alarm");
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), outpost::Error> {
    let node = Node::builder().defaults(CONFIG).driver(FILLING).actor("watch", watch_the_tank);
    let node = node.start().await?;
    let mut alarms = node.client().subscribe("alarms/#").await?;
    if let Some(alarm) = alarms.next().await {
        println!("{}: {}", alarm.topic(), String::from_utf8_lossy(alarm.payload()));
    }
    node.stop().await;
    Ok(())
}
