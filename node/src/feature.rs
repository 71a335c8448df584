//! The seam between the node and its features. Shared modules know a feature only through the traits here, and
//! `assembly/features.rs` has the list.
//!
//! ```text
//!  Context (configuration, broker, store) ─▶ feature ─┬─ children ─▶ supervision tree
//!                                                     ├─ routes, logins ─▶ HTTP API
//!                                                     ├─ link_part ─▶ links to other nodes
//!                                                     ├─ observe ──▶ /api/v1/stats, /metrics
//!                                                     ├─ problems ─▶ /api/v1/problems
//!                                                     └─ failing, validities ─▶ /healthz, log
//! ```

use std::future::ready;
use std::path::PathBuf;
use std::sync::Arc;

use actix_web::HttpRequest;
use actix_web::web::ServiceConfig;
use futures_util::future::BoxFuture;
use outpost_actors::ports::Gate;
use outpost_actors::shard::{ActorInfo, Probe, Service, ShardConfig, Wait};
use outpost_actors::tree::{ChildSpec, TreeMsg};
use outpost_api::features::sites::SiteItem;
use outpost_devices::{Removal, Scope};
use outpost_flow::shedding::Steps;
use outpost_model::Meter;
use outpost_peripherals::plant::{NoPlant, Plant};
use outpost_problems::ListedProblem;
use outpost_security::api::Policy;
use outpost_store::disk::DiskStore;
use ractor::ActorRef;

use crate::audit::Audit;
use crate::auth::devices::Devices;
use crate::cluster::links::LinkPart;
use crate::cluster::peers::Peers;
use crate::config::{Checks, Config, LiveConfig};
use crate::health::certificates::Validity;
use crate::health::problems::CauseKind;
use crate::leaves::Leaves;
use crate::mqtt::data_thread::{DataThreadHandle, Request};
use crate::registry::Registry;
use crate::shadow::ShadowHandle;
use crate::system::clock::CertificateClock;
use crate::things::Things;

/// The node as a new feature finds it. Nothing runs yet.
pub struct Context<'a> {
    /// The checked configuration. A feature reads its own section.
    pub config: &'a Config,
    /// The configuration in force, for keys that change without a restart.
    pub live: &'a LiveConfig,
    /// The shard, also as an [`outpost_actors::broker::Broker`].
    pub data_thread: &'a DataThreadHandle,
    pub shadows: &'a ShadowHandle,
    pub peers: &'a Peers,
    /// The leaves of the cluster, or this node's own row if it is a leaf.
    pub leaves: &'a Leaves,
    pub store: &'a Arc<DiskStore>,
    pub registry: &'a Registry,
    pub audit: &'a Audit,
    pub clock: &'a CertificateClock,
    pub devices: &'a Devices,
    /// The access rules.
    pub gate: Arc<dyn Gate>,
    /// The health of devices: it takes facts, and selects devices.
    pub things: &'a Things,
    /// Called at each turn of a feature's actor. It may panic. For tests only.
    pub probe: Option<&'a Probe>,
}

/// The side of a feature that needs no running node. Its keys are declared in `config/sections`.
pub trait Configured: Feature {
    /// Reports the mistakes that the form of each single key does not show.
    fn check(_config: &Config, _checks: &mut Checks<'_>) {}

    /// Folders whose changed files cause a reload of the configuration.
    fn followed_folders(_config: &Config) -> Vec<PathBuf> {
        Vec::new()
    }

    /// Removes secrets inside of values, such as a token in a URL, before the configuration is shown.
    fn hide_secrets(_config: &mut Config) {}

    /// Adds its share to the settings of the shard, at the start and at each reload.
    fn configure_shard(_config: &Config, _shard: &mut ShardConfig) {}
}

/// A request to a route at which devices log in by a feature's own scheme.
pub struct DeviceLogin {
    /// The device that the request names.
    pub device: String,
    pub shown: Shown,
}

/// The credentials that a feature has found in a request.
pub enum Shown {
    /// The guard compares this key with that of the device.
    Key { key: String, if_wrong: &'static str },
    /// The feature has checked a credential that acts for every device. `how` names it in the audit log.
    Vouched { how: &'static str },
    /// The login is refused for this reason.
    Wrong(&'static str),
    /// The guard tries a client certificate and the usual logins. Without them, `needed` is the answer.
    Nothing { needed: &'static str },
    /// Like `Nothing`, for clients that send Basic credentials only when the answer asks for them.
    Challenge { needed: &'static str },
}

/// A wired device of this node, as the author of a rule needs it.
pub struct WiredDevice {
    /// Such as `hw/press`.
    pub root: String,
    /// The resources that publish each reading, such as a line of text.
    pub events: Vec<String>,
    /// The resources that are neither numbers nor bits.
    pub texts: Vec<String>,
    pub pace: outpost_actors::held::Pace,
}

/// Lists the wired devices of a configuration. The call may read files.
pub type WiredDevices = fn(&Config) -> Vec<WiredDevice>;

/// The running wired devices of this node, for its rules and actors.
pub trait WiredPlant: Send + Sync {
    fn plant(&self) -> &dyn Plant;

    /// Whether another member has a wired device for this topic.
    fn is_elsewhere(&self, _topic: &str) -> bool {
        false
    }

    /// Whether this member has one. It knows that before its devices have started.
    fn is_here(&self, _topic: &str) -> bool {
        false
    }

    /// The present `reported` of a thing that is a wired device of this node. A value without a good reading is null.
    fn reported(&self, _thing: &str) -> Option<serde_json::Map<String, serde_json::Value>> {
        None
    }
}

impl WiredPlant for NoPlant {
    fn plant(&self) -> &dyn Plant {
        self
    }
}

/// Converts `desired`, `reported` or `delta` of a shadow.
pub type ShadowForm = fn(&serde_json::Value) -> serde_json::Value;

/// The error is the cause, in words for the operator.
pub type Clearing<'a> = BoxFuture<'a, Result<(), String>>;

/// The name of the feature that runs the actors of an embedding program.
pub const APPLICATION: &str = "application";

/// A part of the node with actors, routes and figures of its own.
pub trait Feature: Send + Sync + 'static {
    /// The first word of its parts in the list of problems, for example `bridge`.
    fn name(&self) -> &'static str;

    /// Its actors, for the supervision tree. They start together with the shard.
    fn children(&self) -> Vec<ChildSpec> {
        Vec::new()
    }

    /// Runs when the shard serves and before devices may connect.
    fn prepare(&self) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    /// Actors that publish like devices. They start after all features are prepared, so that no bridge misses a message.
    fn late_children(&self) -> Vec<ChildSpec> {
        Vec::new()
    }

    /// Runs after the late children have started, and before devices may connect. The feature may keep `tree`, to add and remove
    /// children at any time.
    fn add_children(&self, _tree: &ActorRef<TreeMsg>) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    /// Takes the configuration of a reload, before the reload returns. `None`: the shard is restarting, and the call will
    /// be repeated. The feature may replace its children in `tree`.
    fn reconfigure<'a>(
        &'a self,
        _config: &'a Config,
        _tree: &'a ActorRef<TreeMsg>,
    ) -> BoxFuture<'a, Option<()>> {
        Box::pin(ready(Some(())))
    }

    /// Completes the entries of its children among those of the supervision tree, for the list of actors.
    fn describe<'a>(&'a self, _children: &'a mut [ActorInfo]) -> BoxFuture<'a, ()> {
        Box::pin(ready(()))
    }

    /// Actors below its children, for the list of actors.
    fn actors(&self) -> BoxFuture<'_, Vec<ActorInfo>> {
        Box::pin(ready(Vec::new()))
    }

    /// Writes what it has only in memory, so that the backup has it.
    fn before_backup(&self) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    /// Runs when the node stops, while shard and links still serve.
    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    /// The node calls this at intervals while it leaves the cluster without clients, and once with `false` when that ends. The
    /// leave waits for the answer to be empty.
    fn follow_leave(&self, _is_leaving: bool) -> BoxFuture<'_, Option<Wait>> {
        Box::pin(ready(None))
    }

    fn routes(&self, api: &mut ServiceConfig) {
        let _ = api;
    }

    /// Routes with wide patterns, which are tried after all others.
    fn last_routes(&self, _api: &mut ServiceConfig) {}

    /// Whether a request to one of its routes needs no login, for example because its URL has a ticket.
    fn is_public(&self, _policy: &Policy, _request: &HttpRequest) -> bool {
        false
    }

    /// `None`: the route has no login scheme of this feature.
    fn device_login(&self, _policy: &Policy, _request: &HttpRequest) -> Option<DeviceLogin> {
        None
    }

    /// A device has logged in for a request. A request that only reads has no data. The call must not wait.
    fn device_request(&self, _device: &str, _has_data: bool) {}

    /// Deletes what it keeps under the names of removed devices and people. After an error, the call is repeated.
    fn clear_names<'a>(&'a self, _removals: &'a [Removal], _scope: Scope) -> Clearing<'a> {
        Box::pin(ready(Ok(())))
    }

    /// The reason why an absent member should not be forgotten yet. The operator can overrule it.
    fn keeps_member<'a>(&'a self, _name: &'a str) -> BoxFuture<'a, Option<String>> {
        Box::pin(ready(None))
    }

    /// The receiver of its frames from other nodes.
    fn link_part(&self) -> Option<Arc<dyn LinkPart>> {
        None
    }

    /// Queues a client's request on the topics of its service, without waiting. `Some(false)`: the queue is full.
    /// `None`: the service is another one.
    fn take_request(&self, _service: Service, _request: &Request) -> Option<bool> {
        None
    }

    /// The reason why only the feature publishes on this topic. The HTTP API then rejects the topic.
    fn owns_topic(&self, _topic: &str) -> Option<&'static str> {
        None
    }

    /// Its own view `form` of the shadows with this name, for the HTTP API.
    fn shadow_form(&self, _name: &str, _form: &str) -> Option<ShadowForm> {
        None
    }

    fn observe<'a>(&'a self, meter: &'a mut (dyn Meter + Send)) -> BoxFuture<'a, ()> {
        let _ = meter;
        Box::pin(ready(()))
    }

    /// Parts that do not work, each with the cause. Their names begin with [`Feature::name`] and a space.
    fn failing(&self) -> BoxFuture<'_, Vec<(String, String)>> {
        Box::pin(ready(Vec::new()))
    }

    /// The kind of the cause for which a part is in [`Feature::failing`]. The kind chooses the remedy.
    fn cause_kind(&self, _part: &str) -> CauseKind {
        CauseKind::Other
    }

    /// Its further entries in the list of problems, which leave `/healthz` as it is. The node calls this every few seconds.
    fn problems(&self) -> BoxFuture<'_, Vec<ListedProblem>> {
        Box::pin(ready(Vec::new()))
    }

    /// The problems that it finds in devices or sites. Each member finds the same ones, and only on request.
    fn fleet_problems(&self) -> BoxFuture<'_, Vec<ListedProblem>> {
        Box::pin(ready(Vec::new()))
    }

    /// Takes the node's own list of problems, every few seconds. `stop_alarms`: one of them keeps this node's alarms from their
    /// receivers. The call must not wait.
    fn handle_problems(&self, _all: &[ListedProblem], _stop_alarms: bool) {}

    /// Whether a part from [`Feature::failing`] delivers the alarms of this node.
    fn carries_alarms(&self, _part: &str) -> bool {
        false
    }

    /// Takes the optional work that the node sheds now, each second. The call must not wait.
    fn shed(&self, _steps: Steps) {}

    /// At a leaf: the rules or releases that it has, for the site's report.
    fn running(&self) -> BoxFuture<'_, Vec<SiteItem>> {
        Box::pin(ready(Vec::new()))
    }

    /// The validity of its certificates. It may read files.
    fn validities(&self) -> Vec<Validity> {
        Vec::new()
    }
}

/// Builds the feature with the actors of an embedding program.
pub type Program = Arc<dyn Fn(&Context<'_>, Arc<dyn WiredPlant>) -> Arc<dyn Feature> + Send + Sync>;

pub type Features = Arc<[Arc<dyn Feature>]>;
