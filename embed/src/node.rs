//! Starts and stops a node.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;

use outpost_node::Hooks;
use outpost_node::config::{Config, Sources};

use crate::{Client, Error};

type Begin = Box<dyn Fn(Client) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;

/// The configuration, actors and drivers of a node that has not started yet.
#[derive(Default)]
#[must_use]
pub struct Builder {
    sources: Sources,
    actors: Vec<(String, Begin)>,
}

impl Builder {
    /// Configuration that is part of the program. The file overrides it.
    pub fn defaults(mut self, toml: &'static str) -> Self {
        self.sources.preset = Some(toml);
        self
    }

    /// A configuration file. The node follows its changes.
    pub fn file(mut self, path: impl Into<PathBuf>) -> Self {
        self.sources.file = Some(path.into());
        self
    }

    /// Sets one key, as `outpost node --set` does. It overrides the file.
    pub fn set(mut self, key: &str, value: &str) -> Self {
        self.sources.set.push(format!("{key}={value}"));
        self
    }

    /// Adds a driver that `[[hardware.device]]` can name. It replaces a built-in driver of the same name.
    #[cfg(feature = "hardware")]
    pub fn driver(mut self, driver: crate::driver::DriverSpec) -> Self {
        self.sources.drivers.push(std::sync::Arc::new(driver));
        self
    }

    /// Adds a supervised actor. The node calls `run` again after its future has panicked or returned.
    pub fn actor<F>(mut self, name: &str, run: impl Fn(Client) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.actors.push((name.to_owned(), Box::new(move |client| Box::pin(run(client)))));
        self
    }

    /// Starts the node on the current tokio runtime. Devices are served when this returns.
    pub async fn start(self) -> Result<Node, Error> {
        let config = Config::load(&self.sources).map_err(|why| Error::Config(why.to_string()))?;
        let payload_bytes_max = config.listen.mqtt.packet_max_bytes as usize;
        let running = outpost_node::Node::start_from(config, self.sources, Hooks::default());
        let running = running.await.map_err(|why| Error::Start(why.to_string()))?;
        let client = Client::new(running.data_thread().clone(), payload_bytes_max);
        for (name, run) in self.actors {
            let client = client.clone();
            running.supervise(name, move || run(client.clone()));
        }
        Ok(Node { running, client })
    }
}

/// A running node. End it with [`Node::stop`]: dropping it neither closes its ports nor releases its data folder.
#[must_use]
pub struct Node {
    running: outpost_node::Node,
    client: Client,
}

impl Node {
    pub fn builder() -> Builder {
        Builder::default()
    }

    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The address of the first open MQTT listener.
    pub fn mqtt_address(&self) -> Option<SocketAddr> {
        self.running.mqtt_addr()
    }

    pub fn http_address(&self) -> Option<SocketAddr> {
        self.running.http_addr()
    }

    /// Disconnects the clients, ends the actors and closes the store.
    pub async fn stop(self) {
        self.running.shutdown().await;
    }
}
