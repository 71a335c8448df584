//! Flow control and retries: restarts, back-off, rate limits, quotas and timers.
//!
//! Pure decisions. Time (milliseconds of any monotonic clock) and random numbers are arguments.

pub mod adaptive_window;
pub mod admission;
pub mod backoff;
pub mod breaker;
pub mod budget;
pub mod coalesce;
pub mod connect_budget;
pub mod duplicate_id;
pub mod fair_share;
pub mod histogram;
pub mod idle_memory;
pub mod link_rate;
pub mod liveness;
pub mod load;
pub mod log_limit;
pub mod loss;
pub mod outcomes;
pub mod overload;
pub mod pace;
pub mod queue_full;
pub mod quiet_topics;
pub mod quota;
pub mod redial;
pub mod restart;
pub mod shedding;
pub mod standstill;
pub mod timer_wheel;
pub mod token_bucket;
pub mod trend;

pub use adaptive_window::AdaptiveWindow;
pub use admission::{Admission, AdmissionLimits};
pub use backoff::Backoff;
pub use budget::{Budget, Class, Pressure};
pub use coalesce::Coalescer;
pub use fair_share::TurnShare;
pub use histogram::Histogram;
pub use idle_memory::Owner;
pub use link_rate::bytes_a_second;
pub use load::LoadAverage;
pub use loss::{Loss, LossClassifier};
pub use overload::Overload;
pub use pace::{Pace, PaceLimits};
pub use queue_full::QueueFull;
pub use quota::{Level, Quota, QuotaLimits};
pub use restart::{Health, RestartDecision, RestartPolicy, RestartState};
pub use timer_wheel::TimerWheel;
pub use token_bucket::{Rate, TokenBucket};
pub use trend::Trend;
