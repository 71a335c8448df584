//! A protocol that serves several devices on one stream.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::{Duration, Instant};

use outpost_hardware::DeviceState::{Paused, Running};
use outpost_hardware::driver::{DeviceId, Outcome, Protocol};
use outpost_hardware::port::Stream;
use outpost_hardware::{DeviceConfig, DriverError, DriverSpec, Open, Readings, Value};

use crate::hot_plug::{BYTES, Machine};
use crate::site::{HOUR_MS, Site, on_port, until};

#[tokio::test]
async fn devices_share_one_connection_under_two_names_and_a_pause_outlasts_it() {
    let (site, gateway) = site().await;
    assert_eq!(site.hardware.ports().len(), 1);
    (0..5).for_each(|_| site.command("hw/a/set", "-1"));
    site.reaches("a", Paused).await;
    assert_eq!((site.status("a").failures, site.status("b").failures), (5, 0));
    drop(gateway.accept().expect("the connection"));
    site.fails_with("b", "the other side is gone").await;
    site.reaches("b", Running).await;
    assert_eq!(site.status("a").state, Paused);
    assert!(site.hardware.release("a"));
    echo(&site, "a").await;
}

#[tokio::test]
async fn a_protocol_that_panics_or_hangs_starts_again_on_a_new_connection() {
    let (site, _gateway) = site().await;
    for (command, cause) in [("-2", "driver echo panicked"), ("-3", "driver echo hung")] {
        site.command("hw/a/set", command);
        site.fails_with("b", cause).await;
        echo(&site, "a").await;
        echo(&site, "b").await;
    }
}

#[tokio::test]
async fn devices_of_one_line_need_the_same_serial_settings() {
    let machine = Machine::new();
    let adapter = machine.plug("ttyUSB0", "1-1", "A");
    let device = |name, baud| on_port(name, "echo", &adapter.file.to_string_lossy()) + baud;
    let fast = "serial={baud=19200, parity='even'}\n";
    let site = Site::start_with(&(device("a", "") + &device("b", fast)), &[ECHO], HOUR_MS).await;
    site.fails_with("b", "give both the same serial settings").await;
    site.configure(&(device("a", fast) + &device("b", fast)));
    until("both run", || site.hardware.devices().iter().all(|device| device.is_online)).await;
}

async fn site() -> (Site, TcpListener) {
    let gateway = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = gateway.local_addr().expect("an address").port();
    let device =
        |name, host| on_port(name, "echo", &format!("tcp://{host}:{port}")) + "timeout_ms=200\n";
    let site =
        Site::start_with(&(device("a", "127.0.0.1") + &device("b", "localhost")), &[ECHO], HOUR_MS)
            .await;
    echo(&site, "a").await;
    echo(&site, "b").await;
    (site, gateway)
}

async fn echo(site: &Site, device: &str) {
    site.reaches(device, Running).await;
    site.command(&format!("hw/{device}/set"), "7");
    site.expect(&format!("hw/{device}/byte"), "7").await;
}

const ECHO: DriverSpec = DriverSpec {
    name: "echo",
    open: Open::Protocol(|stream, _| Box::new(Echo { stream, outcomes: Vec::new() })),
    ..BYTES
};

/// Returns commands as readings. Negative ones make it fail, panic and hang.
struct Echo {
    stream: Arc<dyn Stream>,
    outcomes: Vec<(DeviceId, Outcome)>,
}

impl Protocol for Echo {
    fn add(&mut self, id: DeviceId, _: &DeviceConfig, _: Instant) -> Result<(), DriverError> {
        self.outcomes.push((id, Outcome::Read(Readings::default())));
        Ok(())
    }

    fn remove(&mut self, _: DeviceId) {}

    fn write(&mut self, id: DeviceId, resource: &str, value: &Value) -> Result<(), DriverError> {
        let outcome = match value.as_i64() {
            Some(-1) => Outcome::Failed("no answer".into()),
            Some(-2) => panic!("on command"),
            Some(-3) => return self.stream.read(&mut [0], Duration::MAX).map(drop),
            _ => Outcome::Read(Readings(vec![(resource.into(), value.clone())])),
        };
        self.outcomes.push((id, outcome));
        Ok(())
    }

    fn turn(
        &mut self,
        _: Instant,
        outcomes: &mut Vec<(DeviceId, Outcome)>,
    ) -> Result<Option<Instant>, DriverError> {
        outcomes.append(&mut self.outcomes);
        self.stream.read(&mut [0], Duration::ZERO).map(|_| None)
    }
}
