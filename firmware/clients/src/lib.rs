//! Serves update clients over HTTP and MQTT.

pub mod jobs;
pub mod hawkbit;
