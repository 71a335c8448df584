//! Sends a device file to the node's store, in parts. The whole file is checked first.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use outpost_api::Route as _;
use outpost_api::features::devices::{ImportDevices, ImportDevicesQuery};
use outpost_node::auth::devices::DEFAULT_ROLE;
use outpost_security::devices::{DEVICE_FILE_BYTES_MAX, Device, DeviceFile, FileError, Sheet};
use outpost_security::text;

use super::file::{cannot, damaged};
use super::target::{Target, warn};
use crate::failure::Failure;
use crate::output;

/// The default of `listen.http.body_max_bytes`.
const PART_BYTES: usize = 256 << 10;

impl Target {
    pub(super) fn import(&self, path: &Path, reinstate: bool) -> Result<(), Failure> {
        let file = read(path)?;
        let part_bytes =
            self.local.as_ref().map_or(PART_BYTES, |local| local.config.listen.http.body_max_bytes);
        let (mut stored, mut unchanged, mut revoked, mut overridden) = (0, 0, 0, 0);
        let mut warnings = BTreeSet::new();
        for part in parts(&file, part_bytes.min(PART_BYTES)) {
            let call = ImportDevices::call().query(&ImportDevicesQuery { reinstate }).bytes(part);
            let answer = self.fetch(call).and_then(|reply| reply.read()).map_err(|why| {
                Failure::new(format!("{why}. Stored so far: {stored}; the import can be repeated"))
            })?;
            stored += answer.stored;
            unchanged += answer.unchanged;
            revoked += answer.revoked;
            overridden += answer.overridden;
            warnings.extend(answer.warnings);
        }
        warnings.iter().for_each(|warning| warn(warning));
        if revoked > 0 {
            warn("lines with a revoked key were skipped; --reinstate makes those keys valid again");
        }
        if overridden > 0 {
            warn(&format!(
                "the node's device file has other lines for {overridden} of the devices, and wins there"
            ));
        }
        output::print(&format!("{stored} stored, {unchanged} unchanged, {revoked} skipped\n"))
    }
}

/// Reads pipes too.
fn read(path: &Path) -> Result<DeviceFile, Failure> {
    let (mut bytes, limit) = (Vec::new(), DEVICE_FILE_BYTES_MAX as u64 + 1);
    let length = if path == Path::new("-") {
        io::stdin().take(limit).read_to_end(&mut bytes)
    } else {
        File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes))
    };
    length.map_err(|why| cannot("read", path, &why))?;
    let text = text::decode(&bytes).map_err(|why| damaged(path, why))?;
    let fault = match DeviceFile::parse_complete(&text) {
        Ok(file) => return Ok(file),
        Err(fault) => fault,
    };
    let sheet = Sheet::read(&text, DEFAULT_ROLE)
        .filter(|_| fault != FileError::TooLarge)
        .ok_or_else(|| damaged(path, fault))?;
    let sheet = sheet.map_err(|why| damaged(path, why))?;
    if !sheet.unused.is_empty() {
        warn(&format!("these columns are not used: {:?}", sheet.unused));
    }
    DeviceFile::parse(&sheet.text).map_err(|why| damaged(path, why))
}

fn parts(file: &DeviceFile, bytes_max: usize) -> impl Iterator<Item = String> {
    let devices =
        file.after("").filter_map(|(name, record)| Some(Device::from_record(record)?.line(name)));
    let lines = file.revoked().iter().map(|id| id.line()).chain(devices);
    let mut lines = lines.map(|line| line + "\n").peekable();
    std::iter::from_fn(move || {
        let mut part = lines.next()?;
        while let Some(line) = lines.next_if(|line| part.len() + line.len() <= bytes_max) {
            part.push_str(&line);
        }
        Some(part)
    })
}
