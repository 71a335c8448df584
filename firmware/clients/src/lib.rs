//! Serves update clients over HTTP and MQTT.
