//! The coordinator's facts: releases, groups and connections.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use outpost_images::Images;
use outpost_release::catalog::Catalog;
use outpost_release::{Release, Unsuited, compare_versions, is_unordered};
use outpost_rollout_plan::{
    Candidate, Facts, Firmware, NAME_ATTRIBUTE, NEXT_VERSION_ATTRIBUTE, NameCheck,
};
use parking_lot::Mutex;

use crate::Host;

pub(crate) struct NodeFacts {
    pub images: Images,
    pub host: Arc<dyn Host>,
    /// The number of connections of each connected device. Locked after the coordinator.
    pub connections: Mutex<HashMap<Arc<str>, u32>>,
}

impl NodeFacts {
    /// `None` also while the release is unknown to this node.
    pub fn unsuited(&self, candidate: &Candidate<'_>) -> Option<Unsuited> {
        let site = self.host.site_without(candidate.device, &candidate.firmware.release);
        site.map(|site| Unsuited::NotAtSite { site }).or_else(|| self.mismatch(candidate))
    }

    fn mismatch(&self, candidate: &Candidate<'_>) -> Option<Unsuited> {
        let Candidate { firmware, attributes, is_undo, undone, .. } = *candidate;
        let catalog = self.images.catalog();
        let release = catalog.trusted(&firmware.release).ok()?;
        let attribute = |name: &str| attributes.get(name).map(str::to_owned);
        let installed = |firmware: &Firmware| {
            Some(catalog.comparable(attributes.version()?, &firmware.release))
        };
        let may_go_down = is_undo
            && undone.is_none_or(|undone| {
                installed(undone).is_none_or(|own| compare_versions(own, &undone.version).is_le())
            });
        let unordered = installed(firmware).filter(|own| is_unordered(own, &release.version));
        let verdict = check_name(&catalog, release, candidate)
            .and_then(|()| {
                release.suits(&attribute, installed(firmware), may_go_down || unordered.is_some())
            })
            .and_then(|()| check_way(release, candidate, unordered));
        verdict.err().filter(|why| *why != Unsuited::Installed)
    }
}

/// Refuses a jump that the device cannot make. A version that is `unordered` may be a later one, so a person decides.
fn check_way(
    release: &Release,
    candidate: &Candidate<'_>,
    unordered: Option<&str>,
) -> Result<(), Unsuited> {
    let Candidate { attributes, name_check, .. } = *candidate;
    // Only Tasmota reports a variant.
    if let Some((chip, _)) = attributes.get("chip").zip(attributes.get("variant")) {
        let has_one_core =
            attributes.get(NAME_ATTRIBUTE).is_some_and(|name| name.contains("solo1"));
        release.check_chip(chip, has_one_core)?;
    }
    if let Some(step) = attributes.get(NEXT_VERSION_ATTRIBUTE)
        && attributes.get(NAME_ATTRIBUTE) == Some(&release.name)
        && compare_versions(&release.version, step).is_gt()
    {
        return Err(Unsuited::TooFar { step: step.to_owned() });
    }
    match unordered.filter(|_| name_check != NameCheck::None) {
        Some(own) => Err(Unsuited::Unordered { installed: own.to_owned() }),
        None => Ok(()),
    }
}

/// A release with requirements names its devices itself, so only a name that the device states counts against it.
fn check_name(
    catalog: &Catalog,
    release: &Release,
    candidate: &Candidate<'_>,
) -> Result<(), Unsuited> {
    let Candidate { attributes, name_check, last_name, .. } = *candidate;
    let looks_further = name_check >= NameCheck::Known && release.requires.is_empty();
    match attributes.get(NAME_ATTRIBUTE).or(last_name.filter(|_| looks_further)) {
        _ if name_check == NameCheck::None => Ok(()),
        Some(name) if name != release.name => Err(Unsuited::OtherName { name: name.to_owned() }),
        None if looks_further => {
            let attribute = |name: &str| attributes.get(name).map(str::to_owned);
            catalog.check_name(
                release,
                &attribute,
                attributes.version(),
                name_check == NameCheck::Known,
            )
        }
        _ => Ok(()),
    }
}

impl Facts for NodeFacts {
    fn is_member(&self, device: &str, groups: &BTreeSet<String>) -> bool {
        self.host.is_member(device, groups)
    }

    fn is_connected(&self, device: &str) -> bool {
        self.connections.lock().contains_key(device)
    }

    fn suits(&self, candidate: &Candidate<'_>) -> bool {
        self.mismatch(candidate).is_none()
    }

    fn removed_ms(&self, device: &str) -> Option<u64> {
        self.host.removed_ms(device)
    }

    fn has_sites(&self) -> bool {
        self.host.has_sites()
    }

    fn site_of(&self, device: &str) -> Option<String> {
        self.host.site_of(device)
    }

    fn hub_of(&self, site: &str) -> Option<String> {
        self.host.hub_of(site)
    }

    fn reaches(&self, device: &str, firmware: &Firmware) -> bool {
        self.host.site_without(device, &firmware.release).is_none()
    }

    fn is_linked(&self, node: &str) -> bool {
        self.host.is_linked(node)
    }

    fn store(&self) -> Option<u64> {
        self.host.store()
    }

    fn fetched_store(&self) -> Option<u64> {
        self.host.fetched_store()
    }

    fn is_unhealthy(&self, device: &str) -> bool {
        self.host.is_unhealthy(device)
    }

    fn is_version_of(&self, reported: &str, release: &str) -> bool {
        self.images.catalog().is_version_of(reported, release)
    }

    fn withheld(&self, firmware: &Firmware) -> Option<String> {
        let id = &firmware.release;
        match self.images.offerable(id, self.host.now().wall_ms) {
            Ok(release) if release.content().0 == firmware.content => None,
            Ok(_) => Some(format!(
                "{id} has other files than at the start of the rollout; start a new one"
            )),
            Err(why) => Some(format!("{id}: {why}")),
        }
    }
}
