//! Assigns a device to another site.
//!
//! A device keeps its name, and the shares of both sites change. The name of a device at an alike site contains that site, so
//! the key of such a device moves to a new name instead.

use outpost_api::leaves::DeviceAssigned;
use outpost_devices::{Fleet, FleetError};
use outpost_membership::leaf::LEAF_PREFIX;
use outpost_model::SiteNames;
use outpost_security::devices::DeviceFile;

use super::admin::{LeafAdmin, Refusal, invalid};
use crate::auth::devices::{check_no_user, with_bytes};
use crate::leaves::Leaf;

impl LeafAdmin {
    pub async fn assign(&self, device: &str, site: &str) -> Result<DeviceAssigned, Refusal> {
        self.check_node()?;
        let _deciding = self.deciding.lock().await;
        let to = self.leaves.get(site).ok_or_else(|| Refusal::Unknown(site.to_owned()))?;
        let from = self.leaves.owner_of(device);
        let name = self.new_name(device, from.as_deref(), &to);
        let mut changed = vec![(&*to, to.share.with_thing(&name, true))];
        let owner = self.leaves.owner_of(&name).filter(|owner| owner.name != site);
        changed.extend(owner.iter().map(|it| (&**it, it.share.with_thing(&name, false))));
        // The former site must not get a later device of the former name.
        let names_it =
            |from: &&Leaf| name != device && from.share.things().iter().any(|it| it == device);
        if let Some(from) = from.as_deref().filter(names_it) {
            match changed.iter_mut().find(|(leaf, _)| leaf.name == from.name) {
                Some((_, share)) => {
                    *share = share.clone().and_then(|it| it.with_thing(device, false))
                }
                None => changed.push((from, from.share.with_thing(device, false))),
            }
        }
        let (mut changes, mut warnings) = (Vec::new(), Vec::new());
        let mut others = self.with_next_rows();
        others.retain(|other| changed.iter().all(|(leaf, _)| leaf.name != other.name));
        for (leaf, share) in changed {
            let leaf = Leaf { share: share.map_err(invalid)?, ..leaf.clone() };
            if self.next(&leaf.name).is_some() {
                let text = format!("{} waits for its line; paste that line first", leaf.name);
                return Err(Refusal::Conflict(text));
            }
            if let Some(why) = others.iter().find_map(|other| leaf.conflict(other)) {
                return Err(Refusal::Conflict(why));
            }
            self.check_exceptions(&leaf).await?;
            changes.extend(self.changes_of(&leaf.name, Some(&leaf), None));
        }
        let no_key = format!(
            "the cloud has no key for {device}, and a key that was made at a gateway does not move; `outpost device add {name}` makes one"
        );
        if name != device {
            let own_name = SiteNames::new(site);
            check_no_user(&self.config.borrow(), own_name.short(&name))
                .map_err(Refusal::Conflict)?;
            let renamed = self.with_devices(|fleet| fleet.rename(device, &name));
            changes.extend(with_bytes(renamed.map_err(|why| match why {
                FleetError::Unknown(_) => Refusal::Conflict(no_key),
                FleetError::Exists(_) => Refusal::Conflict(format!(
                    "there is a device {name} already; remove that device first"
                )),
                why => Refusal::Conflict(why.to_string()),
            })?));
            warnings.push(format!("the shadows, history, jobs and waiting commands of {device} keep that name, and `outpost fleet` lists it until its shadows are deleted"));
        } else if self.with_devices(|fleet| fleet.find(device).is_none()) {
            warnings.push(no_key);
        }
        self.put_in_force(changes).await?;
        let from = from.map(|from| from.name.clone());
        Ok(DeviceAssigned { device: name, from, to: site.to_owned(), warnings })
    }

    /// A node of release 0.1 cannot read a share with an exception, and would keep the share before it.
    pub(super) async fn check_exceptions(&self, leaf: &Leaf) -> Result<(), Refusal> {
        if leaf.share.excepted_things().next().is_none() {
            return Ok(());
        }
        let survey = self.survey().await;
        let mut older = survey.of_release_0_1();
        older.extend((self.has_linked(leaf) && !self.can_move(leaf)).then_some(&*leaf.name));
        if older.is_empty() {
            return Ok(());
        }
        Err(Refusal::Conflict(format!(
            "the share of {} would except a thing, which release 0.1 cannot read; first upgrade {}",
            leaf.name,
            older.join(", ")
        )))
    }

    /// The devices that all members have. The lines of this node's file are among the shared ones.
    fn with_devices<T>(&self, read: impl FnOnce(Fleet<'_>) -> T) -> T {
        let file = &DeviceFile::default();
        self.registry.read(|table| read(Fleet { file, table, node: Some("") }))
    }

    /// The name of a device at the site `to`. The device may be one of an alike site that was removed.
    fn new_name(&self, device: &str, from: Option<&Leaf>, to: &Leaf) -> String {
        let names = |leaf: &Leaf| leaf.alike.then(|| SiteNames::new(&leaf.name));
        let was_leaf =
            |site: &str| self.registry.read(|it| it.row(&[LEAF_PREFIX, site].concat()).is_some());
        let removed = device
            .split_once(':')
            .filter(|(site, _)| self.leaves.get(site).is_none() && was_leaf(site));
        let former = from.map_or(removed.map(|(site, _)| SiteNames::new(site)), names);
        let short = former.map_or(device, |former| former.short(device));
        names(to).map_or(short.into(), |to| to.whole(short)).into_owned()
    }
}
