//! The callers of the routes for jobs.

use crate::http::policy::{Policy, operator, viewer};

pub(super) const POLICIES: &[Policy] = &[
    viewer("GET", "/jobs"),
    viewer("GET", "/jobs/{job}"),
    operator("PUT", "/jobs/{job}"),
    operator("PATCH", "/jobs/{job}"),
    operator("DELETE", "/jobs/{job}"),
    operator("PUT", "/jobs/{job}/cancel"),
    viewer("GET", "/jobs/{job}/job-document"),
    viewer("GET", "/jobs/{job}/things"),
    viewer("GET", "/things/{thing}/jobs").devices(),
    viewer("GET", "/things/{thing}/jobs/{job}").devices(),
    operator("PUT", "/things/{thing}/jobs/{job}").devices(),
    operator("POST", "/things/{thing}/jobs/{job}").devices(),
    operator("PUT", "/things/{thing}/jobs/{job}/cancel"),
];
