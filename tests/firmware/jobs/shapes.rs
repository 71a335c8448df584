//! The answers about jobs have the shapes in the OpenAPI document, and no input is ignored.

use outpost_api::features::jobs::{
    CancelJob, CreateJob, DescribeJob, DescribeJobExecution, GetJobDocument, ListJobExecutions,
    ListJobs, ListThingJobs, StartNextJobExecution, UpdateJobExecution,
};
use serde_json::json;

use super::Aws;
use crate::support::api::{Caller, add_key};
use crate::support::described::described;
use crate::support::node::TestNode;

#[e2e]
async fn the_types_of_the_api_describe_every_field_of_a_job() {
    let node = TestNode::start().await;
    let aws = Aws::new(node.http(), "ci").await;
    let device = Caller::bearer(node.http(), &add_key(node.http(), "pump --role operator").await);
    let job = json!({
        "targets": ["arn:aws:iot:local:0:thing/pump", "arn:aws:iot:local:0:thing/lamp"],
        "document": "{}",
        "description": "flush",
        "jobExecutionsRolloutConfig": { "maximumPerMinute": 100 },
        "abortConfig": { "criteriaList": [
            { "failureType": "ALL", "action": "CANCEL", "thresholdPercentage": 50, "minNumberOfExecutedThings": 9 },
        ] },
        "timeoutConfig": { "inProgressTimeoutInMinutes": 5 },
    });
    described::<CreateJob>(&aws.0, "/jobs/a", &job.to_string()).await;
    aws.create("b", "pump").await;
    aws.sees("/things/pump/jobs/a", "/execution/status", "QUEUED").await;

    let started = described::<StartNextJobExecution>(&device, "/things/pump/jobs/$next", "").await;
    assert_eq!(started.execution.and_then(|one| one.job_id).as_deref(), Some("a"));
    let update = r#"{"status":"IN_PROGRESS","statusDetails":{"step":"1"},"includeJobExecutionState":true,"includeJobDocument":true}"#;
    described::<UpdateJobExecution>(&device, "/things/pump/jobs/a", update).await;
    for caller in [&aws.0, &device] {
        described::<ListThingJobs>(caller, "/things/pump/jobs", "").await;
        described::<DescribeJobExecution>(caller, "/things/pump/jobs/a", "").await;
    }
    let page = described::<ListJobs>(&aws.0, "/jobs?maxResults=1", "").await;
    assert_eq!(page.next_token.as_deref(), Some("a"));
    described::<ListJobExecutions>(&aws.0, "/jobs/a/things?maxResults=1", "").await;
    described::<GetJobDocument>(&aws.0, "/jobs/a/job-document", "").await;
    described::<CancelJob>(&aws.0, "/jobs/a/cancel?force=true", "").await;
    let job = described::<DescribeJob>(&aws.0, "/jobs/a", "").await.job;
    assert_eq!(job.force_canceled, Some(true));
    node.stop().await;
}

#[e2e]
async fn input_of_a_job_takes_effect_or_is_refused() {
    let node = TestNode::start().await;
    let aws = Aws::new(node.http(), "ci").await;
    let admin = Caller::bearer(node.http(), &add_key(node.http(), "root --role admin").await);
    aws.create("a", "pump").await;
    for path in ["/jobs?jobId=b", "/jobs/a/things?targetSelection=SNAPSHOT"] {
        assert_eq!(aws.0.status("GET", path).await, 400, "{path}");
    }
    assert_eq!(admin.status("GET", "/things/pump/jobs?status=FAILED").await, 400);

    assert_eq!(aws.0.ask("PUT", "/jobs/a/cancel", r#"{"force":true}"#).await.status, 400);
    assert_eq!(aws.ok("GET", "/jobs/a").await["job"]["status"], "IN_PROGRESS");
    let reason = r#"{"reasonCode":"LEAK","comment":"the valve is open"}"#;
    assert_eq!(aws.0.ask("PUT", "/jobs/a/cancel", reason).await.status, 200);
    let audit = admin.ask("GET", "/api/v1/audit", "").await.body.to_string();
    assert!(audit.contains("LEAK: the valve is open"), "{audit}");
    node.stop().await;
}

#[e2e]
async fn a_job_is_updated_and_canceled_on_one_thing() {
    let node = TestNode::start().await;
    let aws = Aws::new(node.http(), "ci").await;
    let job = json!({ "targets": ["arn:aws:iot:local:0:thing/pump", "arn:aws:iot:local:0:thing/lamp"], "document": "{}" });
    described::<CreateJob>(&aws.0, "/jobs/a", &job.to_string()).await;
    let change = r#"{"description":"flush","timeoutConfig":{"inProgressTimeoutInMinutes":5}}"#;
    assert_eq!(aws.0.ask("PATCH", "/jobs/a", change).await.status, 200);
    assert_eq!(aws.0.ask("PATCH", "/jobs/a", r#"{"presignedUrlConfig":{}}"#).await.status, 400);
    let job = aws.ok("GET", "/jobs/a").await["job"].take();
    assert_eq!(
        (&job["description"], &job["timeoutConfig"]["inProgressTimeoutInMinutes"]),
        (&json!("flush"), &json!(5))
    );

    let cancel =
        async |body: &str| aws.0.ask("PUT", "/things/pump/jobs/a/cancel", body).await.status;
    assert_eq!(cancel(r#"{"expectedVersion":9}"#).await, 409);
    assert_eq!(
        (cancel(r#"{"statusDetails":{"why":"retired"}}"#).await, cancel("").await),
        (200, 409)
    );
    aws.sees("/things/pump/jobs/a", "/execution/status", "CANCELED").await;
    aws.sees("/things/pump/jobs/a", "/execution/statusDetails/detailsMap/why", "retired").await;
    aws.sees("/things/lamp/jobs/a", "/execution/status", "QUEUED").await;
    node.stop().await;
}
