//! Parts of a node that devices can do without. `assembly/features.rs` adds each with one line.
//!
//! ```text
//!  Context (configuration, broker, store) ─▶ feature ─┬─ children ─▶ supervision tree
//!                                                     ├─ routes ───▶ HTTP API
//!                                                     ├─ observe ──▶ /api/v1/stats, /metrics
//!                                                     └─ failing, validities ─▶ /healthz, log
//! ```

use std::future::ready;
use std::sync::Arc;

use actix_web::web::ServiceConfig;
use outpost_actors::shard::{ActorInfo, Probe};
use outpost_actors::tree::ChildSpec;
use outpost_gateway::Protocol;
use outpost_hardware::Boards;
use outpost_images::Images;
use outpost_model::Meter;
use outpost_rollouts::Rollouts;
use outpost_store::disk::DiskStore;

use crate::audit::Audit;
use crate::auth::devices::Devices;
use crate::config::{Checks, Config, Listener};
use crate::features::rules::modules::Modules;
use crate::health::checks::Validity;
use crate::http::BoxFuture;
use crate::mqtt::data_thread::DataThreadHandle;
use crate::registry::Registry;
use crate::reload::LiveConfig;
use crate::shadow::ShadowHandle;
use crate::system::clock::CertificateClock;

/// The node as a new feature finds it. Nothing runs yet.
pub struct Context<'a> {
    /// The checked configuration. A feature reads its own section.
    pub config: &'a Config,
    /// The configuration in force, for keys that change without a restart.
    pub live: &'a LiveConfig,
    /// The shard, also as an [`outpost_actors::broker::Broker`].
    pub data_thread: &'a DataThreadHandle,
    pub shadows: &'a ShadowHandle,
    pub store: &'a Arc<DiskStore>,
    pub registry: &'a Registry,
    pub audit: &'a Audit,
    pub clock: &'a CertificateClock,
    pub devices: &'a Devices,
    pub images: &'a Images,
    pub rollouts: &'a Rollouts,
    pub modules: &'a Modules,
    pub job_requests: &'a outpost_update_clients::jobs::Inbox,
    pub boards: &'a Boards,
    /// Called at each turn of a feature's actor. It may panic. For tests only.
    pub probe: Option<&'a Probe>,
}

/// The configuration section of a feature, and the way from the section to the feature.
pub trait Configured: Feature + Sized {
    /// A struct declared with `section!`, or a `Vec` of one.
    type Section;

    /// Reports the mistakes that the form of each single key does not show.
    fn check(config: &Config, checks: &mut Checks<'_>);

    /// Starts nothing yet.
    ///
    /// # Errors
    /// The cause; the node does not start.
    fn new(node: &Context<'_>) -> Result<Self, String>;
}

pub type Section<F> = <F as Configured>::Section;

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

    /// Actors below its children, for the list of actors.
    fn actors(&self) -> BoxFuture<'_, Vec<ActorInfo>> {
        Box::pin(ready(Vec::new()))
    }

    /// Runs when the node stops, while shard and links still serve.
    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(ready(()))
    }

    /// The device protocol for a listener with the feature's transport. Called on the data thread, and again after a panic.
    fn protocol(&self, _listener: &Listener) -> Option<Box<dyn Protocol>> {
        None
    }

    fn routes(&self, api: &mut ServiceConfig) {
        let _ = api;
    }

    /// Whether only the feature publishes on this topic. The HTTP API then rejects it.
    fn owns_topic(&self, topic: &str) -> bool {
        let _ = topic;
        false
    }

    fn observe<'a>(&'a self, meter: &'a mut (dyn Meter + Send)) -> BoxFuture<'a, ()> {
        let _ = meter;
        Box::pin(ready(()))
    }

    /// Parts that do not work, each with the cause. Their names begin with [`Feature::name`] and a space.
    fn failing(&self) -> BoxFuture<'_, Vec<(String, String)>> {
        Box::pin(ready(Vec::new()))
    }

    /// The validity of its certificates. It may read files.
    fn validities(&self) -> Vec<Validity> {
        Vec::new()
    }
}

pub type Features = Arc<[Arc<dyn Feature>]>;
