//! Attaches devices to the node: their routes, their figures, and the task that shares the device file.

use std::future::ready;
use std::sync::Arc;

use actix_web::web::{Data, ServiceConfig};
use outpost_model::{Meter, Observe as _};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::Devices;
use super::routes::{self, Admin};
use super::sharing::Sharing;
use crate::feature::{Context, Feature};
use crate::http::BoxFuture;

pub(crate) struct FleetFeature {
    devices: Devices,
    admin: Data<Admin>,
    /// Until the task starts.
    sharing: Mutex<Option<Sharing>>,
    task: Mutex<JoinSet<()>>,
}

impl FleetFeature {
    pub fn build(node: &Context<'_>) -> Arc<dyn Feature> {
        let devices = node.devices.clone();
        if node.config.cluster.is_some() {
            devices.0.node.get_or_init(|| node.config.node.name.clone());
        }
        Arc::new(Self {
            admin: Data::new(Admin::new(&devices, node.live)),
            sharing: Mutex::new(Some(Sharing::new(&devices, node.store))),
            task: Mutex::default(),
            devices,
        })
    }
}

impl Feature for FleetFeature {
    fn name(&self) -> &'static str {
        "fleet"
    }

    fn prepare(&self) -> BoxFuture<'_, ()> {
        if let Some(sharing) = self.sharing.lock().take() {
            self.task.lock().spawn(sharing.run());
        }
        Box::pin(ready(()))
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        let mut task = std::mem::take(&mut *self.task.lock());
        Box::pin(async move { task.shutdown().await })
    }

    fn routes(&self, api: &mut ServiceConfig) {
        routes::all(api.app_data(self.admin.clone()));
    }

    fn observe<'a>(&'a self, meter: &'a mut (dyn Meter + Send)) -> BoxFuture<'a, ()> {
        self.devices.0.registry.observe(meter);
        meter.record("fleet.file_devices", self.devices.file_devices().into());
        Box::pin(ready(()))
    }
}
