//! The keys of `[telemetry]`.

use std::path::PathBuf;

use crate::config::schema::section;

section! {
    /// OpenTelemetry traces of messages.
    pub struct Telemetry {
        /// Address of a collector for OTLP over HTTP, such as `http://localhost:4318`. The node adds `/v1/traces`.
        /// Left out: spans are only shown by the API.
        pub otlp_endpoint: Option<String> = None, applies Now;
        /// File with a line `Name: value` for each header that the collector needs, such as `Authorization`.
        pub headers_file: Option<PathBuf> = None, applies Now;
        /// CA certificates (PEM) for an HTTPS collector. Left out: those of the system.
        pub cafile: Option<PathBuf> = None, applies Now;
        /// `none` for a direct connection to the collector, or the address of another proxy. Left out: as in `[proxy]`.
        pub proxy: Option<String> = None, applies Now;
        /// Samples one in so many messages without a `traceparent`, and adds one to them: 100 is 1 %, 1 is all, 0 is none.
        /// Lower: more time for each message, and more bytes to the collector.
        pub sample_one_in: u32 = 0, applies Now;
        /// The `service.name` of all spans. `service.instance.id` is the node's name.
        pub service_name: String = "outpost".into(), applies Now;
    }
}
