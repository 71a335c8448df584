//! Conditions in a build without rule SQL: each is refused.

use outpost_health::{Column, Outcome, Thing};
use serde_json::Value;

use super::remote_times::Times;
use crate::http::error::ApiError;

const MISSING: &str = "conditions need rule SQL, and this build lacks the feature `rules`";

pub(super) struct Query(std::convert::Infallible);

impl Query {
    pub fn new(_: &str) -> Result<Self, ApiError> {
        Err(ApiError::new(501, MISSING))
    }

    pub fn of_check(_: &str) -> Result<Self, String> {
        Err(MISSING.to_owned())
    }

    pub fn shadow_paths(&self) -> Vec<&[String]> {
        match self.0 {}
    }

    pub fn reads_times(&self) -> bool {
        match self.0 {}
    }

    pub fn matches(&self, _: Thing<'_>, _: &[&Column], _: Option<Times>) -> Result<bool, String> {
        match self.0 {}
    }

    pub fn fleeting_keys(&self) -> Vec<String> {
        match self.0 {}
    }

    pub fn checked_values(&self) -> Vec<u32> {
        match self.0 {}
    }

    pub fn unread(&self) -> Outcome {
        match self.0 {}
    }

    pub fn outcome(&self, _: &Value) -> Outcome {
        match self.0 {}
    }
}
