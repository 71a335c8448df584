//! Prints devices: as a table, as JSON, or as a device file.

use outpost_fleet::Source;
use outpost_node::features::fleet::describe;
use outpost_security::devices::{Device, DeviceFile, KeyId};
use serde_json::Value;

use super::file;
use super::target::{Target, warn};
use crate::api::{Method, accepted, encoded};
use crate::failure::Failure;
use crate::output::{self, Paint};

const HEADING: [&str; 6] = ["NAME", "STATE", "ROLES", "CLIENT ID", "UNTIL", "SOURCE"];

/// The output so far. Nothing is printed unless all pages arrive.
enum Listing {
    Json(String),
    Table(Vec<[String; 6]>),
}

impl Target {
    pub(super) fn list(&self, json: bool) -> Result<(), Failure> {
        let mut listing = Listing::new(json);
        match self.file_without_node()? {
            Some(file) => {
                file.after("")
                    .filter_map(|(name, _)| in_file(&file, name))
                    .for_each(|device| listing.push(&device));
            }
            None => self.each("/api/v1/devices", |device| listing.push(device))?,
        }
        listing.print()
    }

    pub(super) fn show(&self, name: &str, json: bool) -> Result<(), Failure> {
        let device = match self.file_without_node()?.and_then(|file| in_file(&file, name)) {
            Some(device) => device,
            None => accepted(self.ask_about(name, Method::Get, "")?)?,
        };
        let mut listing = Listing::new(json);
        listing.push(&device);
        listing.print()
    }

    pub(super) fn export(&self) -> Result<(), Failure> {
        let mut text = String::new();
        self.each("/api/v1/fleet/export", |line| {
            text.extend([line.as_str().unwrap_or_default(), "\n"])
        })?;
        output::print(if text.is_empty() { "# no devices\n" } else { &text })
    }

    fn file_without_node(&self) -> Result<Option<DeviceFile>, Failure> {
        let Some(path) = self.file().filter(|_| !self.has_node()) else { return Ok(None) };
        warn(&format!("the node does not answer; showing {} only", path.display()));
        file::read(path).map(Some)
    }

    fn each(&self, path: &str, mut take: impl FnMut(&Value)) -> Result<(), Failure> {
        let mut next = Some(String::new());
        while let Some(after) = next {
            let page = accepted(self.ask(Method::Get, &format!("{path}?after={after}"))?)?;
            page["devices"].as_array().into_iter().flatten().for_each(&mut take);
            next = page["next"].as_str().map(encoded);
        }
        Ok(())
    }
}

impl Listing {
    fn new(json: bool) -> Self {
        if json { Self::Json(String::new()) } else { Self::Table(vec![HEADING.map(str::to_owned)]) }
    }

    fn push(&mut self, device: &Value) {
        match self {
            Self::Json(text) => text.extend([device.to_string().as_str(), "\n"]),
            Self::Table(rows) => rows.push(row(device)),
        }
    }

    fn print(&self) -> Result<(), Failure> {
        match self {
            Self::Json(text) => output::print(text),
            Self::Table(rows) => output::print(&output::columns(rows, Paint::for_stdout())),
        }
    }
}

fn in_file(file: &DeviceFile, name: &str) -> Option<Value> {
    let device = Device::from_record(file.record(name)?)?;
    (!file.revokes(&KeyId::new(name, &device.key))).then(|| describe(name, &device, Source::File))
}

fn row(device: &Value) -> [String; 6] {
    let text = |field: &str| device[field].as_str().unwrap_or("-").to_owned();
    let roles: Vec<_> =
        device["roles"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    let roles = if roles.is_empty() { "-".into() } else { roles.join(",") };
    let source =
        device["peer"].as_str().map_or_else(|| text("source"), |peer| format!("file of {peer}"));
    [text("name"), text("state"), roles, text("client_id"), text("until"), source]
}
