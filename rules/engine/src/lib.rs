//! Runs rules as durable subscribers.
