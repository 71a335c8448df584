//! The routes of the node's features, and of devices.

/// Gives an answer with a list the function `entries`. `--json` prints the entries as the node sent them, so that the
/// fields of other versions are kept.
macro_rules! list_field {
    ($answer:ident . $field:ident) => {
        impl $answer {
            /// The name of the list in JSON.
            pub const LIST: &'static str = stringify!($field);

            /// The entries of the list in the JSON of this answer.
            pub fn entries(json: &serde_json::Value) -> &[serde_json::Value] {
                json[Self::LIST].as_array().map_or(&[], Vec::as_slice)
            }
        }

        // Fails to compile when the field is renamed.
        const _: fn(&$answer) -> usize = |answer| answer.$field.len();
    };
}

pub mod backup;
pub mod bridges;
pub mod devices;
pub mod entities;
pub mod esp;
pub mod firmware;
pub mod fleet_shadows;
pub mod hardware;
pub mod hawkbit;
pub mod heartbeats;
pub mod history;
pub mod jobs;
pub mod lwm2m;
pub mod modbus;
pub mod modules;
pub mod rollouts;
pub mod rules;
pub mod sinks;
pub mod sites;
pub mod sources;
pub mod things;

use crate::Group;

pub const GROUPS: &[Group] = &[
    devices::GROUP,
    things::GROUP,
    fleet_shadows::GROUP,
    sites::GROUP,
    heartbeats::GROUP,
    bridges::GROUP,
    history::GROUP,
    rules::GROUP,
    modules::GROUP,
    entities::GROUP,
    sinks::GROUP,
    sources::GROUP,
    firmware::GROUP,
    rollouts::GROUP,
    jobs::GROUP,
    hawkbit::GROUP,
    esp::GROUP,
    lwm2m::GROUP,
    hardware::GROUP,
    modbus::GROUP,
    backup::GROUP,
];
