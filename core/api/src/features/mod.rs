//! The routes of the node's features, and of devices.

/// Gives an answer the constant `LIST`, the name of its list. Commands find the entries by that name in order to print
/// them as the node sent them.
macro_rules! list_field {
    ($answer:ident . $field:ident) => {
        impl $answer {
            /// The name of the list in JSON.
            pub const LIST: &str = stringify!($field);
        }

        const _: fn(&$answer) -> usize = |answer| answer.$field.len();
    };
}

pub mod bridges;
pub mod devices;
pub mod firmware;
pub mod hardware;
pub mod hawkbit;
pub mod heartbeats;
pub mod jobs;
pub mod lwm2m;
pub mod modules;
pub mod rollouts;
pub mod rules;
pub mod sinks;

use crate::Group;

pub const GROUPS: &[Group] = &[
    devices::GROUP,
    heartbeats::GROUP,
    bridges::GROUP,
    rules::GROUP,
    modules::GROUP,
    sinks::GROUP,
    firmware::GROUP,
    rollouts::GROUP,
    jobs::GROUP,
    hawkbit::GROUP,
    lwm2m::GROUP,
    hardware::GROUP,
];
