//! Device protocols beside MQTT.

pub mod coap;
pub mod dtls;
pub mod dtls_clients;
pub mod heartbeats;
pub mod lwm2m;
pub mod mqtt_sn;
pub mod protocols;
