//! The way to a unit: the port itself, or the running node that owns it.

use std::path::Path;

use clap::Args;
use outpost_api::Route as _;
use outpost_api::features::hardware::{
    HardwareDevice, ListHardware, ListNodeHardware, NodeHardwareQuery,
};
use outpost_api::features::modbus::{
    ModbusFailure, ReadRegisters, RegisterReadQuery, RegisterWriteQuery, WriteRegisters,
};
use outpost_hardware::config::{Parity, SerialConfig};
use outpost_hardware::modbus::{DRIVER, DirectPort, OpenError};
use outpost_hardware::port::address::Address;
use outpost_hardware::{DeviceConfig, HardwareConfig, PortKind};
use outpost_modbus::{Exception, Failure as UnitFailure, Outcome, Request, Table, raw};

use crate::api::Api;
use crate::duration::Times;
use crate::failure::Failure;

pub const PARITIES: [(&str, Parity); 3] =
    [("none", Parity::None), ("even", Parity::Even), ("odd", Parity::Odd)];

#[derive(Debug, Args)]
pub struct Target {
    /// A port such as tcp://10.0.0.7:502, /dev/ttyUSB0 or usb:0403:6001, or the name of a running node's device
    pub port: String,
    #[command(flatten)]
    pub line: Line,
}

// The flags for a port.
#[derive(Debug, Clone, Args)]
pub struct Line {
    /// Bits a second; `scan` tries several, as in 9600,19200 [default: 9600]
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u32).range(50..=12_000_000))]
    baud: Vec<u32>,
    /// none, even or odd; `scan` tries several [default: none]
    #[arg(long, value_delimiter = ',', value_parser = |name: &str| raw::by_name(&PARITIES, name))]
    parity: Vec<Parity>,
    /// 1 or 2 [default: 1]
    #[arg(long, value_name = "BITS", value_parser = clap::value_parser!(u8).range(1..=2))]
    stop_bits: Option<u8>,
    /// Let the kernel switch an RS-485 transceiver with RTS
    #[arg(long)]
    rs485: bool,
    /// Send RTU frames over TCP, to a serial server
    #[arg(long)]
    rtu: bool,
    /// Time that a unit has for its response; a number alone counts milliseconds [default: 1000; 200 in a scan for units]
    #[arg(long, value_name = "TIME", value_parser = Times::new("ms", "10ms", "1m").in_ms::<u32>())]
    pub timeout_ms: Option<u32>,
    /// Open the port without asking whether a node owns it
    #[arg(long)]
    direct: bool,
    #[command(flatten)]
    api: Api,
}

pub enum Link<'a> {
    Direct(Box<DirectPort>),
    /// `site`: the node that has the device, if it is another one. Only reads go there.
    Node {
        api: &'a Api,
        device: String,
        timeout_ms: Option<u32>,
        site: Option<&'a str>,
    },
}

impl Line {
    /// Whether a flag is given that [`Target::keys`] turns into a key.
    pub fn has_keys(&self) -> bool {
        self.is_serial() || self.rtu || self.timeout_ms.is_some()
    }

    fn is_serial(&self) -> bool {
        !self.baud.is_empty() || !self.parity.is_empty() || self.stop_bits.is_some() || self.rs485
    }
}

impl Target {
    /// Opens the link for one read or write.
    pub fn open(&self) -> Result<Link<'_>, Failure> {
        self.open_with(self.serial()?, self.line.timeout_ms, 100)
    }

    /// Opens the link for reads at another node.
    pub fn open_at<'a>(&'a self, site: &'a str) -> Result<Link<'a>, Failure> {
        if port_of(&self.port).is_some() || self.line.direct {
            let hint = format!("`outpost hardware ls --site {site}` lists its devices");
            return Err(Failure::usage("--site needs the name of a device, and no port").and(&hint));
        }
        self.through_node(&self.port, self.line.timeout_ms, Some(site))
    }

    /// Each combination of the serial settings.
    pub fn serials(&self) -> Vec<SerialConfig> {
        let usual = SerialConfig::default();
        let bauds =
            if self.line.baud.is_empty() { vec![usual.baud] } else { self.line.baud.clone() };
        let parities =
            if self.line.parity.is_empty() { vec![usual.parity] } else { self.line.parity.clone() };
        let stop_bits = self.line.stop_bits.unwrap_or(usual.stop_bits);
        let rs485 = self.line.rs485;
        let with = |baud, parity| SerialConfig { baud, parity, stop_bits, rs485, ..usual };
        bauds
            .iter()
            .flat_map(|baud| parities.iter().map(move |parity| with(*baud, *parity)))
            .collect()
    }

    /// `late_ms` is the time after a time-out in which a response can still arrive. A node has its own setting.
    pub fn open_with(
        &self,
        serial: SerialConfig,
        timeout_ms: Option<u32>,
        late_ms: u32,
    ) -> Result<Link<'_>, Failure> {
        let Some(port) = port_of(&self.port) else {
            if self.line.direct {
                return Err(Failure::usage("--direct needs a port, such as tcp://HOST:502"));
            }
            return self.through_node(&self.port, timeout_ms, None);
        };
        let mut refusal = None;
        if !self.line.direct {
            match self.owner(&port) {
                Ok(Some(device)) => return self.through_node(&device, timeout_ms, None),
                // A port of another machine must not be mistaken for the local one of that name.
                Ok(None) if self.line.api.url.is_some() => {
                    let cause = format!("the node has no Modbus device on {port}");
                    return Err(
                        Failure::new(cause).and("--direct opens the port from this machine")
                    );
                }
                Err(failure) if self.line.api.url.is_some() => return Err(failure),
                Ok(None) => {}
                Err(failure) => refusal = Some(failure),
            }
        }
        if port.starts_with("tcp://") && !self.line.rtu && self.line.is_serial() {
            return Err(Failure::usage(format!(
                "{port} takes no settings of a serial line; set those in the gateway"
            )));
        }
        let mut device = DeviceConfig {
            driver: DRIVER.name.into(),
            port,
            serial,
            timeout_ms: timeout_ms.unwrap_or(1_000).into(),
            ..DeviceConfig::default()
        };
        device.settings.insert("late_ms".into(), late_ms.into());
        device.settings.extend(self.line.rtu.then(|| ("framing".into(), "rtu".into())));
        let line = DirectPort::open(device).map_err(|error| match (error, refusal) {
            (OpenError::Locked(cause), Some(refusal)) => Failure::new(format!(
                "{cause}\nIf it is a node, that node could not be asked: {refusal}"
            )),
            (error, _) => Failure::new(error.to_string()),
        });
        line.map(|line| Link::Direct(Box::new(line)))
    }

    /// The lines of a device's configuration that stand for these flags.
    pub fn keys(&self) -> Result<String, Failure> {
        let mut keys = String::new();
        if self.line.is_serial() {
            let SerialConfig { baud, parity, stop_bits, rs485, .. } = self.serial()?;
            let parity = raw::name_of(&PARITIES, &parity);
            keys = format!(
                "serial = {{ baud = {baud}, parity = \"{parity}\", stop_bits = {stop_bits}, rs485 = {rs485} }}\n"
            );
        }
        keys.extend(self.line.timeout_ms.map(|ms| format!("timeout_ms = {ms}\n")));
        keys.extend(self.line.rtu.then_some("\n[hardware.device.settings]\nframing = \"rtu\"\n"));
        Ok(keys)
    }

    fn serial(&self) -> Result<SerialConfig, Failure> {
        match self.serials()[..] {
            [serial] => Ok(serial),
            _ => Err(Failure::usage("only `scan` takes several values of --baud or --parity")),
        }
    }

    fn through_node<'a>(
        &'a self,
        device: &str,
        timeout_ms: Option<u32>,
        site: Option<&'a str>,
    ) -> Result<Link<'a>, Failure> {
        if self.line.is_serial() || self.line.rtu {
            return Err(Failure::usage(format!(
                "a node owns this port, with the settings of its device {device}; leave out --baud, --parity, \
                 --stop-bits, --rs485 and --rtu, or take the port's devices out of the configuration"
            )));
        }
        Ok(Link::Node { api: &self.line.api, device: device.to_owned(), timeout_ms, site })
    }

    /// A Modbus device of the node on this port.
    fn owner(&self, port: &str) -> Result<Option<String>, Failure> {
        let resolved = resolve(port).filter(|_| self.line.api.url.is_none());
        let is_owner = |device: &HardwareDevice| {
            let is_alias = resolved.is_some() && resolve(&device.port) == resolved;
            device.driver == DRIVER.name && (device.port == port || is_alias)
        };
        let devices = self.line.api.call(ListHardware::call())?.devices;
        Ok(devices.into_iter().find(is_owner).map(|device| device.name))
    }
}

impl Link<'_> {
    pub fn read(
        &mut self,
        unit: u8,
        table: Table,
        address: u16,
        count: u16,
    ) -> Result<Outcome, Failure> {
        let request = Request::Read { table, address, count };
        request.check().map_err(Failure::usage)?;
        // The request may have crossed the close of an idle connection.
        match self.ask(unit, request.clone())? {
            Err(UnitFailure::Closed) => self.ask(unit, request),
            outcome => Ok(outcome),
        }
    }

    /// The unit that a command means: `--unit`, else that of the named device, else 1.
    pub fn unit(&self, target: &Target, given: Option<u8>) -> Result<u8, Failure> {
        match (self, given) {
            (_, Some(unit)) => Ok(unit),
            (Self::Node { api, device, site, .. }, None) if *device == target.port => {
                let list = match site.map(|node| NodeHardwareQuery { node: node.to_owned() }) {
                    Some(query) => api.call(ListNodeHardware::call().query(&query))?,
                    None => api.call(ListHardware::call())?,
                };
                let found = list.devices.into_iter().find(|one| one.name == *device);
                Ok(found.and_then(|one| one.address).unwrap_or(1))
            }
            _ => Ok(1),
        }
    }

    /// Sends one request. An error is one of the port or of the node.
    pub fn ask(&mut self, unit: u8, request: Request) -> Result<Outcome, Failure> {
        let (api, device, timeout_ms, site) = match self {
            Self::Direct(line) => return line.ask(unit, request).map_err(Failure::new),
            Self::Node { api, device, timeout_ms, site } => {
                (*api, device.as_str(), *timeout_ms, *site)
            }
        };
        let unit = Some(unit);
        let name = |table| Some(raw::name_of(&raw::TABLES, &table).to_owned());
        let (table, address, words, multiple) = match request {
            Request::Read { table, address, count } => {
                let table = name(table);
                let count = Some(count);
                let node = site.map(str::to_owned);
                let query = RegisterReadQuery { node, unit, table, address, count, timeout_ms };
                let read = api.call(ReadRegisters::call().at(device).query(&query))?;
                return Ok(match (read.failure, read.exception) {
                    (None, _) => Ok(read.values),
                    (_, Some(code)) => Err(UnitFailure::Exception(Exception(code))),
                    (Some(ModbusFailure::Garbled), _) => Err(UnitFailure::Garbled),
                    (Some(ModbusFailure::Ambiguous), _) => Err(UnitFailure::Ambiguous),
                    (Some(ModbusFailure::Closed), _) => Err(UnitFailure::Closed),
                    _ => Err(UnitFailure::Timeout),
                });
            }
            Request::WriteCoil { address, on, multiple } => {
                (Table::Coil, address, vec![on.into()], multiple)
            }
            Request::WriteRegisters { address, words, multiple } => {
                (Table::Holding, address, words, multiple)
            }
        };
        let values = words.iter().map(u16::to_string).collect::<Vec<_>>().join(",");
        let query =
            RegisterWriteQuery { unit, table: name(table), address, values, multiple, timeout_ms };
        api.call(WriteRegisters::call().at(device).query(&query)).map(|_| Ok(Vec::new()))
    }
}

/// A failure in the words of the command line.
pub fn explain(failure: UnitFailure) -> String {
    failure.to_string().replace("`timeout_ms`", "--timeout-ms")
}

/// The port as the configuration spells it. `None`: the word is the name of a device.
pub fn port_of(word: &str) -> Option<String> {
    if word.starts_with("usb:") || word.starts_with('/') {
        return Some(word.to_owned());
    }
    if word.starts_with("./") {
        return Some(std::path::absolute(Path::new(word)).ok()?.display().to_string());
    }
    let host = word.strip_prefix("tcp://").unwrap_or(word);
    match host.rsplit_once(':') {
        Some((_, number)) if !number.ends_with(']') => Some(format!("tcp://{host}")),
        _ if host != word || host.parse::<std::net::Ipv4Addr>().is_ok() => {
            Some(format!("tcp://{host}:502"))
        }
        _ => None,
    }
}

fn resolve(port: &str) -> Option<Address> {
    let HardwareConfig { sysfs_dir, dev_dir, .. } = HardwareConfig::default();
    let device = DeviceConfig { port: port.to_owned(), ..DeviceConfig::default() };
    Address::of(&device, PortKind::Stream).ok()?.resolve(&sysfs_dir, &dev_dir).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_become_ports_and_other_words_are_devices() {
        for word in ["10.0.0.7", "10.0.0.7:502", "tcp://10.0.0.7", "tcp://10.0.0.7:502"] {
            assert_eq!(port_of(word).as_deref(), Some("tcp://10.0.0.7:502"));
        }
        assert_eq!(port_of("tcp://[::1]").as_deref(), Some("tcp://[::1]:502"));
        assert_eq!(port_of("meter"), None);
    }
}
