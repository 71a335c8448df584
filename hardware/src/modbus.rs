//! The driver `modbus`: a [`Poller`] on a serial line or a TCP connection.

mod inquiry;
mod settings;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use outpost_modbus::{Connection, Counts, Event, Failure, Kind, Line, Poller};
use outpost_model::Meter;

use crate::catalogue::{DriverSpec, Open};
use crate::config::DeviceConfig;
use crate::driver::{DeviceId, DriverError, Outcome, Protocol, Readings};
pub use crate::port::stream::OpenError;
use crate::port::{PortKind, Stream};
use crate::resource::{Report, Resource, Value, ValueType};
pub use inquiry::{DirectPort, Inquiry, InquiryError};
pub use settings::Profile;

pub const DRIVER: DriverSpec = DriverSpec {
    name: "modbus",
    about: "A Modbus unit over RTU or TCP; `address` is its unit id",
    port: PortKind::Stream,
    settings: settings::SETTINGS,
    interval_ms: 1_000,
    resources,
    open: Open::Protocol(open),
};

/// Bytes that a Modbus port reads in one turn. Lower: responses are cut in two; higher: noise delays commands.
const TURN_BYTES_MAX: usize = 16_384;

struct Modbus {
    /// `None` while a TCP connection is closed.
    stream: Option<Arc<dyn Stream>>,
    /// `None` on a serial line.
    connection: Option<Connection>,
    /// The devices with `keep_open = false`.
    releasing: BTreeSet<DeviceId>,
    poller: Poller,
    epoch: Instant,
    buffer: Vec<u8>,
    inquiries: inquiry::Inquiries,
}

pub(crate) fn observe(counts: Counts, meter: &mut dyn Meter) {
    meter.set("modbus.requests_total", counts.requests);
    meter.set("modbus.timeouts_total", counts.timeouts);
    meter.set("modbus.exceptions_total", counts.exceptions);
    meter.set("modbus.discarded_frames_total", counts.discarded_frames);
    meter.set("modbus.discarded_bytes_total", counts.discarded_bytes);
}

fn resources(config: &DeviceConfig) -> Result<Vec<Resource>, String> {
    settings::framing(config)?;
    settings::keeps_open(config)?;
    let profile = Profile::of(config)?;
    settings::device(config, &profile)?;
    Ok(profile.resources.iter().map(resource).collect())
}

fn resource(declared: &outpost_edgex::Resource) -> Resource {
    let value_type = match declared.register.kind() {
        Kind::Bool => ValueType::Bool,
        Kind::Integer => ValueType::Integer,
        Kind::Float => ValueType::Float,
        Kind::Text => ValueType::Text,
    };
    Resource {
        writable: declared.register.writable,
        report: declared.threshold.map_or(Report::Always, |_| Report::OnChange),
        deadband: declared.threshold.unwrap_or(0.0),
        ..Resource::new(&declared.register.name, value_type, &declared.unit)
    }
}

fn open(stream: Arc<dyn Stream>, config: &DeviceConfig) -> Box<dyn Protocol> {
    let framing = settings::framing(config).expect("the configuration was checked");
    Box::new(Modbus {
        stream: Some(stream),
        connection: settings::is_connection(config).then(Connection::opened),
        releasing: BTreeSet::new(),
        poller: Poller::new(framing, Duration::ZERO),
        epoch: Instant::now(),
        buffer: vec![0; TURN_BYTES_MAX],
        inquiries: inquiry::Inquiries::default(),
    })
}

impl Protocol for Modbus {
    fn add(
        &mut self,
        id: DeviceId,
        config: &DeviceConfig,
        now: Instant,
    ) -> Result<(), DriverError> {
        let now = now.duration_since(self.epoch);
        let framing = settings::framing(config).map_err(DriverError::Failed)?;
        if framing != self.poller.framing() {
            if !self.poller.is_empty() {
                let cause = "all devices of a port need the same framing, silence_us and overtake";
                return Err(DriverError::Failed(cause.into()));
            }
            self.poller = Poller::new(framing, now);
        }
        let device = Profile::of(config).and_then(|profile| settings::device(config, &profile));
        self.poller.add(id, device.map_err(DriverError::Failed)?, now);
        self.inquiries.were_used = false;
        if settings::keeps_open(config) == Ok(false) {
            self.releasing.insert(id);
        }
        Ok(())
    }

    fn remove(&mut self, id: DeviceId) {
        self.poller.remove(id);
        self.releasing.remove(&id);
    }

    fn write(&mut self, id: DeviceId, resource: &str, value: &Value) -> Result<(), DriverError> {
        self.poller.write(id, resource, &value.to_string()).map_err(DriverError::Rejected)
    }

    fn write_before(
        &mut self,
        id: DeviceId,
        resource: &str,
        value: &Value,
        expires: Instant,
    ) -> Result<(), DriverError> {
        let expires = expires.saturating_duration_since(self.epoch);
        self.poller
            .write_before(id, resource, &value.to_string(), expires)
            .map_err(DriverError::Rejected)
    }

    fn line(&self) -> Line {
        let line = |connection: &Connection| connection.line(&self.poller, self.epoch.elapsed());
        self.connection.as_ref().map_or(Line::Open, line)
    }

    fn handle_dialed(
        &mut self,
        stream: Result<Arc<dyn Stream>, String>,
        began: Instant,
    ) -> Result<(), DriverError> {
        let (Some(connection), now) = (&mut self.connection, self.epoch.elapsed()) else {
            return Ok(());
        };
        match stream {
            Ok(stream) => {
                self.stream = Some(stream);
                connection.handle_dialed(&mut self.poller, now);
            }
            Err(_) if connection.handle_refused(began.duration_since(self.epoch), now) => {}
            Err(cause) => return Err(DriverError::Disconnected(cause)),
        }
        Ok(())
    }

    fn commands_waiting(&self, id: DeviceId) -> usize {
        self.poller.writes_waiting(id)
    }

    fn inquire(&mut self, inquiry: Inquiry) {
        self.inquiries.were_used = true;
        self.inquiries.waiting.push_back(inquiry);
    }

    fn take_counts(&mut self) -> Counts {
        self.poller.take_counts()
    }

    fn turn(
        &mut self,
        _: Instant,
        outcomes: &mut Vec<(DeviceId, Outcome)>,
    ) -> Result<Option<Instant>, DriverError> {
        self.inquiries.serve(&mut self.poller, self.epoch.elapsed());
        let result = self.exchange().or_else(|error| self.handle_lost(error));
        self.inquiries.serve(&mut self.poller, self.epoch.elapsed());
        if self.line() != Line::Open {
            self.stream = None;
        }
        while let Some((id, event)) = self.poller.poll_event() {
            outcomes.push((id, outcome(event)));
        }
        let wake = match &self.connection {
            Some(connection) => connection.poll_timeout(&self.poller),
            None => self.poller.poll_timeout(),
        };
        result.map(|()| wake.map(|wake| self.epoch + wake))
    }
}

impl Modbus {
    fn exchange(&mut self) -> Result<(), DriverError> {
        let were_used = self.inquiries.were_used;
        let Self { stream: Some(stream), connection, poller, buffer, epoch, releasing, .. } = self
        else {
            return Ok(());
        };
        // The clock is read first: a late window may end only when all of its bytes have been taken.
        let now = epoch.elapsed();
        let len = stream.read(buffer, Duration::ZERO)?;
        match connection {
            _ if len == 0 => {}
            Some(connection) => connection.handle_input(poller, &buffer[..len], now),
            None => poller.handle_input(&buffer[..len], now),
        }
        if let Some(connection) = connection {
            // The devices of an empty poller are paused, and return to a new connection.
            connection.is_released = !releasing.is_empty() || (poller.is_empty() && !were_used);
        }
        loop {
            let frame = match connection {
                Some(connection) => connection.poll_transmit(poller, now),
                None => poller.poll_transmit(now),
            };
            let Some(frame) = frame else { return Ok(()) };
            stream.write_all(&frame)?;
            poller.handle_written(epoch.elapsed());
        }
    }

    /// A unit may close its TCP connection, unless it answers on none. A connection that times out is an outage.
    fn handle_lost(&mut self, error: DriverError) -> Result<(), DriverError> {
        let (Some(connection), DriverError::Disconnected(cause)) = (&mut self.connection, &error)
        else {
            return Err(error);
        };
        if self.stream.as_ref().is_none_or(|stream| stream.end().is_none()) {
            return Err(error);
        }
        if connection.handle_closed(&mut self.poller, self.epoch.elapsed()) {
            return Ok(());
        }
        Err(DriverError::Disconnected(format!(
            "{cause}; the unit closes each connection, perhaps because it serves another client"
        )))
    }
}

fn outcome(event: Event) -> Outcome {
    match event {
        Event::Values(values) => Outcome::Read(Readings(
            values.into_iter().map(|(name, one)| (name, value(one))).collect(),
        )),
        Event::Invalid { register, cause } => Outcome::Invalid { resource: register, cause },
        Event::WriteFailed { register, cause, may_have_acted } => {
            let outcome = if may_have_acted { Outcome::Unconfirmed } else { Outcome::Rejected };
            outcome(format!("{register}: {cause}"))
        }
        Event::Written { register, expected } => {
            Outcome::Written { resource: register, expected: expected.map(value) }
        }
        Event::Polled { missed } => Outcome::Polled { missed },
        Event::Failed(failure) => Outcome::Failed(failure.to_string()),
        Event::Absent => Outcome::Pause(Failure::Timeout.to_string()),
    }
}

pub(crate) fn value(value: outpost_modbus::Value) -> Value {
    match value {
        outpost_modbus::Value::Bool(is) => Value::Bool(is),
        outpost_modbus::Value::Integer(number) => Value::Integer(number),
        outpost_modbus::Value::Float(number) => Value::Float(number),
        outpost_modbus::Value::Text(text) => Value::Text(text),
    }
}
