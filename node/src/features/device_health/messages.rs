//! Brings the messages of devices to the table: those on watched topics, and those of watched clients that have checks.

use std::sync::Arc;

use outpost_actors::ports::Identity;
use outpost_actors::shard::{SensorMessage, SignsWanted};
use outpost_health::readings::{Meaning, Reading};
use outpost_health::{Health, Id, Kind, Published};
use outpost_shadow::ShadowKey;

use super::Supervisor;
use super::rounds::opened;
use super::watches::{Occasion, Watches};

impl Supervisor {
    pub(super) fn signs_wanted(&self) -> SignsWanted {
        let (watches, devices, live) = (self.watches(), self.devices.clone(), self.live.clone());
        let (filters, has_clients) = (watches.filters(), watches.checks_clients());
        let follows = move |client: &Identity| {
            let device = client.user.as_deref().and_then(|user| devices.get(user));
            let roles = device.iter().flat_map(|device| device.roles.iter());
            let roles: Vec<String> = roles.map(ToString::to_string).collect();
            watches.checks_client(client, &roles, &live.borrow())
        };
        SignsWanted { filters, clients: has_clients.then(|| Arc::new(follows) as _) }
    }

    pub(super) fn handle_message(
        &self,
        health: &mut Health,
        message: &SensorMessage,
        watches: &Watches,
    ) {
        let payload = message.payload.as_deref();
        // A payload that is too long is no empty one.
        let text = payload.unwrap_or(b" ");
        let mut readings = watches
            .patterns()
            .filter_map(|(key, pattern)| Some((key, pattern.read(&message.topic, text)?)));
        let Some((key, (name, meaning))) = readings.next() else {
            let client = message.publisher.as_ref();
            let id = client.and_then(|client| health.device_at(client.connection));
            let device = id.and_then(|id| health.thing(id)).filter(|it| it.kind() == Kind::Device);
            if let Some(id) = device.filter(|it| !it.profile().checks.is_empty()).map(|it| it.id) {
                let meaning = Meaning::of(&message.topic, text, &|_| true);
                self.take(health, id, (message, meaning), &[], watches);
            }
            return;
        };
        // No other client decides which watches apply to a device with a credential.
        let user = message.publisher.as_ref().and_then(|client| client.identity.user.as_deref());
        if user != Some(name) && self.devices.get(name).is_some() {
            return;
        }
        // The first watch names the device. Each further one applies if it gives the same name.
        let same = readings.filter(|(_, (other, _))| *other == name).map(|(key, _)| key);
        let keys: Vec<u32> = std::iter::once(key).chain(same).collect();
        let id = match meaning {
            Meaning::Command | Meaning::Description => None,
            _ if text.is_empty() => health.find(name),
            _ => keys.iter().filter_map(|key| health.add_watched(name, *key)).last(),
        };
        if let Some(id) = id {
            self.profile_added(health, watches);
            self.take(health, id, (message, meaning), &keys, watches);
        }
    }

    /// `keys` are those of the watches whose topic matches.
    fn take(
        &self,
        health: &mut Health,
        id: Id,
        (message, meaning): (&SensorMessage, Meaning),
        keys: &[u32],
        watches: &Watches,
    ) {
        let payload = message.payload.as_deref();
        let published = Published {
            topic: &message.topic,
            topic_id: message.topic_id,
            payload,
            meaning,
            is_watched: !keys.is_empty(),
            is_retained: message.is_retained,
            publisher: message.publisher.as_ref().map(opened),
            at_ms: message.at_ms,
        };
        let state = health.handle_published(id, published);
        if let Some(thing) = health.thing(id).filter(|_| health.needs_shadow(id)) {
            self.shadows.changes().add(ShadowKey::classic(thing.name()), None);
        }
        let Some(state) = state else { return };
        let is_object =
            matches!(payload.and_then(Reading::of), Some(Reading::Json(json)) if json.is_object());
        let is_new_kind = !is_object || keys.is_empty();
        watches.run_checks(health, id, &state, Occasion::Message { keys, is_new_kind });
    }
}
