//! A route as a type, and as data.

use super::call::Call;
use super::content::Content;
use super::parameters::Parameters;

/// The statuses of errors that every route may answer with.
pub const COMMON_ERRORS: [u16; 7] = [400, 401, 403, 413, 429, 503, 504];

/// One method on one path, with the types of its input and its answer.
pub trait Route: Sized {
    type Query: Parameters;
    type Body: Content;
    type Answer: Content;

    const OPERATION: Operation;

    /// Begins a request to this route.
    fn call() -> Call<Self> {
        Call::new()
    }
}

/// The description of a route. The node checks the input of each request against it.
#[derive(Debug, Clone, Copy)]
pub struct Operation {
    pub method: &'static str,
    /// The pattern as the router has it, such as `/api/v1/sinks/{name}`.
    pub path: &'static str,
    /// The names of the query's parameters.
    pub parameters: fn() -> &'static [&'static str],
    pub takes_body: bool,
    /// Others define the requests, for example AWS, hawkBit or a browser. Unknown input is then no error.
    pub tolerant: bool,
    #[cfg(feature = "openapi")]
    pub details: super::openapi::Details,
}

/// The routes of one subject.
#[derive(Debug, Clone, Copy)]
pub struct Group {
    pub title: &'static str,
    pub operations: &'static [Operation],
    #[cfg(feature = "openapi")]
    pub answers: &'static [super::openapi::Sample],
}
