//! The LwM2M servers of the node, one for each CoAP listener.

mod commands;
mod config;
mod directory;
mod routes;
#[cfg(feature = "firmware")]
mod updates;

use std::sync::Arc;

use actix_web::web::{Data, ServiceConfig};
use outpost_actors::tree::ChildSpec;
use outpost_gateway_coap::Guest;
use outpost_gateway_coap::lwm2m::{Lwm2m, News, Slice, View};
use outpost_lwm2m::Settings;
use outpost_model::{Meter, Observe};

use crate::config::{Listener, Transport};
use crate::feature::Context;
use crate::http::BoxFuture;
use directory::NodeDirectory;

const ROLE: &str = "lwm2m-updates";

/// The updates of devices. The servers work without them.
trait Updater: Send + Sync {
    /// The task that carries out the updates.
    fn run(&self) -> BoxFuture<'static, ()>;
    fn handle_news(&self, device: &str, news: News);
    /// Bytes of the file at `/fw/START/TICKET`.
    fn read(&self, start: &str, ticket: &str, offset: u64, length: u64) -> Option<Slice>;
    /// A device whose update waits for a URL.
    fn lacking_url(&self) -> Option<String>;
    fn observe(&self, meter: &mut dyn Meter);
}

pub struct Lwm2mServers {
    settings: Arc<Settings>,
    /// A fault of the object definitions.
    pub fault: Option<String>,
    directory: NodeDirectory,
    views: routes::Views,
    commands: Data<commands::Commands>,
    has_listener: bool,
}

impl Lwm2mServers {
    pub fn new(node: &Context<'_>) -> Self {
        directory::remove_orphans(node.store, node.config);
        let (settings, mut faults) = node.config.lwm2m.settings();
        let views = routes::Views::default();
        let is_coap = |one: &Listener| matches!(one.transport, Transport::Coap | Transport::Coaps);
        let directory = NodeDirectory {
            store: Arc::downgrade(node.store),
            devices: node.devices.clone(),
            things: node.things.clone(),
            live: node.live.clone(),
            prefix: String::new(),
            updater: None,
        };
        Self {
            settings: Arc::new(settings),
            fault: faults.pop(),
            directory,
            views,
            commands: Data::new(commands::Commands(node.data_thread.clone())),
            has_listener: node.config.listener.iter().any(is_coap),
        }
    }

    pub fn guest(&self, listener: &Listener) -> Box<dyn Guest> {
        let directory =
            NodeDirectory { prefix: directory::prefix(&listener.name), ..self.directory.clone() };
        let server = Lwm2m::new(Arc::clone(&self.settings), Box::new(directory));
        self.views.lock().insert(listener.name.clone(), server.view());
        Box::new(server)
    }

    /// The actor that updates devices.
    pub fn child(&self) -> Option<ChildSpec> {
        let updater = self.directory.updater.clone()?;
        let child = ChildSpec::task(ROLE, move || updater.run()).with_role(ROLE);
        self.has_listener.then_some(child)
    }

    /// The reason why an update cannot begin.
    pub fn update_problem(&self) -> Option<String> {
        let device = self.directory.updater.as_ref()?.lacking_url()?;
        Some(format!(
            "the update of {device:?} waits for a URL with a protocol in its /5/0/8; set lwm2m.firmware_url or firmware.url"
        ))
    }

    pub fn routes(&self, api: &mut ServiceConfig) {
        routes::all(api.app_data(self.views.clone()));
        commands::all(api.app_data(self.commands.clone()));
    }
}

impl Observe for Lwm2mServers {
    fn observe(&self, meter: &mut dyn Meter) {
        if let Some(updater) = &self.directory.updater {
            updater.observe(meter);
        }
        meter
            .set("lwm2m.registrations", self.views.lock().values().map(View::count).sum::<usize>());
    }
}
