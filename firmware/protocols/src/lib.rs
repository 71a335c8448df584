//! The messages of hawkBit's device API and of AWS IoT Jobs.

pub mod hawkbit;
pub mod jobs;
pub mod lwm2m;
