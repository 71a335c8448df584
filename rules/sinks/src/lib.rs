//! Connections to webhooks, InfluxDB, PostgreSQL and NATS JetStream.
