//! Changes of one device. The command edits the local device file, and the node changes everything else.

use outpost_fleet::{FleetError, Source};
use outpost_node::auth::devices::{check_no_user, new_key};
use outpost_node::config::read_psk_file;
use outpost_node::features::fleet::describe;
use outpost_security::devices::{Device, KeyHash};
use serde_json::{Value, json};

use super::Add;
use super::file::LockedFile;
use super::target::{Target, warn, warnings_in};
use crate::api::{Method, accepted};
use crate::failure::Failure;
use crate::output;

impl Target {
    /// Returns the device with its key.
    pub(super) fn add(&self, add: &Add) -> Result<Value, Failure> {
        let (name, key) = (&add.device.name, new_key());
        let device = Device::new(
            KeyHash::of(key.as_bytes()),
            &add.role,
            add.client_id.as_deref(),
            add.until.as_deref(),
        );
        let device = device.map_err(|why| Failure::usage(why.to_string()))?;
        let (Some(local), Some(path), false) = (&self.local, self.file(), add.store) else {
            let body = json!({ "roles": add.role, "client_id": add.client_id, "until": add.until });
            let added =
                accepted(self.ask_about(name, Method::Post(body.to_string().as_bytes()), "")?)?;
            warnings_in(&added).for_each(warn);
            return Ok(added);
        };
        check_no_user(&local.config, name).map_err(Failure::new)?;
        let file = LockedFile::open(path, !self.node_has_read_devices())?;
        if file.get(name).is_some() && !self.is_line_revoked(name) || self.at_node(name).is_some() {
            return Err(Failure::new(FleetError::Exists(name.clone()).to_string()));
        }
        self.save(file, name, Some(&device))?;
        for warning in local.config.role_warnings(add.role.iter().map(String::as_str)) {
            warn(&warning);
        }
        // An earlier device of this name may have been disabled.
        if self.at_node(name).is_some_and(|device| device["state"] == "disabled")
            && let Err(why) = self.post(name, "/enable")
        {
            warn(&format!("{name} is disabled: {why}"));
        }
        Ok(with_key(name, &device, key))
    }

    /// Returns the device with its new key.
    pub(super) fn rotate(&self, name: &str) -> Result<Value, Failure> {
        let Some((file, old)) = self.valid_line(name)? else { return self.post(name, "/rotate") };
        let key = new_key();
        let device = Device { key: KeyHash::of(key.as_bytes()), ..old };
        self.save(file, name, Some(&device))?;
        Ok(with_key(name, &device, key))
    }

    pub(super) fn remove(&self, name: &str) -> Result<(), Failure> {
        // The node goes first: it also revokes keys that the line hides, and needs no writable file.
        let removed = self.ask_about(name, Method::Delete, "");
        let is_unknown = !self.has_node() || matches!(removed, Ok((404, _)));
        let deleted = self
            .line(name)
            .and_then(|line| line.map(|(file, _)| self.save(file, name, None)).transpose());
        match (removed.and_then(accepted), deleted) {
            (Ok(_), Ok(_)) => {}
            (Ok(_), Err(why)) => {
                warn(&format!("the key is revoked, but the file is as before: {why}"))
            }
            (Err(_), Ok(Some(()))) if is_unknown => {}
            (Err(why), Ok(Some(()))) => {
                return Err(Failure::new(format!("the line is deleted, but {why}")));
            }
            (Err(why), Ok(None)) | (Err(_), Err(why)) => return Err(why),
        }
        self.warn_of_pre_shared_keys(name, is_unknown);
        output::print(&format!("{name} is removed, and its key is revoked\n"))
    }

    fn warn_of_pre_shared_keys(&self, name: &str, is_valid: bool) {
        let when = if is_valid { "still works" } else { "works again if the name is added again" };
        let listeners = self.local.iter().flat_map(|local| &local.config.listener);
        for file in listeners.filter_map(|listener| listener.psk_file.as_deref()) {
            if read_psk_file(file).is_ok_and(|keys| keys.get(name).is_some()) {
                let file = file.display();
                warn(&format!("the DTLS key of {name} {when}; delete its line from {file}"));
            }
        }
    }

    pub(super) fn disable(&self, name: &str) -> Result<(), Failure> {
        // In a cluster `off` is not enough, because other files and the store may have the device too.
        let is_member = self.local.as_ref().is_some_and(|local| local.config.cluster.is_some());
        let line = if is_member && self.has_node() { None } else { self.valid_line(name)? };
        match line {
            Some((file, old)) => self.save(file, name, Some(&Device { off: true, ..old }))?,
            None => _ = self.post(name, "/disable")?,
        }
        output::print(&format!("{name} is disabled\n"))
    }

    pub(super) fn enable(&self, name: &str) -> Result<(), Failure> {
        let line = self.valid_line(name)?;
        let needs_node = line.is_none() || self.has_node();
        match line {
            Some((file, old)) if old.off => {
                self.save(file, name, Some(&Device { off: false, ..old }))?
            }
            _ if needs_node => {}
            _ => {
                return Err(Failure::new(format!(
                    "{name} is not `off` in the file, and the node does not answer"
                )));
            }
        }
        if needs_node {
            self.post(name, "/enable")?;
        }
        output::print(&format!("{name} is enabled\n"))
    }

    fn line(&self, name: &str) -> Result<Option<(LockedFile, Device)>, Failure> {
        let Some(path) = self.file() else { return Ok(None) };
        let file = LockedFile::open(path, false)?;
        Ok(file.get(name).map(|device| (file, device)))
    }

    fn valid_line(&self, name: &str) -> Result<Option<(LockedFile, Device)>, Failure> {
        Ok(self.line(name)?.filter(|_| !self.is_line_revoked(name)))
    }

    /// Whether the node has read the locked file and ignores this line, after a removal or rotation elsewhere.
    fn is_line_revoked(&self, name: &str) -> bool {
        let is_ignored = || match self.ask_about(name, Method::Get, "") {
            Ok((200, device)) => device["source"] != "file",
            answer => matches!(answer, Ok((404, _))),
        };
        is_ignored() && self.reload(name).is_ok() && is_ignored()
    }

    fn save(&self, file: LockedFile, name: &str, device: Option<&Device>) -> Result<(), Failure> {
        file.save(name, device)?;
        self.announce_file(name);
        Ok(())
    }
}

fn with_key(name: &str, device: &Device, key: String) -> Value {
    let mut shown = describe(name, device, Source::File);
    shown["key"] = key.into();
    shown
}
