//! A valve controller at the site `site-7`, which takes orders from the cloud: `cargo run --example valve -- site/outpost.toml`.
//!
//! The valve is simulated by the file `valve.log`, which gets a line for each move. A file `jam` makes the next move panic.

use std::io::Write;

use outpost::{Actor, BoxError, Context, Mailbox, Node, Reject};
use serde::{Deserialize, Serialize};

/// For example `{"number": 17, "percent": 40}`.
#[derive(Deserialize, Serialize)]
struct Order {
    number: u64,
    percent: u8,
}

struct Valve;

impl Actor for Valve {
    type Message = Order;

    async fn handle(&mut self, order: Order, context: &Context) -> Result<(), BoxError> {
        if order.percent > 100 {
            return Err(Reject::new("a valve opens to 100 % at most").into());
        }
        tokio::task::block_in_place(|| move_valve(&order))?;
        context.shadow("site-7-valve").report(&order).await?;
        Ok(()) // Only now does the order leave the mailbox.
    }
}

fn move_valve(order: &Order) -> std::io::Result<()> {
    assert!(std::fs::remove_file("jam").is_err(), "the valve is jammed");
    let mut log = std::fs::File::options().create(true).append(true).open("valve.log")?;
    log.write_all(format!("{} {}\n", order.number, order.percent).as_bytes())
}

#[tokio::main]
async fn main() -> Result<(), BoxError> {
    let file = std::env::args().nth(1).ok_or("usage: valve CONFIGURATION_FILE")?;
    let node =
        Node::builder().file(file).spawn("valve", Mailbox::new("cmd/site-7/valve"), || Valve);
    let node = node.start().await?;
    tokio::signal::ctrl_c().await?;
    node.stop().await;
    Ok(())
}
