//! The section `[telemetry]`.

use std::path::PathBuf;

use ureq::http::Uri;

use super::collector::read_headers;
use crate::config::Checks;
use crate::config::schema::section;

const ENDPOINT: &str = "telemetry.otlp_endpoint";
const GRPC_PORT: u16 = 4317;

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
        /// Samples one in so many messages without a `traceparent`, and adds one to them: 100 is 1 %, 1 is all, 0 is none.
        /// Lower: more time for each message, and more bytes to the collector.
        pub sample_one_in: u32 = 0, applies Now;
        /// The `service.name` of all spans. `service.instance.id` is the node's name.
        pub service_name: String = "outpost".into(), applies Now;
    }
}

impl Telemetry {
    pub(super) fn check(&self, checks: &mut Checks<'_>) {
        let Some(endpoint) = &self.otlp_endpoint else { return };
        let Some(url) = endpoint.parse().ok().filter(is_http) else {
            return checks.wrong(
                ENDPOINT,
                "is no HTTP or HTTPS address",
                "like \"http://localhost:4318\"",
            );
        };
        if url.port_u16() == Some(GRPC_PORT) {
            checks.warn(
                ENDPOINT,
                "4317 is the usual port of gRPC; the node sends HTTP, usually to 4318",
            );
        }
        if let Some(Err(why)) = self.headers_file.as_deref().map(read_headers) {
            checks.absent("telemetry.headers_file", why);
        }
        if let Some(Err(why)) = self.cafile.as_deref().map(outpost_system::files::certificates) {
            checks.absent("telemetry.cafile", why);
        }
    }
}

/// The parser takes an invalid port for a missing one.
fn is_http(url: &Uri) -> bool {
    let Some(authority) = url.authority() else { return false };
    let is_port_valid =
        authority.port().is_some() || authority.as_str().ends_with(authority.host());
    matches!(url.scheme_str(), Some("http" | "https"))
        && !authority.host().is_empty()
        && is_port_valid
}
