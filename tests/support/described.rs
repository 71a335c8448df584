//! Checks an answer against its type in `outpost_api`, for routes whose handlers do not build that type.

use outpost_api::{Route, to_json};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::api::Caller;

/// Sends a request to the route `R`. Fails if the answer has a field that its type lacks, or lacks one that the type has.
pub async fn described<R: Route<Answer: Serialize + DeserializeOwned>>(
    caller: &Caller,
    path: &str,
    body: &str,
) -> R::Answer {
    let answer = caller.ask(R::OPERATION.method, path, body).await;
    assert_eq!(answer.status, 200, "{path}: {answer:?}");
    let typed = serde_json::from_value(answer.body.clone()).expect(path);
    assert_eq!(to_json(&typed), answer.body, "{path}");
    typed
}
