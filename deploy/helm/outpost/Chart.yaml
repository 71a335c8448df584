apiVersion: v2
name: outpost
description: A cluster of Outpost, the MQTT broker with device shadows
type: application
# Both are the version in Cargo.toml.
version: 0.3.0
appVersion: 0.3.0
kubeVersion: ">=1.26.0-0"
