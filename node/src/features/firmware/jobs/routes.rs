//! The routes of `aws iot` for jobs, and those of `aws iot-jobs-data`. Paths and parameters are those of AWS's service models.

use actix_web::http::header::{AUTHORIZATION, HeaderName};
use actix_web::web::{self, Data, Path, Query, ReqData, ServiceConfig};
use actix_web::{HttpRequest, HttpResponse};
use outpost_api::features::jobs::{
    ForceJobQuery, JobCancellation, JobDocumentQuery, JobExecutionQuery,
};
use outpost_api::to_json;
use outpost_update_clients::jobs::Jobs;
use outpost_update_protocols::jobs::views::{Filter, Scope};
use outpost_update_protocols::jobs::{
    NEXT, Operation, Parsed, Rejection, Transport, check_thing, topic,
};

use crate::http::error::{self, ApiError, Body, BodyMax, method_not_allowed};
use crate::http::policy::ApiRole;
use crate::http::{AuditDetail, Caller, TopicRules, typed};

type Answer = Result<HttpResponse, ApiError>;

pub(super) fn all(api: &mut ServiceConfig) {
    let only = method_not_allowed;
    api.service(vec![
        web::resource("/jobs").get(list).default_service(only("GET")),
        web::resource("/jobs/{job}")
            .get(show)
            .put(create)
            .patch(amend)
            .delete(delete)
            .default_service(only("GET, PUT, PATCH, DELETE")),
        web::resource("/jobs/{job}/cancel").put(cancel).default_service(only("PUT")),
        web::resource("/jobs/{job}/job-document").get(document).default_service(only("GET")),
        web::resource("/jobs/{job}/things").get(things).default_service(only("GET")),
        web::resource("/things/{thing}/jobs").get(pending).default_service(only("GET")),
        web::resource("/things/{thing}/jobs/{job}")
            .get(describe)
            .put(start_next)
            .post(update)
            .default_service(only("GET, PUT, POST")),
        web::resource("/things/{thing}/jobs/{job}/cancel")
            .put(cancel_execution)
            .default_service(only("PUT")),
    ]);
}

async fn list(jobs: Data<Jobs>, http: HttpRequest, filter: Query<Filter>) -> Answer {
    reply(jobs.list(scope(&http), &filter))
}

/// AWS has `beforeSubstitution` here too, although the answer has no document.
async fn show(
    jobs: Data<Jobs>,
    http: HttpRequest,
    job: Path<String>,
    _: Query<JobDocumentQuery>,
) -> Answer {
    reply(jobs.show(scope(&http), &job))
}

async fn create(
    jobs: Data<Jobs>,
    http: HttpRequest,
    job: Path<String>,
    body: Body,
    limit: Data<BodyMax>,
) -> Answer {
    reply(jobs.create(scope(&http), &job, &error::body(body, **limit)?).await)
}

async fn amend(jobs: Data<Jobs>, job: Path<String>, body: Body, limit: Data<BodyMax>) -> Answer {
    reply(jobs.amend(&job, &error::body(body, **limit)?).await)
}

async fn cancel_execution(
    jobs: Data<Jobs>,
    path: Path<(String, String)>,
    query: Query<ForceJobQuery>,
    body: Body,
    limit: Data<BodyMax>,
) -> Answer {
    let (thing, job) = &*path;
    reply(jobs.cancel_execution(thing, job, query.force, &error::body(body, **limit)?).await)
}

async fn delete(jobs: Data<Jobs>, job: Path<String>, query: Query<ForceJobQuery>) -> Answer {
    reply(jobs.delete(&job, query.force).await)
}

async fn cancel(
    jobs: Data<Jobs>,
    http: HttpRequest,
    job: Path<String>,
    query: Query<ForceJobQuery>,
    body: Body,
    limit: Data<BodyMax>,
) -> Answer {
    let body = error::body(body, **limit)?;
    let JobCancellation { reason_code, comment } =
        if body.trim_ascii().is_empty() { JobCancellation::default() } else { typed::json(&body)? };
    let mut response = reply(jobs.cancel(scope(&http), &job, query.force).await)?;
    let reasons: Vec<_> = reason_code.into_iter().chain(comment).collect();
    if !reasons.is_empty() {
        response.extensions_mut().insert(AuditDetail(reasons.join(": ")));
    }
    Ok(response)
}

async fn document(jobs: Data<Jobs>, job: Path<String>, query: Query<JobDocumentQuery>) -> Answer {
    reply(jobs.show_document(&job, query.before_substitution))
}

async fn things(
    jobs: Data<Jobs>,
    http: HttpRequest,
    job: Path<String>,
    filter: Query<Filter>,
) -> Answer {
    reply(jobs.executions_of_job(scope(&http), &job, &filter).await)
}

async fn pending(
    jobs: Data<Jobs>,
    http: HttpRequest,
    rules: TopicRules,
    caller: ReqData<Caller>,
    thing: Path<String>,
    filter: Query<Filter>,
) -> Answer {
    let thing = check_rights(&rules, &thing, "get").await?;
    if scope(&http).is_control_plane {
        return reply(jobs.executions_of_thing(&thing, &filter));
    }
    if !http.query_string().is_empty() {
        return Err(ApiError::bad_request(
            "the pending jobs of a device have no filter and no pages; leave out the query, or use `aws iot list-job-executions-for-thing`",
        ));
    }
    serve(&jobs, &thing, Parsed::new(Ok(Operation::List), b""), is_contact(&caller)).await
}

async fn describe(
    jobs: Data<Jobs>,
    http: HttpRequest,
    rules: TopicRules,
    caller: ReqData<Caller>,
    path: Path<(String, String)>,
    query: Query<JobExecutionQuery>,
) -> Answer {
    let (thing, job) = &*path;
    let thing = &check_rights(&rules, thing, &format!("{job}/get")).await?;
    let members = to_json(&*query);
    let parsed = Parsed::new(Ok(Operation::Describe(job)), members.to_string().as_bytes());
    if scope(&http).is_control_plane {
        return reply(parsed.request.and_then(|_| jobs.show_execution(scope(&http), thing, job)));
    }
    serve(&jobs, thing, parsed, is_contact(&caller)).await
}

async fn start_next(
    jobs: Data<Jobs>,
    rules: TopicRules,
    path: Path<(String, String)>,
    body: Body,
    limit: Data<BodyMax>,
) -> Answer {
    let (thing, job) = &*path;
    let thing = &check_rights(&rules, thing, "start-next").await?;
    if job != NEXT {
        return Err(ApiError::bad_request("PUT starts jobs/$next; update a job with POST"));
    }
    let parsed = Parsed::new(Ok(Operation::StartNext), &error::body(body, **limit)?);
    serve(&jobs, thing, parsed, true).await
}

async fn update(
    jobs: Data<Jobs>,
    rules: TopicRules,
    path: Path<(String, String)>,
    body: Body,
    limit: Data<BodyMax>,
) -> Answer {
    let (thing, job) = &*path;
    let thing = &check_rights(&rules, thing, &format!("{job}/update")).await?;
    let parsed = Parsed::new(Ok(Operation::Update(job)), &error::body(body, **limit)?);
    serve(&jobs, thing, parsed, true).await
}

/// A device needs the rights that the same request needs over MQTT. Returns the whole name of the thing.
async fn check_rights(rules: &TopicRules, thing: &str, request: &str) -> Result<String, ApiError> {
    check_thing(thing)?;
    rules.write(&topic(thing, request)).await?;
    rules.read(&topic(thing, &format!("{request}/accepted"))).await?;
    Ok(rules.whole_thing(thing))
}

/// A viewer changes nothing, so its requests neither register a device nor make offers.
fn is_contact(caller: &Caller) -> bool {
    caller.role() != Some(ApiRole::Viewer)
}

async fn serve(jobs: &Jobs, thing: &str, parsed: Parsed, is_contact: bool) -> Answer {
    let answer = jobs.handle_request(thing, parsed.request, is_contact).await;
    reply(answer.map(|answer| answer.to_json(Transport::Http { thing })))
}

fn scope(http: &HttpRequest) -> Scope<'_> {
    let authorization = http.headers().get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    Scope::new(authorization.unwrap_or_default())
}

fn reply(json: Result<String, Rejection>) -> Answer {
    Ok(HttpResponse::Ok().content_type("application/json").body(json?))
}

impl From<Rejection> for ApiError {
    fn from(rejection: Rejection) -> Self {
        let (status, exception) = rejection.code.http();
        let header = HeaderName::from_static("x-amzn-errortype");
        Self::new(status, rejection.message).with_header(header, exception.to_owned())
    }
}
