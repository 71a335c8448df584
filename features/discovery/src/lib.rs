//! Finds the device that a message concerns, and reads its values. Operators name devices by watches, and devices describe
//! themselves in the conventions of Home Assistant, Tasmota and Sparkplug.
//!
//! ```text
//!  message ─▶ Listener ─┬─ a description ─▶ conventions ─▶ Description ─▶ catalog ─▶ Device ─▶ Health::describe
//!                       ├─ on a described topic ─▶ Device::read ─┬─▶ Health::handle_published
//!                       └─ on a watched topic ─▶ Preset::read ───┘
//! ```

mod catalog;
mod conventions;
mod description;
mod device;
mod field;
mod listener;
mod names;
mod presets;
mod template;
mod watches;

pub use catalog::{
    DESCRIPTION_ROWS, DESCRIPTIONS_BYTES_MAX, OWNER_BYTES_MAX, OWNER_DEVICES_MAX, Refusal, Row,
};
pub use conventions::{RETAINED_FILTERS, is_description, sparkplug::payload as sparkplug};
pub use description::{Field, Login};
pub use listener::{Host, Listener, Message, SHARED_REMOVALS_MAX};
pub use names::{Mode, Options};
pub use presets::Preset;
pub use watches::TopicWatch;

/// Passes bytes to every reader, for the fuzzer.
pub fn exercise(bytes: &[u8]) {
    let payload = template::Payload::new(bytes);
    outpost_health::readings::mended(bytes);
    if let Some(reader) = str::from_utf8(bytes).ok().and_then(template::Template::parse) {
        reader.read(&template::Payload::new(br#"{"a":[1,{"b":"2"}],"b":true}"#));
    }
    for topic in [
        "homeassistant/sensor/a/config",
        "homeassistant/device/a/config",
        "tasmota/discovery/a/config",
        "tasmota/discovery/a/sensors",
        "spBv1.0/a/DBIRTH/b/c",
    ] {
        if let Some(Ok(Some(description))) = conventions::read(topic, bytes, &|_| true) {
            let mut device = device::Device::default();
            device.descriptions.insert(topic.to_owned(), description);
            device.arrange(&|_| false, &|_| true);
            for topic in device.topics() {
                device.read(&topic, &payload, outpost_model::Now { mono_ms: 0, wall_ms: 0 });
            }
        }
    }
    for preset in Preset::ALL {
        preset.read("a/events/rpc", bytes);
        preset.read("a/event/status", bytes);
    }
    _ = minicbor::decode::<description::Description>(bytes);
}
