//! Batches, retries and formats of sinks.
