//! Joins credentials, watches, labels and pauses into the profile of each name.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use bytestring::ByteString;
use outpost_health::{Health, Id, Kind, Profile, Source};
use outpost_shadow::ShadowKey;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::Notify;

use super::Supervisor;
use super::links::with_share;
use super::watches::{Occasion, Selector, Watches};
use crate::auth::devices::DEVICES_PAGE_MAX;
use crate::leaves::Leaf;
use crate::registry::{Registry, Writers};

/// The start of the registry's keys below. A name follows each of them, and the values are JSON.
const PREFIX: &str = "thing/";
/// An object of texts.
pub(super) const LABELS: &str = "thing/labels/";
/// The end in milliseconds since 1970 or null, and the reason.
pub(super) const PAUSE: &str = "thing/pause/";
/// The limit of silence in seconds, or null.
pub(super) const WATCH: &str = "thing/watch/";

#[derive(Default)]
pub(super) struct Progress {
    /// The version of the credentials at the last pass. Held during a pass.
    passed: tokio::sync::Mutex<Option<u64>>,
    must_start_over: AtomicBool,
    changed: Arc<Changed>,
    /// New devices whose client may be connected already.
    newcomers: Mutex<Vec<ByteString>>,
}

/// Names whose rows a peer has changed.
#[derive(Default)]
struct Changed {
    names: Mutex<BTreeSet<String>>,
    wake: Notify,
}

impl Progress {
    pub fn following(registry: &Registry) -> Self {
        let progress = Self::default();
        let changed = Arc::clone(&progress.changed);
        let follower = move |key: &str| {
            changed.names.lock().extend(key.splitn(3, '/').nth(2).map(str::to_owned));
            changed.wake.notify_one();
        };
        registry.follow(PREFIX, Writers::Peers, Box::new(follower));
        progress
    }

    /// The watches have changed.
    pub fn start_over(&self) {
        self.must_start_over.store(true, Relaxed);
        self.changed.wake.notify_one();
    }

    pub fn take_newcomers(&self) -> Vec<ByteString> {
        std::mem::take(&mut *self.newcomers.lock())
    }
}

impl Supervisor {
    pub(super) async fn follow_profiles(&self) {
        let mut credentials = self.devices.watch();
        loop {
            let began = Instant::now();
            self.catch_up_profiles().await;
            // A pass may visit every device, so a stream of changes may take a tenth of a core at most.
            tokio::time::sleep(
                (began.elapsed() * 10).clamp(Duration::from_millis(100), Duration::from_secs(10)),
            )
            .await;
            tokio::select! {
                Ok(()) = credentials.changed() => {}
                () = self.profiles.changed.wake.notified() => {}
            }
        }
    }

    /// Returns when the table has all changes of credentials and of the registry up to now.
    pub(super) async fn catch_up_profiles(&self) {
        let mut passed = self.profiles.passed.lock().await;
        let names = std::mem::take(&mut *self.profiles.changed.names.lock());
        self.profile_names(names.iter().map(String::as_str));
        if self.profiles.must_start_over.swap(false, Relaxed) {
            *passed = None;
            self.reading.start_over();
        }
        let (version, changed) = self.devices.changes_since(*passed);
        // While the device file is unreadable, no device would seem to have a credential.
        if *passed == Some(version) || self.devices.content().is_none() {
            return;
        }
        if let Some(names) = changed {
            self.add_credentials(&names);
            self.profile_names(names.iter().map(String::as_str));
        } else {
            self.profile_all().await;
        }
        self.listener.lock().handle_credentials(&self.around(&self.watches()));
        if passed.replace(version).is_none() {
            crate::system::allocator::give_back();
        }
        self.things.wake();
    }

    async fn profile_all(&self) {
        let mut names = self.devices.names("");
        while let Some(last) = names.last() {
            self.add_credentials(&names);
            tokio::task::yield_now().await;
            names = self.devices.names(last);
        }
        let watched = self.registry.scan(WATCH, None, usize::MAX);
        self.profile_names(watched.iter().map(|(key, _)| &key[WATCH.len()..]));
        let slots = self.health().slots();
        for first in (0..slots).step_by(DEVICES_PAGE_MAX) {
            self.profile_ids(first..first + DEVICES_PAGE_MAX as Id);
            tokio::task::yield_now().await;
        }
    }

    /// Applies the rows of these names.
    pub(super) fn profile_names<'a>(&self, names: impl Iterator<Item = &'a str>) {
        let watches = self.watches();
        let is_in_cluster = self.config().cluster.is_some();
        for name in names {
            let health = &mut *self.health();
            // The name may be that of a site or a member, or the hub's name for a device of this leaf.
            let is_other = self.leaves.get(name).is_some()
                || (is_in_cluster && health.named_node(name).is_some())
                || health.named(name).is_some_and(|thing| thing.name() != name);
            if !is_other && self.registry.get(&format!("{WATCH}{name}")).is_some() {
                health.add(name, Source::Profile);
            }
            let ids = [health.named(name), health.named_node(name)].map(|it| Some(it?.id));
            ids.into_iter().flatten().for_each(|id| self.profile(health, id, &watches));
            self.things.wake();
        }
    }

    /// Gives the new entries their profiles.
    pub(super) fn profile_added(&self, health: &mut Health, watches: &Watches) {
        for id in health.take_added() {
            self.profile(health, id, watches);
            let new = health.thing(id).filter(|thing| {
                thing.kind() == Kind::Device && thing.is_connected() == Some(false)
            });
            let new =
                new.filter(|thing| !thing.profile().has_credential && !thing.about().has_own_name);
            self.profiles.newcomers.lock().extend(new.map(|thing| thing.name().into()));
        }
    }

    fn add_credentials<'a>(&self, names: impl IntoIterator<Item = &'a String>) {
        let health = &mut *self.health();
        // At an alike site, a device is listed under its whole name.
        for name in names.into_iter().filter(|name| self.devices.whole_name(name) == **name) {
            if health.find(name).is_none() && self.devices.get(name).is_some() {
                health.add(name, Source::Profile);
            }
        }
        self.profile_added(health, &self.watches());
    }

    fn profile_ids(&self, ids: std::ops::Range<Id>) {
        let watches = self.watches();
        let mut health = self.health();
        ids.for_each(|id| self.profile(&mut health, id, &watches));
    }

    fn profile(&self, health: &mut Health, id: Id, watches: &Watches) {
        if health.thing(id).is_some() {
            health.end_watches(id, &|key| watches.all.iter().any(|watch| watch.key == key));
        }
        let Some(thing) = health.thing(id).filter(|_| self.devices.content().is_some()) else {
            return;
        };
        let name = thing.name();
        let at_hub =
            |own: Arc<Leaf>| with_share(&own, |it| health.name_at_hub(name, thing.kind(), it));
        let at_hub = self.leaves.own().map(at_hub).filter(|at_hub| at_hub != name);
        let names = || std::iter::once(name).chain(at_hub.as_deref());
        let (pause, paused_checks) = self.pauses_of(&names().collect::<Vec<_>>());
        let is_own_site = self.leaves.is_leaf() && name == self.name;
        let mut profile = Profile {
            pause,
            paused_checks,
            is_site: thing.kind() == Kind::Node && (is_own_site || self.leaves.get(name).is_some()),
            labels: names().find_map(|name| self.row(LABELS, name)).unwrap_or_default(),
            acknowledgements: self.acknowledgements(names()),
            ..Profile::default()
        };
        if thing.kind() == Kind::Node {
            profile.silent_after_s = self.row(WATCH, name).flatten();
        } else if thing.kind() == Kind::Device {
            if let Some(device) = self.devices.get(name) {
                profile.has_credential = true;
                profile.is_disabled = device.off;
                profile.roles = device.roles.iter().map(ToString::to_string).collect();
            }
            profile.is_passed_on = self.devices.passed_on_ms(name).is_some();
            let own: Option<Option<u32>> = names().find_map(|name| self.row(WATCH, name));
            profile.is_watched = own.is_some();
            profile.silent_after_s = own.flatten();
            for (at, watch) in watches.all.iter().enumerate() {
                if !watch.applies(thing, &profile.roles) {
                    continue;
                }
                let names_it =
                    matches!(watch.selector, Selector::Title(_)) && thing.about().is_described;
                profile.is_watched |= names_it || thing.has_watch(watch.key);
                profile.silent_after_s = profile.silent_after_s.or(watch.keys.silent_after_s);
                profile.severities.extend_from_slice(&watch.severities);
                profile.vital_checks.extend(watch.vital_checks());
                profile.checks.extend(watch.has_checks().then_some(at));
            }
        }
        let shadow = thing.has_source(Source::Shadow).then(|| ShadowKey::classic(name));
        if health.set_profile(id, profile) {
            watches.run_checks(health, id, &serde_json::Value::Null, Occasion::Begin);
            if let Some(key) = shadow {
                self.shadows.changes().add(key, None);
            }
        }
    }

    pub(super) fn row<T: DeserializeOwned>(&self, kind: &str, name: &str) -> Option<T> {
        self.registry.read(|table| serde_json::from_slice(table.get(&[kind, name].concat())?).ok())
    }
}
