//! Shadows, wired devices, removals, randomness and CPU time for the engine, on a thread that may block.

use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;

use outpost_peripherals::plant::Plant;
use outpost_rule_engine::{ShadowError, Surroundings};
use outpost_shadow::ShadowKey;
use serde_json::Value;
use tokio::runtime::Handle;

use super::Shared;
use crate::auth::devices::Devices;
use crate::feature::WiredPlant;
use crate::shadow::{NotKnownYet, ShadowCommand, ShadowHandle};
use crate::system::{cpu, random};

/// Shadows that one round reads only once. A round with more reads them again.
const CACHED_SHADOWS: usize = 256;

pub(super) struct NodeSurroundings<'a> {
    shadows: &'a ShadowHandle,
    wired: &'a dyn WiredPlant,
    /// `None` while no name was removed.
    devices: Option<&'a Devices>,
    clearings: u64,
    /// Filled after the round's messages were read, so no shadow is older than they are.
    cache: HashMap<ShadowKey, Option<Vec<u8>>>,
}

impl<'a> NodeSurroundings<'a> {
    pub fn new(shared: &'a Shared) -> Self {
        let clearings = shared.clearings.load(Relaxed);
        let devices = Some(&shared.devices).filter(|devices| devices.has_removals());
        let wired = &*shared.plant;
        Self { shadows: &shared.shadows, wired, devices, clearings, cache: HashMap::new() }
    }

    fn stored_shadow(
        &mut self,
        thing: &str,
        name: Option<&str>,
    ) -> Result<Option<Vec<u8>>, ShadowError> {
        let key =
            name.map_or_else(|| ShadowKey::classic(thing), |name| ShadowKey::named(thing, name));
        if !key.is_valid() {
            return Ok(None);
        }
        if let Some(document) = self.cache.get(&key) {
            return Ok(document.clone());
        }
        let asked = self.shadows.ask(|reply| ShadowCommand::Document(key.clone(), reply));
        let document = Handle::current().block_on(asked).ok_or(ShadowError::HubDown)?;
        let document = document.map_err(|NotKnownYet| ShadowError::NotKnownYet)?;
        if self.cache.len() == CACHED_SHADOWS {
            self.cache.clear();
        }
        self.cache.insert(key, document.clone());
        Ok(document)
    }
}

impl Surroundings for NodeSurroundings<'_> {
    /// The stored `reported` of a wired device lags, so the rule gets its present values.
    fn shadow(&mut self, thing: &str, name: Option<&str>) -> Result<Option<Vec<u8>>, ShadowError> {
        let stored = self.stored_shadow(thing, name);
        let Some(live) = self.wired.reported(thing).filter(|_| name.is_none()) else {
            return stored;
        };
        let stored = stored.ok().flatten().and_then(|json| serde_json::from_slice(&json).ok());
        let mut document: Value = stored.unwrap_or_default();
        live.into_iter().for_each(|(key, value)| document["state"]["reported"][key] = value);
        Ok(Some(document.to_string().into_bytes()))
    }

    fn plant(&self) -> &dyn Plant {
        self.wired.plant()
    }

    fn passed_on_ms(&self, names: &str) -> Option<u64> {
        self.devices?.passed_on_in(names)
    }

    fn removals_version(&self) -> Option<u64> {
        self.devices.map(|_| self.clearings)
    }

    fn random(&mut self) -> u64 {
        random::random_u64()
    }

    fn cpu_us(&mut self) -> u64 {
        cpu::thread_us()
    }
}
