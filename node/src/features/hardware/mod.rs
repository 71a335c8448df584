//! The devices of this machine as a feature of the node. [`outpost_hardware`] has ports, drivers and their supervisor.

mod api;
mod bus;
mod config;
mod edgex;
mod export;
mod health;
mod names;
mod plant;
mod problems;
mod registers;
mod remote;
mod shadow;

use std::collections::BTreeMap;
use std::future::ready;
use std::path::PathBuf;
use std::sync::Arc;

use actix_web::web::ServiceConfig;
use outpost_actors::reserved::OF_DEVICE;
use outpost_actors::shard::{ActorInfo, ShardConfig};
use outpost_actors::tree::{ChildSpec, TaskGroup};
use outpost_hardware::{Boards, DeviceStatus, Drivers, Hardware, SharedBus};
use outpost_model::{Meter, Observe};
use outpost_problems::ListedProblem;
use tokio::sync::Mutex;
use tracing::warn;

use crate::config::{Checks, Config, OwnDrivers};
use crate::feature::{Configured, Context, Feature, WiredPlant};
use crate::http::BoxFuture;
use crate::reload::LiveConfig;
use crate::system::blocking::spawn_blocking;
use crate::things::Things;
use bus::HardwareBus;
pub use config::{hardware_config, wired_devices};
use export::Exports;
use names::Names;
use shadow::Shadows;

/// Role and name of the devices' supervisor.
const ROLE: &str = "hardware";
const DEVICE_ROLE: &str = "device";

pub struct Devices {
    hardware: Hardware,
    exports: Exports,
    faults: edgex::Faults,
    live: LiveConfig,
    names: Arc<Names>,
    remote: Arc<remote::Remote>,
    shadows: Arc<Mutex<Shadows>>,
    things: Things,
    tasks: TaskGroup,
}

impl Configured for Devices {
    fn check(config: &Config, checks: &mut Checks<'_>) {
        config::check(config, checks);
        edgex::check(&config::with_faults(config).1, checks);
        export::config::check(config, checks);
    }

    fn followed_folders(config: &Config) -> Vec<PathBuf> {
        Vec::from_iter(config.hardware.edgex.dir.clone())
    }

    fn configure_shard(config: &Config, shard: &mut ShardConfig) {
        shard.device_topics = config::device_topics(config);
    }
}

impl Devices {
    pub(crate) fn new(
        node: &Context<'_>,
        boards: &Boards,
        own: &OwnDrivers,
    ) -> Result<Self, String> {
        let names = Names::new(node);
        let bus =
            HardwareBus::new(node.data_thread.clone(), Arc::clone(node.store), Arc::clone(&names));
        let bus: SharedBus = Arc::new(bus);
        let (config, faults) = config::with_faults(node.config);
        let hardware = Hardware::new(
            &config,
            &drivers_with(own),
            boards,
            &bus,
            outpost_hardware::Policy::default(),
        );
        let mut hardware = hardware.map_err(|why| why.to_string())?;
        if let Some(probe) = node.probe.cloned() {
            hardware.set_probe(Arc::new(move || probe(ROLE, ROLE)));
        }
        let shadows = Arc::new(Mutex::new(Shadows {
            node: node.config.node.name.clone(),
            hardware: hardware.clone(),
            service: node.shadows.clone(),
            broker: Arc::new(node.data_thread.clone()),
            running: BTreeMap::new(),
            panicked: Arc::default(),
        }));
        let exports = Exports::new(node, &hardware)?;
        let faults = Arc::new(faults.into());
        Ok(Self {
            remote: remote::Remote::new(node, &hardware),
            hardware,
            exports,
            faults,
            live: node.live.clone(),
            names,
            shadows,
            things: node.things.clone(),
            tasks: TaskGroup::default(),
        })
    }

    pub(crate) fn plant(&self) -> Arc<dyn WiredPlant> {
        let node = self.live.borrow().node.name.clone();
        let names = Arc::clone(&self.names);
        Arc::new(plant::NodePlant { node, hardware: self.hardware.clone(), names })
    }
}

/// The built-in drivers, and those of an embedding program.
fn drivers_with(own: &OwnDrivers) -> Drivers {
    let mut drivers = Drivers::built_in();
    own.iter().filter_map(|spec| spec.downcast_ref()).for_each(|spec| drivers.register(*spec));
    drivers
}

impl Feature for Devices {
    fn name(&self) -> &'static str {
        DEVICE_ROLE
    }

    fn late_children(&self) -> Vec<ChildSpec> {
        let hardware = self.hardware.clone();
        let start = move |supervisor| -> BoxFuture<'static, _> {
            let hardware = hardware.clone();
            Box::pin(
                async move { hardware.start(Some(supervisor)).await.map_err(|e| e.to_string()) },
            )
        };
        let supervisor = ChildSpec { role: ROLE, name: ROLE.to_owned(), start: Arc::new(start) };
        let live = self.live.clone();
        let hardware = self.hardware.clone();
        let shadows = Arc::clone(&self.shadows);
        let faults = Arc::clone(&self.faults);
        let settings = self.tasks.task("hardware-settings", move || {
            follow(live.clone(), hardware.clone(), Arc::clone(&shadows), Arc::clone(&faults))
        });
        let parts = (self.hardware.clone(), self.things.clone(), self.live.clone());
        let health = self.tasks.task("hardware-health", move || health::report(parts.clone()));
        let (names, hardware) = (Arc::clone(&self.names), self.hardware.clone());
        let names =
            self.tasks.task("hardware-names", move || Arc::clone(&names).follow(hardware.clone()));
        let names = self.names.is_member.then_some(names);
        [settings, supervisor, health]
            .into_iter()
            .chain(names)
            .chain(self.exports.children())
            .collect()
    }

    fn actors(&self) -> BoxFuture<'_, Vec<ActorInfo>> {
        Box::pin(async {
            let devices = self.hardware.status().await.into_iter().map(api::device_actor);
            devices.chain(self.hardware.ports().into_iter().map(api::port_actor)).collect()
        })
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.tasks.stop().await;
            self.hardware.stop().await;
            self.exports.stop().await;
            self.shadows.lock().await.update().await;
        })
    }

    fn routes(&self, api: &mut ServiceConfig) {
        remote::routes(&self.remote, api);
        api::routes(&self.hardware, api);
        registers::routes(&self.hardware, api);
    }

    fn owns_topic(&self, topic: &str) -> Option<&'static str> {
        self.hardware.owns_topic(topic).then_some(OF_DEVICE)
    }

    fn observe<'a>(&'a self, meter: &'a mut (dyn Meter + Send)) -> BoxFuture<'a, ()> {
        self.hardware.observe(meter);
        self.exports.observe(meter);
        Box::pin(ready(()))
    }

    fn problems(&self) -> BoxFuture<'_, Vec<ListedProblem>> {
        let devices = self.hardware.devices();
        Box::pin(ready([problems::of_devices(&devices), self.names.problems(&devices)].concat()))
    }

    fn failing(&self) -> BoxFuture<'_, Vec<(String, String)>> {
        let devices = self.hardware.devices().into_iter().filter_map(problem);
        let others = self.exports.failing().chain(edgex::problem(&self.faults.lock()));
        Box::pin(ready(devices.chain(others).collect()))
    }
}

/// Keeps devices and their shadows in step with the configuration.
async fn follow(
    mut live: LiveConfig,
    hardware: Hardware,
    shadows: Arc<Mutex<Shadows>>,
    faults: edgex::Faults,
) {
    let panicked = shadows.lock().await.reset();
    loop {
        shadows.lock().await.update().await;
        tokio::select! {
            Ok(()) = live.changed() => {}
            // The supervisor starts this task again, and with it the tasks of all shadows.
            () = panicked.notified() => return,
        }
        let config = Arc::clone(&live.borrow_and_update());
        let Ok((config, new)) = spawn_blocking(move || config::with_faults(&config)).await else {
            continue;
        };
        edgex::replace_faults(&mut faults.lock(), new);
        if let Err(why) = hardware.configure(&config) {
            warn!("the hardware devices are unchanged: {why}");
        }
    }
}

fn problem(device: DeviceStatus) -> Option<(String, String)> {
    let cause =
        device.last_cause.filter(|_| !device.is_online).or(device.loss).or(device.withdrawn)?;
    Some((format!("{DEVICE_ROLE} {}", device.config.name), cause))
}
