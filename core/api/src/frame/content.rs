//! The kinds of content in requests and answers.

use serde_json::Value;

#[cfg(feature = "openapi")]
use super::openapi::Schemas;

pub(crate) const JSON: &str = "application/json";

/// The body of a request or of an answer.
pub trait Content {
    /// `None`: there is no body.
    const MEDIA_TYPE: Option<&'static str>;

    #[cfg(feature = "openapi")]
    fn schema(_: &mut Schemas) -> Value {
        serde_json::json!({ "type": "string" })
    }
}

/// No query, or no body.
#[derive(Debug, Clone, Copy)]
pub struct Nothing;

/// Bytes, such as a payload or a firmware file.
#[derive(Debug, Clone, Copy)]
pub struct Binary;

/// Text that is no JSON, such as TOML or PEM.
#[derive(Debug, Clone, Copy)]
pub struct Text;

/// Server-sent events. The answer does not end.
#[derive(Debug, Clone, Copy)]
pub struct EventStream;

/// A file of any media type.
#[derive(Debug, Clone, Copy)]
pub struct AnyFile;

impl Content for Nothing {
    const MEDIA_TYPE: Option<&'static str> = None;
}

impl Content for Binary {
    const MEDIA_TYPE: Option<&'static str> = Some("application/octet-stream");

    #[cfg(feature = "openapi")]
    fn schema(_: &mut Schemas) -> Value {
        serde_json::json!({ "type": "string", "format": "binary" })
    }
}

impl Content for Text {
    const MEDIA_TYPE: Option<&'static str> = Some("text/plain");
}

impl Content for EventStream {
    const MEDIA_TYPE: Option<&'static str> = Some("text/event-stream");

    /// Has no type, because some tools apply the schema to the whole stream, and others to each event.
    #[cfg(feature = "openapi")]
    fn schema(_: &mut Schemas) -> Value {
        serde_json::json!({ "description": "Server-sent events, each with JSON as its data." })
    }
}

impl Content for AnyFile {
    const MEDIA_TYPE: Option<&'static str> = Some("*/*");
}

/// JSON that is open by nature.
impl Content for Value {
    const MEDIA_TYPE: Option<&'static str> = Some(JSON);

    #[cfg(feature = "openapi")]
    fn schema(_: &mut Schemas) -> Value {
        serde_json::json!({})
    }
}
