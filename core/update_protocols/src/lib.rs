//! The messages of hawkBit's device API and of AWS IoT Jobs.

pub mod jobs;
pub mod hawkbit;
