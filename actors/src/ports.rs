//! Authentication and access rules, as the actors need them from the node.

use std::collections::BTreeSet;
use std::fmt;
use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use outpost_model::Role;

use crate::questions::{AccessQuestion, Later, LoginAnswer, LoginQuestion, Question, Verdict};

/// Name of the listener for this node's own bridges and actors, which connect through memory. No other listener may have it.
pub const BRIDGE_LISTENER: &str = "$bridge";

/// Prefix of the client ids of this node's own bridges. Other clients may not use it.
pub const BRIDGE_CLIENTS: &str = "$bridge/";

/// Prefix of the client ids of feeds. No connection may use it.
pub const FEED_CLIENTS: &str = "$feed/";

/// Prefix of the client ids of the mailboxes of an embedding program. Other clients may not use it.
pub const ACTOR_CLIENTS: &str = "$actor/";

/// Added to the client id of a mailbox, for the session that keeps the messages which were set aside.
pub const ASIDE: &str = ":aside";

/// The user property with the reason for which a message was set aside.
pub const REASON_PROPERTY: &str = "set-aside";

/// Whether a client id belongs to a bridge, a feed or an actor, whose sessions stay on their node.
pub fn is_bound_to_node(client_id: &str) -> bool {
    [BRIDGE_CLIENTS, FEED_CLIENTS, ACTOR_CLIENTS].iter().any(|it| client_id.starts_with(it))
}

/// Origin of a connection, known before its first byte.
#[derive(Debug, Clone)]
pub struct Origin {
    /// Name of the listener, for metrics and rules.
    pub listener: Arc<str>,
    pub remote: SocketAddr,
    pub certificate: Option<Arc<Certificate>>,
}

/// A verified client certificate.
#[derive(Debug, Default)]
pub struct Certificate {
    /// Absent on a listener that takes user names from CONNECT.
    pub user: Option<Box<str>>,
    /// A digest of issuer and serial number, by which revocation lists name the certificate. For a pre-shared key, the id of
    /// that key. Zeros for a name that a proxy has verified.
    pub id: [u8; 16],
    /// The subject as text (RFC 4514) and its common name, for a login service. Both are empty for a pre-shared key.
    pub subject: Box<str>,
    pub common_name: Box<str>,
    /// The start of the validity, in milliseconds since 1970.
    pub valid_from_ms: Option<u64>,
    /// Present in a certificate of `outpost cert device`.
    pub issued_ms: Option<u64>,
}

impl Origin {
    /// The user name from the client's certificate.
    pub fn certified_user(&self) -> Option<&str> {
        self.certificate.as_ref()?.user.as_deref()
    }

    /// One of this node's bridges, with a link to the broker at `remote`. The access rules allow it everything.
    pub fn bridge(remote: SocketAddr) -> Self {
        Self { listener: BRIDGE_LISTENER.into(), remote, certificate: None }
    }
}

/// Distinguishes the devices and accounts that have had one name. Only the gate reads the bits.
pub type Tenure = NonZeroU64;

pub type Roles = Arc<[Role]>;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub client_id: ByteString,
    /// User name proved by password or certificate; absent for an anonymous client.
    pub user: Option<Arc<str>>,
    /// Roles from the client's token. The gate has those of its account.
    pub roles: Vec<Role>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Action {
    /// Publish to a topic name; wills too.
    Publish,
    /// Subscribe to a filter, of whose topics some may be forbidden.
    Subscribe,
    /// Receive the messages of a topic name, or of all topics of a filter.
    Receive,
    Unsubscribe,
}

/// The credential behind a login, by a fingerprint. The login ends when the gate no longer has that credential.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Proof {
    /// The client is anonymous, or has a certificate.
    #[default]
    None,
    /// The stored hash of a password or key.
    Secret(u32),
    /// The key that has signed a token.
    Token(u32),
    /// The answer of a login service.
    Service(u32),
}

/// What a client has logged in with. A will keeps it beyond the end of the connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Credential {
    pub proof: Proof,
    /// [`Certificate::id`].
    pub certificate: Option<[u8; 16]>,
}

/// The state of a login under the present credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    Unchanged,
    /// The login holds, with this [`Admitted::until_ms`].
    Until(Option<u64>),
    /// The login has ended, for this reason.
    Revoked(&'static str),
}

#[derive(Clone)]
pub struct Credentials {
    pub username: Option<ByteString>,
    pub password: Option<Bytes>,
}

impl fmt::Debug for Credentials {
    /// Never the password: this may end in a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("username", &self.username).finish_non_exhaustive()
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Admitted {
    /// The user name it proved; `None` for an anonymous client.
    pub user: Option<Arc<str>>,
    /// Roles whose rights the client has besides its own.
    pub roles: Vec<Role>,
    /// End of the admission, milliseconds since 1970. The connection is closed then. `None`: no end.
    pub until_ms: Option<u64>,
    pub proof: Proof,
}

impl Admitted {
    pub fn user(name: Option<Arc<str>>) -> Self {
        Self { user: name, ..Self::default() }
    }
}

/// The answer to a CONNECT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Admission {
    Admit(Admitted),
    BadCredentials,
    /// The client is known, and may not connect.
    NotAuthorized,
    /// The credentials are right, and the account may not connect for this reason.
    Refused(&'static str),
    /// The check is slow (a password hash): ask [`Gate::check_slowly`] on another thread.
    Slow,
    /// A login service decides: see [`Gate::ask_login`].
    Ask,
}

impl Admission {
    pub fn user(name: Option<Arc<str>>) -> Self {
        Self::Admit(Admitted::user(name))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// The client gets this challenge.
    Continue(Bytes),
    /// The client is authenticated, and gets the final data.
    Done(Admitted, Option<Bytes>),
    /// Authentication has failed. The reason is for the log.
    Refused(&'static str),
}

/// One exchange of an authentication method (MQTT 5, §4.12).
pub trait Method: Send + fmt::Debug {
    /// Handles data from the client; `None` when the packet has none. Never called on a shard's thread.
    fn step(&mut self, data: Option<&[u8]>) -> Step;
}

/// Authentication and access rules. The node implements them from its configuration.
pub trait Gate: Send + Sync + fmt::Debug {
    /// Checks a CONNECT. Quick.
    fn admit(&self, origin: &Origin, client_id: &str, credentials: &Credentials) -> Admission;

    /// The slow half of [`Gate::admit`]; never called on a shard. Never answers `Slow`.
    fn check_slowly(
        &self,
        origin: &Origin,
        client_id: &str,
        credentials: &Credentials,
    ) -> Admission;

    /// Asks the login service about a CONNECT for which [`Gate::admit`] has answered `Ask`.
    fn ask_login(self: Arc<Self>, _question: LoginQuestion) -> Later<LoginAnswer> {
        Box::pin(std::future::ready(LoginAnswer::Undecided("there is no login service".into())))
    }

    /// The verdict about a client with a [`Role::of_service`], if it needs no request. Quick.
    fn verdict(&self, _identity: &Identity, _question: &Question) -> Option<Verdict> {
        None
    }

    /// Asks the login service about such a client. `Err`: the reason why there is no verdict.
    fn ask_access(self: Arc<Self>, _question: AccessQuestion) -> Later<Result<Verdict, String>> {
        Box::pin(std::future::ready(Err("there is no login service".into())))
    }

    /// Whether the login service decides each topic that such a client receives. Otherwise it decides subscriptions only.
    fn asks_about_deliveries(&self) -> bool {
        false
    }

    /// Begins an exchange of this method; `None` when it is not offered. Quick.
    fn begin(&self, _origin: &Origin, _client_id: &str, _method: &str) -> Option<Box<dyn Method>> {
        None
    }

    /// Whether this client id is listed with this user or is the name of this device, so that it replaces sessions of other users.
    fn owns_client_id(&self, _identity: &Identity) -> bool {
        false
    }

    /// The tenure that a session of this client keeps. An anonymous client has one if its id is the name of a device.
    fn tenure(&self, _identity: &Identity) -> Option<Tenure> {
        None
    }

    /// Brings the tenure of a session up to date. `None`: its device was removed.
    fn review_tenure(&self, _user: &str, kept: Tenure) -> Option<Tenure> {
        Some(kept)
    }

    /// Whether a session with this tenure is that of a device which has not arrived at this node.
    fn awaits_device(&self, identity: &Identity, _kept: Tenure) -> bool {
        self.tenure(identity).is_none()
    }

    /// Checks an earlier login again. Quick.
    fn standing(&self, _origin: &Origin, _identity: &Identity, _proof: Proof) -> Standing {
        Standing::Unchanged
    }

    /// Whether the account or the credential of a client that is away has been removed, disabled or replaced. Quick.
    fn has_withdrawn(&self, _identity: &Identity, _credential: Credential) -> bool {
        false
    }

    fn mount_point(&self, _identity: &Identity) -> Option<crate::shard::Mount> {
        None
    }

    /// Whether a client may do this. The answer is remembered while the [`Gate::version`] is the same.
    fn allows(&self, identity: &Identity, action: Action, topic: &str) -> bool;

    /// Whether a client is refused only because no rule allows this. A rule that denies it shows the operator's intent.
    fn lacks_rule(&self, identity: &Identity, action: Action, topic: &str) -> bool {
        !self.allows(identity, action, topic)
    }

    /// The roles of a device. The shard keeps them with the session, so that a message costs no search in a large fleet.
    fn device_roles(&self, _identity: &Identity) -> Option<Roles> {
        None
    }

    /// [`Gate::allows`] with the answer of [`Gate::device_roles`].
    fn allows_device(&self, identity: &Identity, _: &Roles, action: Action, topic: &str) -> bool {
        self.allows(identity, action, topic)
    }

    /// A number that changes after each change of rules or credentials.
    fn version(&self) -> u64 {
        self.epoch()
    }

    /// The user names and client ids for which answers may have changed after a [`Gate::version`]. `None`: for any.
    fn changed_names(&self, _since: u64) -> Option<BTreeSet<String>> {
        None
    }

    /// Digest of the configured access rules, for comparing nodes. 0: there are no rules.
    fn epoch(&self) -> u64 {
        0
    }

    /// The rule that denies a client a filter with `$share/GROUP/`. [`Gate::allows`] sees a filter without that part.
    fn share_denial(&self, _identity: &Identity, _action: Action, _filter: &str) -> Option<String> {
        None
    }

    /// Whether a client may join a share group without the right to receive all topics of its filter.
    fn grants_partial_shares(&self) -> bool {
        false
    }

    /// Whether a client may connect with a will that it may not publish. The will is checked again when it is due.
    fn admits_forbidden_wills(&self) -> bool {
        false
    }

    /// Whether a client that calls itself a bridge is trusted with the answers of the shadow service.
    fn is_shadow_bridge(&self, _who: &Identity) -> bool {
        false
    }

    /// Whether [`Gate::allows`] permits everything and no client has a mount point, so that messages need no check.
    fn allows_all(&self) -> bool {
        false
    }

    fn explain(&self, identity: &Identity, action: Action, topic: &str) -> String {
        let yes = self.allows(identity, action, topic);
        format!("{}: there are no access rules", if yes { "allowed" } else { "refused" })
    }

    /// The refusal in words, if a rule refuses the action. `None` also when no rule applies.
    fn refusal_by_rule(&self, _who: &Identity, _action: Action, _topic: &str) -> Option<String> {
        None
    }

    /// Descriptions of the rules about a client, at most `limit`.
    fn rules_about(&self, identity: &Identity, limit: usize) -> Vec<String> {
        let _ = (identity, limit);
        Vec::new()
    }
}

/// A gate that is open to all: for a node that listens on loopback only, and for tests.
#[derive(Debug, Default)]
pub struct OpenGate;

impl Gate for OpenGate {
    fn admit(&self, _: &Origin, _: &str, credentials: &Credentials) -> Admission {
        Admission::user(credentials.username.as_ref().map(|name| Arc::from(&**name)))
    }

    fn check_slowly(
        &self,
        origin: &Origin,
        client_id: &str,
        credentials: &Credentials,
    ) -> Admission {
        self.admit(origin, client_id, credentials)
    }

    fn allows(&self, _: &Identity, _: Action, _: &str) -> bool {
        true
    }

    fn allows_all(&self) -> bool {
        true
    }
}
