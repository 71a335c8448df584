//! The keys of `[cpu]`.

use outpost_flow::shedding::Step;

use crate::config::schema::Rule::Range;
use crate::config::schema::section;

section! {
    /// Optional work that a node sheds while it is short of CPU.
    pub struct Cpu {
        /// The work that may be shed; `[]` sheds nothing. The order of the steps is always `spans`, `history`, `console`,
        /// `metrics`, `downloads`. Metric: `outpost_degraded_active`.
        pub shed: Vec<String> = Step::ALL.map(|step| step.word().to_owned()).into();
        /// The load from which the node is short of CPU. Steps come back below nine tenths of this load. Metric:
        /// `outpost_cpu_load_ratio`.
        pub shed_above_percent: u8 = 95, if Range(1, 100);
        /// Seconds of high load before the first step, and of low load before the first step comes back. Lower: short bursts
        /// leave gaps in the history; higher: clients wait behind optional work for longer.
        pub shed_after_s: u32 = 30, if Range(1, 86_400);
        /// Seconds between further steps. Lower: more is shed than is needed; higher: relief comes later.
        pub step_s: u32 = 5, if Range(1, 86_400);
    }
}
