//! The actors of a program.
//!
//! ```text
//!  any node ─publish─▶ session `$actor/NAME` ─▶ inbox ─▶ life: Actor::handle ─Ok─▶ PUBACK
//!                                                 ▲         │ Err, panic
//!                                                 └─ again ─┤
//!                       session `$actor/NAME:aside` ◀───────┘ rejected, or failed too often
//! ```
//! The node's supervision tree starts each life of an actor. The inbox outlives the lives, so a restart loses no message.

mod attempts;
mod context;
mod entry;
mod failed_deltas;
mod inbox;
mod life;
mod mailbox;
mod problems;
mod supervisor;
mod timers;

use std::future::ready;

use serde::Deserialize;

pub use context::Context;
pub(crate) use life::causes;
pub use mailbox::{ATTEMPTS_MAX, MAILBOX_WINDOW, Mailbox};
pub use supervisor::STOP_TIMEOUT;
pub(crate) use supervisor::{Actors, Function, Spec, check_name};

use crate::{Delta, FromMessage};

/// Any error. The operator `?` converts to it, and so does `"a text".into()`.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// State with a handler for the messages of a [`Mailbox`]. The [crate's page](crate) has a whole example.
///
/// The node calls one method at a time. After an error or a panic in any method, the node drops the actor and makes a new one: at once the
/// first time, then after growing pauses. State that must outlive a failure belongs into an [`Entity`](crate::Entity).
///
/// An actor shares the threads of the node's runtime, so it must not block. Use `tokio::task::spawn_blocking` for calls that do.
pub trait Actor: Send + 'static {
    /// The type of the messages, usually one that serde reads from JSON. A message that does not fit is set aside, without a restart.
    type Message: FromMessage + Send;

    /// Handles one message. `Ok` acknowledges the message. After an error or a panic, the next actor gets the same message, until
    /// [`Mailbox::attempts_max`] sets it aside. Return a [`Reject`] for a message that can never succeed.
    ///
    /// A message that was handled shortly before a kill or a power cut comes again, so handling it twice must do no harm.
    fn handle(
        &mut self,
        message: Self::Message,
        context: &Context,
    ) -> impl Future<Output = Result<(), BoxError>> + Send;

    /// Runs first in each life of the actor. Open devices here, set timers and spawn children. While this method fails, the messages wait
    /// without using up their attempts. [`Context`] has an example.
    fn start(&mut self, _context: &Context) -> impl Future<Output = Result<(), BoxError>> + Send {
        ready(Ok(()))
    }

    /// Runs at an orderly stop, after the children have stopped, and after the last handler has ended or [`STOP_TIMEOUT`] has cut it off.
    /// The node and the actors that were spawned earlier still serve. It does not run after a failure.
    fn stop(&mut self, _context: &Context) -> impl Future<Output = Result<(), BoxError>> + Send {
        ready(Ok(()))
    }

    /// Handles a timer of [`Context::after`] or [`Context::every`]. After a panic, or an error other than [`Reject`], the timer comes again.
    fn handle_timer(
        &mut self,
        timer: &str,
        _context: &Context,
    ) -> impl Future<Output = Result<(), BoxError>> + Send {
        ready(Err(format!("the actor has no handle_timer for the timer {timer:?}").into()))
    }

    /// Handles the delta of a shadow that [`Mailbox::deltas`] names, like a message. The delta is the present one, so desired values that
    /// have been replaced meanwhile never arrive. A delta that exists when the actor is spawned arrives too.
    ///
    /// A delta that the handler leaves as it is, for example by reporting 80 for a desired 100, comes again at the next change of the shadow.
    /// After an error or a panic, the delta comes again behind the waiting messages, for as long as it exists. Only a [`Reject`] sets it aside.
    ///
    /// ```
    /// use outpost::serde_json::json;
    /// use outpost::{Actor, BoxError, Context, Delta, Mailbox, Message, Node};
    ///
    /// struct Lamp;
    ///
    /// impl Actor for Lamp {
    ///     type Message = Message;
    ///
    ///     async fn handle(&mut self, _: Message, _: &Context) -> Result<(), BoxError> {
    ///         Ok(())
    ///     }
    ///
    ///     async fn handle_delta(&mut self, delta: Delta, context: &Context) -> Result<(), BoxError> {
    ///         context.shadow(&delta.thing).report(&delta.state).await?;
    ///         Ok(context.publish("lamp/switched", "").await?)
    ///     }
    /// }
    ///
    /// # #[tokio::main] async fn main() -> Result<(), BoxError> {
    /// let node = Node::builder().temporary().spawn("lamp", Mailbox::default().deltas("lamp"), || Lamp).start().await?;
    /// let mut switched = node.client().subscribe("lamp/switched").await?;
    /// node.client().shadow("lamp").desire(&json!({"on": true})).await?;
    /// switched.next().await;
    /// assert_eq!(node.client().shadow("lamp").get().await?.unwrap().reported, json!({"on": true}));
    /// # node.stop().await; Ok(()) }
    /// ```
    fn handle_delta(
        &mut self,
        _delta: Delta,
        _context: &Context,
    ) -> impl Future<Output = Result<(), BoxError>> + Send {
        ready(Err(Reject::new("the actor has no handle_delta").into()))
    }

    /// Handles a change of a device's health for [`Mailbox::health`], like a message.
    fn handle_health(
        &mut self,
        _health: Health,
        _context: &Context,
    ) -> impl Future<Output = Result<(), BoxError>> + Send {
        ready(Err(Reject::new("the actor has no handle_health").into()))
    }
}

/// The error of a handler for a message that can never succeed. The message is set aside at once with this reason, and the actor does not restart.
///
/// ```
/// use outpost::{BoxError, Reject};
///
/// fn check(percent: u8) -> Result<(), BoxError> {
///     if percent > 100 {
///         return Err(Reject::new(format!("a valve cannot open to {percent} %")).into());
///     }
///     Ok(())
/// }
/// assert!(check(120).unwrap_err().is::<Reject>());
/// ```
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Reject(String);

impl Reject {
    /// `outpost status` and `outpost client queue dump` show the reason.
    pub fn new(reason: impl Into<String>) -> Self {
        Self(reason.into())
    }
}

/// A device, gateway, bus or node has failed or has recovered. This is the event `$events/device_alarm`, whose other columns are in
/// [`Context::message`].
///
/// ```
/// let event = r#"{"device": "pump-3", "kind": "device", "state": "down", "was": "ok", "cause": "silent"}"#;
/// let health: outpost::Health = outpost::serde_json::from_str(event).unwrap();
/// assert!(!health.is_ok());
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Health {
    /// The name of the device.
    pub device: String,
    /// `device`, `node`, `bus` or `gateway`.
    pub kind: String,
    /// `down`, `degraded` or `ok`.
    pub state: String,
    /// The state at the event before.
    pub was: Option<String>,
    /// The cause of a failure, such as `silent`.
    pub cause: Option<String>,
    /// One line for a person.
    pub message: Option<String>,
    /// `critical`, `warning` or `info`.
    pub severity: Option<String>,
    /// The begin of the alarm, in milliseconds since 1970.
    pub began: Option<u64>,
    /// The node at which the device is.
    pub site: Option<String>,
    /// The labels of the device.
    #[serde(default)]
    pub labels: std::collections::BTreeMap<String, String>,
}

impl Health {
    /// Whether the device has recovered.
    pub fn is_ok(&self) -> bool {
        self.state == "ok"
    }
}
