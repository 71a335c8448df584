//! Brings the messages of devices to the listener, and answers its questions about logins, rights and checks.

use std::collections::BTreeSet;
use std::sync::Arc;

use outpost_actors::ports::{Action, Identity};
use outpost_actors::shard::{Attendee, Interest, SensorMessage, SignsWanted};
use outpost_discovery::{Host, Listener, Login, Message, Mode, Options, is_description};
use outpost_health::{Health, Id};
use outpost_model::TopicTable;
use outpost_shadow::ShadowKey;
use serde_json::Value;

use super::Supervisor;
use super::rounds::opened;
use super::watches::{Occasion, Watches};
use crate::config::Config;
use crate::config::sections::fleet::Discovery;

/// The node as the listener sees it.
#[derive(Clone, Copy)]
pub(super) struct Around<'a> {
    pub supervisor: &'a Supervisor,
    pub watches: &'a Watches,
    /// The client of the present message. Only here are the roles of its token known.
    pub sender: Option<&'a Identity>,
}

impl Supervisor {
    pub(super) fn around<'a>(&'a self, watches: &'a Watches) -> Around<'a> {
        Around { supervisor: self, watches, sender: None }
    }

    pub(super) fn signs_wanted(&self) -> SignsWanted {
        let watches = self.watches();
        let devices = self.devices.clone();
        let live = self.live.clone();
        let has_clients = watches.checks_clients();
        let follows = move |client: &Identity| {
            let device = client.user.as_deref().and_then(|user| devices.get(user));
            let roles = device.iter().flat_map(|device| device.roles.iter());
            let roles: Vec<String> = roles.map(ToString::to_string).collect();
            watches.checks_client(client, &roles, &live.borrow())
        };
        let discovers = self.live.borrow().fleet.discovery != Discovery::Off;
        SignsWanted {
            topics: Arc::clone(&self.topics.lock()),
            is_description: discovers.then_some(is_description),
            clients: has_clients.then(|| Arc::new(follows) as _),
            is_device: Some(Arc::new(self.is_device())),
        }
    }

    /// Picks the clients that are devices by their login, or by a watch.
    fn is_device(&self) -> impl Fn(&Attendee) -> bool + use<> {
        let watches = self.watches();
        let devices = self.devices.clone();
        let live = self.live.clone();
        move |client| {
            let config = live.borrow();
            let is_login = |user: &str| {
                let is_person = || config.security.user.iter().any(|one| one.name == user);
                devices.get(user).is_some() || (client.is_certified && !is_person())
            };
            client.identity.user.as_deref().is_some_and(is_login)
                || watches.naming(&client.identity, &config).is_some()
        }
    }

    /// The name in the table of the device that rollouts call `name`.
    pub(super) fn name_in_health(&self, health: &Health, name: &str) -> String {
        let watches = self.watches();
        self.listener.lock().name_in_health(health, name, &self.around(&watches)).to_owned()
    }

    /// The sorted names that rollouts have for these devices.
    pub(super) fn names_in_rollouts(&self, names: &[String]) -> Vec<String> {
        let watches = self.watches();
        let around = self.around(&watches);
        let listener = self.listener.lock();
        let names = names.iter().map(|name| listener.name_in_rollouts(name, &around));
        names.collect::<BTreeSet<_>>().into_iter().map(str::to_owned).collect()
    }

    pub(super) fn configure_listener(
        &self,
        listener: &mut Listener,
        config: &Config,
        watches: &Watches,
    ) {
        let mode = match config.fleet.discovery {
            Discovery::Off => Mode::Off,
            Discovery::List => Mode::List,
            Discovery::Alarm => Mode::Alarm,
        };
        let prefix = if self.leaves.is_leaf() { format!("{}:", self.name) } else { String::new() };
        let is_open = self.gate.allows_all();
        let tasmota_topic = config.firmware.tasmota_topic.clone();
        let is_in_pool = config.cluster.as_ref().is_some_and(|it| it.advertise.is_some());
        let is_shared = is_in_pool && !self.leaves.is_leaf() && mode != Mode::Off;
        let options = Options { mode, prefix, is_open, is_shared, tasmota_topic };
        listener.configure(&options, &watches.of_topics());
    }

    /// Returns whether the shard must collect other topics.
    pub(super) fn renew_topics(&self, listener: &mut Listener) -> bool {
        let Some(filters) = listener.take_filters() else { return false };
        let mut topics = TopicTable::default();
        for (filter, has_changes) in filters {
            topics.insert(
                &filter.into(),
                if has_changes { Interest::Changes } else { Interest::Newest },
            );
        }
        let mut known = self.topics.lock();
        let is_new = !(topics.is_empty() && known.is_empty());
        if is_new {
            *known = Arc::new(topics);
        }
        is_new
    }

    pub(super) fn handle_message(
        &self,
        health: &mut Health,
        message: &SensorMessage,
        watches: &Watches,
    ) {
        let will_of = message.will_of.as_ref().map(|client| Login {
            user: client.user.as_deref().map(str::to_owned),
            client_id: client.client_id.to_string(),
            is_bridge: false,
        });
        let sender = message.publisher.as_ref().map(|client| &client.identity);
        let message = Message {
            topic: &message.topic,
            topic_id: message.topic_id,
            payload: message.payload.as_deref(),
            is_retained: message.is_retained,
            publisher: message.publisher.as_ref().map(opened),
            will_of: will_of.as_ref(),
            at_ms: message.at_ms,
        };
        self.listener.lock().handle_message(
            health,
            message,
            &Around { sender, ..self.around(watches) },
        );
    }
}

impl Around<'_> {
    fn identity(self, login: &Login) -> Identity {
        let is_it = |who: &&Identity| {
            *who.client_id == *login.client_id && who.user.as_deref() == login.user.as_deref()
        };
        self.sender.filter(is_it).cloned().unwrap_or_else(|| Identity {
            client_id: login.client_id.as_str().into(),
            user: login.user.as_deref().map(Into::into),
            roles: Vec::new(),
        })
    }
}

impl Host for Around<'_> {
    fn has_credential(&self, name: &str) -> bool {
        self.supervisor.devices.get(name).is_some()
    }

    fn may_publish(&self, login: &Login, topic: &str) -> bool {
        let who = self.identity(login);
        // A login service decides only when the message comes. Of such an owner, only its own messages count.
        let is_asked = who.roles.iter().any(|role| role.grant().is_some());
        login.is_bridge || is_asked || self.supervisor.gate.allows(&who, Action::Publish, topic)
    }

    fn may_receive(&self, login: &Login, topic: &str) -> bool {
        !login.is_bridge
            && self.supervisor.gate.allows(&self.identity(login), Action::Receive, topic)
    }

    fn is_mount_point(&self, login: &Login, prefix: &str) -> bool {
        self.supervisor
            .gate
            .mount_point(&self.identity(login))
            .is_some_and(|it| &*it.prefix == prefix)
    }

    fn profile_added(&self, health: &mut Health) {
        self.supervisor.profile_added(health, self.watches);
    }

    fn check(&self, health: &mut Health, id: Id, state: &Value, keys: &[u32]) {
        self.watches.run_checks(health, id, state, Occasion::Message { keys });
    }

    fn read_shadow(&self, name: &str) {
        self.supervisor.shadows.changes().add(ShadowKey::classic(name), None);
    }
}
