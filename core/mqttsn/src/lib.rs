//! An MQTT-SN 1.2 gateway, without IO.
