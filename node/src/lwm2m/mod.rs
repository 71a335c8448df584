//! The LwM2M servers of the node, one for each CoAP listener.

pub mod config;
mod directory;
mod routes;

use std::sync::Arc;

use actix_web::web::ServiceConfig;
use outpost_gateway_coap::Guest;
use outpost_gateway_coap::lwm2m::{Lwm2m, View};
use outpost_lwm2m::Settings;
use outpost_model::{Meter, Observe};

use crate::config::Listener;
use crate::feature::Context;
use directory::NodeDirectory;

pub struct Lwm2mServers {
    settings: Arc<Settings>,
    /// A fault of the object definitions.
    pub fault: Option<String>,
    directory: NodeDirectory,
    views: routes::Views,
}

impl Lwm2mServers {
    pub fn new(node: &Context<'_>) -> Self {
        directory::remove_orphans(node.store, node.config);
        let (settings, mut faults) = node.config.lwm2m.settings();
        let directory = NodeDirectory {
            store: Arc::downgrade(node.store),
            devices: node.devices.clone(),
            live: node.live.clone(),
            prefix: String::new(),
        };
        Self {
            settings: Arc::new(settings),
            fault: faults.pop(),
            directory,
            views: routes::Views::default(),
        }
    }

    pub fn guest(&self, listener: &Listener) -> Box<dyn Guest> {
        let directory =
            NodeDirectory { prefix: directory::prefix(&listener.name), ..self.directory.clone() };
        let server = Lwm2m::new(Arc::clone(&self.settings), Box::new(directory));
        self.views.lock().insert(listener.name.clone(), server.view());
        Box::new(server)
    }

    pub fn routes(&self, api: &mut ServiceConfig) {
        routes::all(api.app_data(self.views.clone()));
    }
}

impl Observe for Lwm2mServers {
    fn observe(&self, meter: &mut dyn Meter) {
        meter
            .set("lwm2m.registrations", self.views.lock().values().map(View::count).sum::<usize>());
    }
}
