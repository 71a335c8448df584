//! An entry of a device list: its link, and the resources of its profile with their auto events.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::document::Node;
use crate::fault::{Fault, Faults};
use crate::profile::{self, Profile, Profiles};
use crate::resource::Resource;

const TIMEOUT: Duration = Duration::from_secs(5);
const YEAR_S: f64 = 366.0 * 86_400.0;

#[derive(Debug, Clone, PartialEq)]
pub struct Device {
    pub name: String,
    pub file: String,
    pub line: usize,
    pub manufacturer: String,
    pub model: String,
    pub link: Link,
    pub unit: u8,
    pub timeout: Duration,
    pub resources: Vec<Resource>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Link {
    Tcp { host: String, port: u16 },
    Rtu { path: String, baud: u32, data_bits: u8, parity: Parity, stop_bits: u8 },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Parity {
    None,
    Even,
    Odd,
}

/// `None` for a locked device.
pub(crate) fn read(
    entry: &Node,
    profiles: &mut Profiles,
    faults: &mut Faults<'_>,
) -> Result<Option<Device>, Fault> {
    faults.unknown_keys(
        entry,
        "name profileName profile protocols autoEvents adminState operatingState serviceName description labels location \
         tags properties parent id created modified origin service lastConnected lastReported notify apiVersion nodePool managed",
    );
    let name = entry.need("name")?;
    if let Some(state) = entry.get("adminState")
        && state.choice(&[("LOCKED", true), ("UNLOCKED", false)])?
    {
        faults.warn(state, "the device is not started; write UNLOCKED to start it");
        return Ok(None);
    }
    let profile = profile(entry.need_or("profileName", "profile")?, profiles, faults)?;
    let (protocol, link) = link(entry.need("protocols")?, faults)?;
    faults.unknown_keys(
        protocol,
        "Address Port UnitID BaudRate DataBits StopBits Parity Timeout IdleTimeout LinkRecoveryTimeout \
         ProtocolRecoveryTimeout ConnectDelay RequestTimeout",
    );
    // Unit 0 is the broadcast address of a serial line.
    let lowest_unit = i128::from(matches!(link, Link::Rtu { .. }));
    Ok(Some(Device {
        name: name.text()?,
        file: faults.file.to_owned(),
        line: name.line,
        manufacturer: profile.manufacturer.clone(),
        model: profile.model.clone(),
        link,
        unit: protocol.need("UnitID")?.integer(lowest_unit..=255)? as u8,
        timeout: protocol
            .optional("Timeout", timeout)?
            .or(protocol.optional("RequestTimeout", milliseconds)?)
            .unwrap_or(TIMEOUT),
        resources: resources(entry, profile, faults)?,
    }))
}

/// The REST API of EdgeX 1 has an object here, with the name or with the whole profile.
fn profile<'a>(
    given: &Node,
    profiles: &'a mut Profiles,
    faults: &mut Faults<'_>,
) -> Result<&'a Profile, Fault> {
    let name = given.get("name").unwrap_or(given);
    let wanted = name.text()?;
    if given.get("deviceResources").is_some() && !profiles.contains_key(&wanted) {
        profile::add(given.clone(), profiles, faults)?;
    }
    let known = profiles.keys();
    let missing = || {
        name.fault(format!("there is no profile {wanted:?}; add its file or use one of {known:?}"))
    };
    profiles.get(&wanted).ok_or_else(missing)
}

fn link<'a>(protocols: &'a Node, faults: &mut Faults<'_>) -> Result<(&'a Node, Link), Fault> {
    let find = |key: &str| protocols.get(key).or_else(|| protocols.get(&key.replace('-', "_")));
    match (find("modbus-tcp"), find("modbus-rtu")) {
        // The tutorial of EdgeX 2 has a serial line under this key.
        (Some(tcp), None)
            if tcp.has("BaudRate") && tcp.need("Address")?.text()?.starts_with('/') =>
        {
            faults
                .warn(tcp, "has the keys of a serial line, and is taken as one; write modbus-rtu");
            Ok((tcp, serial_line(tcp)?))
        }
        (Some(tcp), None) => {
            let host = tcp.need("Address")?.text()?.trim().to_owned();
            Ok((tcp, Link::Tcp { host, port: tcp.need("Port")?.integer(1..=65_535)? as u16 }))
        }
        (None, Some(rtu)) => Ok((rtu, serial_line(rtu)?)),
        _ => Err(protocols
            .fault("give either modbus-tcp or modbus-rtu; other protocols are not supported")),
    }
}

fn serial_line(rtu: &Node) -> Result<Link, Fault> {
    Ok(Link::Rtu {
        path: rtu.need("Address")?.text()?.split(',').next().unwrap_or_default().trim().to_owned(),
        baud: rtu.need("BaudRate")?.integer(50..=4_000_000)? as u32,
        data_bits: rtu.need("DataBits")?.integer(8..=8)? as u8,
        parity: rtu.need("Parity")?.choice(&[
            ("N", Parity::None),
            ("E", Parity::Even),
            ("O", Parity::Odd),
            ("None", Parity::None),
            ("Even", Parity::Even),
            ("Odd", Parity::Odd),
        ])?,
        stop_bits: rtu.need("StopBits")?.integer(1..=2)? as u8,
    })
}

fn resources(
    entry: &Node,
    profile: &Profile,
    faults: &mut Faults<'_>,
) -> Result<Vec<Resource>, Fault> {
    let mut chosen = BTreeMap::new();
    for event in faults.keep(entry.list("autoEvents")).unwrap_or_default() {
        faults.unknown_keys(
            event,
            "interval onChange onChangeThreshold sourceName retention frequency resource",
        );
        faults.keep(add_auto_event(event, profile, &mut chosen));
    }
    for index in &profile.visible {
        chosen.entry(*index).or_insert_with(|| profile.resources[*index].clone());
    }
    if chosen.is_empty() {
        return Err(entry
            .need_or("profileName", "profile")?
            .fault("all resources of the profile are faulty or hidden; correct the profile"));
    }
    Ok(chosen.into_values().collect())
}

/// A resource in several auto events gets the shortest interval and the lowest threshold.
fn add_auto_event(
    event: &Node,
    profile: &Profile,
    chosen: &mut BTreeMap<usize, Resource>,
) -> Result<(), Fault> {
    let name = event.need_or("sourceName", "resource")?;
    let members = profile.sources.get(&name.text()?);
    let members =
        members.ok_or_else(|| name.expected("the name of a resource or command of the profile"))?;
    let interval = event.need_or("interval", "frequency")?;
    let interval = duration(interval, &interval.text()?)?;
    let threshold = event.optional("onChangeThreshold", Node::number)?.unwrap_or(0.0).max(0.0);
    let threshold = event.flag("onChange")?.then_some(threshold);
    for index in members {
        let mut resource = Resource { threshold, ..profile.resources[*index].clone() };
        resource.register.interval = interval;
        if let Some(earlier) = chosen.get(index) {
            resource.register.interval = interval.min(earlier.register.interval);
            resource.threshold =
                threshold.zip(earlier.threshold).map(|(one, other)| one.min(other));
        }
        chosen.insert(*index, resource);
    }
    Ok(())
}

fn timeout(node: &Node) -> Result<Duration, Fault> {
    match node.number() {
        Ok(0.0) => Ok(TIMEOUT),
        Ok(seconds) => duration(node, &format!("{seconds}s")),
        Err(_) => duration(node, &node.text()?),
    }
}

fn milliseconds(node: &Node) -> Result<Duration, Fault> {
    duration(node, &format!("{}ms", node.number()?))
}

fn duration(node: &Node, text: &str) -> Result<Duration, Fault> {
    let seconds = seconds(text.trim()).filter(|seconds| (0.001..=YEAR_S).contains(seconds));
    let wrong = || node.expected("a duration from 1ms to a year, such as 500ms, 30s or 1h30m");
    seconds.map(Duration::from_secs_f64).ok_or_else(wrong)
}

/// A duration as Go writes it.
fn seconds(mut text: &str) -> Option<f64> {
    const UNITS: [(&str, f64); 7] = [
        ("ns", 1e-9),
        ("us", 1e-6),
        ("µs", 1e-6),
        ("ms", 1e-3),
        ("s", 1.0),
        ("m", 60.0),
        ("h", 3_600.0),
    ];
    let mut sum = 0.0;
    while !text.is_empty() {
        let (number, rest) = text.split_at(text.find(|c: char| !c.is_ascii_digit() && c != '.')?);
        let (unit, factor) = UNITS.iter().find(|(unit, _)| rest.starts_with(unit))?;
        sum += number.parse::<f64>().ok()? * factor;
        text = &rest[unit.len()..];
    }
    Some(sum)
}
