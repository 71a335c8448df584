//! Starts and stops a node.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use outpost_entities::Program;
use outpost_node::Hooks;
use outpost_node::config::{Config, Sources};
use outpost_node::feature::{Context, Feature};
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::actor::{Actors, Function, Spec};
use crate::{Actor, Client, Entity, Error, Kind, Mailbox};

/// The configuration, actors and drivers of a node that has not started yet.
///
/// ```
/// # #[tokio::main] async fn main() -> Result<(), outpost::Error> {
/// let node = outpost::Node::builder()
///     .defaults("limits.connections_max = 100")
///     .set("node.name", "pump-house")
///     .temporary()
///     .actor("logger", |client| async move {
///         let Ok(mut all) = client.subscribe("#").await else { return };
///         while let Some(message) = all.next().await {
///             println!("{}", message.topic());
///         }
///     })
///     .start()
///     .await?;
/// assert!(node.mqtt_address().is_some() && node.http_address().is_some());
/// node.stop().await;
/// # Ok(()) }
/// ```
#[derive(Default)]
#[must_use]
pub struct Builder {
    sources: Sources,
    is_temporary: bool,
    actors: Vec<Spec>,
    functions: Vec<Function>,
    kinds: Vec<Result<Program, Error>>,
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

    /// Makes a node for a test: it listens on free ports of loopback, and its data is deleted when it stops.
    pub fn temporary(mut self) -> Self {
        self.is_temporary = true;
        self.set("listen.mqtt.bind", "127.0.0.1:0").set("listen.http.bind", "127.0.0.1:0")
    }

    /// Adds a driver that `[[hardware.device]]` can name. It replaces a built-in driver of the same name.
    #[cfg(feature = "hardware")]
    pub fn driver(mut self, driver: crate::driver::DriverSpec) -> Self {
        self.sources.drivers.push(Arc::new(driver));
        self
    }

    /// Adds an [`Actor`]. The node calls `make` at the start, and again after each failure of the actor.
    ///
    /// The name has 1 to 128 of `a-z A-Z 0-9 _ - .`, and identifies the mailbox over restarts of the program. The mailbox opens and
    /// [`Actor::start`] runs before the node lets devices in. The node waits up to 5 s for each of the two.
    pub fn spawn<A: Actor>(
        mut self,
        name: &str,
        mailbox: Mailbox,
        make: impl Fn() -> A + Send + Sync + 'static,
    ) -> Self {
        self.actors.push(Spec::new(name, mailbox, make));
        self
    }

    /// Adds a kind of [`Entity`]. The node collects its messages before it lets devices in. Add a kind only to the programs that should run
    /// it: `tell` and `ask` work without.
    pub fn entities<E: Entity>(mut self, kind: Kind<E>) -> Self {
        let is_known = self.kinds.iter().flatten().any(|known| known.name == kind.name());
        let twice = Error::Refused(format!("cannot add the kind {:?} twice", kind.name()));
        self.kinds.push(if is_known { Err(twice) } else { kind.program() });
        self
    }

    /// Adds a supervised function without a mailbox. The node calls `run` again after its future has panicked or returned.
    pub fn actor<F>(mut self, name: &str, run: impl Fn(Client) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.functions.push((name.to_owned(), Box::new(move |client| Box::pin(run(client)))));
        self
    }

    /// Starts the node on the current tokio runtime. Devices are served when this returns.
    pub async fn start(mut self) -> Result<Node, Error> {
        let folder = self.is_temporary.then(tempfile::tempdir).transpose();
        let folder =
            folder.map_err(|why| Error::Start(format!("cannot make a temporary folder: {why}")))?;
        if let Some(folder) = &folder {
            self = self.set("node.data_dir", &folder.path().join("data").to_string_lossy());
        }
        let config = Config::load(&self.sources).map_err(|why| Error::Config(why.to_string()))?;
        let kinds =
            self.kinds.into_iter().map(|kind| kind.map(Arc::new)).collect::<Result<_, _>>()?;
        let parts = Mutex::new((self.actors, self.functions));
        let built = Arc::new(OnceLock::new());
        let of_hook = Arc::clone(&built);
        let program = move |node: &Context<'_>, wired| -> Arc<dyn Feature> {
            let (actors, functions) = std::mem::take(&mut *parts.lock());
            of_hook.get_or_init(|| Actors::new(node, wired, actors, functions)).clone()
        };
        let hooks = Hooks { program: Some(Arc::new(program)), kinds, ..Hooks::default() };
        let running = outpost_node::Node::start_from(config, self.sources, hooks);
        let running = running.await.map_err(|why| Error::Start(why.to_string()))?;
        let actors =
            Arc::clone(built.get().expect("a node that has started has built its features"));
        let node = Node { running, actors, _folder: folder };
        match node.actors.failure.get().cloned() {
            None => Ok(node),
            Some(error) => {
                node.stop().await;
                Err(error)
            }
        }
    }
}

/// A running node. End it with [`Node::stop`]: dropping it neither closes its ports nor releases its data folder.
///
/// ```
/// use outpost::{Actor, BoxError, Context, Mailbox, Node};
///
/// struct Doubler;
///
/// impl Actor for Doubler {
///     type Message = i32;
///
///     async fn handle(&mut self, number: i32, context: &Context) -> Result<(), BoxError> {
///         Ok(context.reply(&(2 * number)).await?)
///     }
/// }
///
/// # #[tokio::main] async fn main() -> Result<(), BoxError> {
/// let node = Node::builder().temporary().start().await?;
/// node.spawn("doubler", Mailbox::new("double"), || Doubler).await?;
/// let doubled: i32 = node.client().request("double", &21, std::time::Duration::from_secs(60)).await?;
/// assert_eq!(doubled, 42);
/// node.stop().await;
/// # Ok(()) }
/// ```
#[must_use]
pub struct Node {
    running: outpost_node::Node,
    actors: Arc<Actors>,
    _folder: Option<TempDir>,
}

impl Node {
    /// Begins with the default configuration: loopback only, and the data in `./outpost-data`.
    pub fn builder() -> Builder {
        Builder::default()
    }

    /// The client of the program.
    pub fn client(&self) -> &Client {
        &self.actors.client
    }

    /// Like [`Builder::spawn`], for a node that runs. Returns when the mailbox collects messages.
    pub async fn spawn<A: Actor>(
        &self,
        name: &str,
        mailbox: Mailbox,
        make: impl Fn() -> A + Send + Sync + 'static,
    ) -> Result<(), Error> {
        self.actors.spawn(None, Spec::new(name, mailbox, make)).await
    }

    /// The address of the first open MQTT listener.
    pub fn mqtt_address(&self) -> Option<SocketAddr> {
        self.running.mqtt_addr()
    }

    /// The address of the HTTP API, if it is open.
    pub fn http_address(&self) -> Option<SocketAddr> {
        self.running.http_addr()
    }

    /// Stops the actors in order, while the node still serves. Then disconnects the clients and closes the store.
    pub async fn stop(self) {
        self.actors.stop_all().await;
        self.running.shutdown().await;
    }
}
