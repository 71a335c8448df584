//! The sockets of MQTT-SN.
