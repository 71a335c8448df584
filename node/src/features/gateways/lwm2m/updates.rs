//! The registrations of all listeners, under the names that their devices have in rollouts.

use outpost_gateway_coap::lwm2m::View;
use outpost_rollouts::Answer;
use outpost_update_clients::lwm2m::Registrations;
use serde_json::Value;

use super::routes::Views;
use crate::auth::devices::Devices;
use crate::reload::LiveConfig;

pub(super) struct NodeRegistrations {
    pub views: Views,
    pub devices: Devices,
    pub live: LiveConfig,
}

/// The endpoint name that a DTLS identity may register.
pub(super) fn endpoint_of(devices: &Devices, user: &str) -> String {
    let bound = devices.get(user).and_then(|device| device.client_id);
    bound.as_deref().unwrap_or(user).to_owned()
}

/// A listed device counts under its own name. A registration without DTLS cannot act for it.
pub(super) fn device_of<'a>(
    devices: &Devices,
    endpoint: &'a str,
    user: Option<&'a str>,
) -> Option<&'a str> {
    match user {
        Some(user) if devices.get(user).is_some() => Some(user),
        _ => devices.get(endpoint).is_none().then_some(endpoint),
    }
}

impl NodeRegistrations {
    /// A device that has changed its listener has a session only at the new one.
    fn find(&self, device: &str) -> Option<(View, String)> {
        let (endpoint, views) = (endpoint_of(&self.devices, device), self.views.lock());
        let found = views.values().filter_map(|view| {
            let (user, is_active) = view.updatable_user(&endpoint)?;
            let name = device_of(&self.devices, &endpoint, user.as_deref());
            (name == Some(device)).then_some((view, is_active))
        });
        let (view, _) = found.max_by_key(|(_, is_active)| *is_active)?;
        Some((view.clone(), endpoint))
    }
}

impl Registrations for NodeRegistrations {
    fn devices(&self) -> Vec<String> {
        let all: Vec<_> = self.views.lock().values().flat_map(View::updatable).collect();
        let names =
            all.iter().filter_map(|(name, user)| device_of(&self.devices, name, user.as_deref()));
        names.map(str::to_owned).collect()
    }

    fn has(&self, device: &str) -> bool {
        self.find(device).is_some()
    }

    fn command(&self, device: &str, command: Value) -> Answer<'static, Option<Value>> {
        let answer = self.find(device).and_then(|(view, name)| view.command(&name, command));
        Box::pin(async move { answer?.await.ok() })
    }

    fn coap_url(&self) -> Option<String> {
        self.live.borrow().lwm2m.firmware_url.clone()
    }
}
