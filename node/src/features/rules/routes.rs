//! `/api/v1/rules`: edits, shows, tests and explains rules.

use actix_web::HttpResponse;
use actix_web::web::{self, Data, Json, Path, Query, ReqData, ServiceConfig};
use outpost_rule_engine::{Definition, Engine, KeptAside, Sample, kept_aside};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::RuleFeature;
use super::edit::unknown;
use super::surroundings::NodeSurroundings;
use crate::http::error::{self, ApiError, Body, BodyMax, method_not_allowed, within};
use crate::http::{AuditDetail, Caller};
use crate::system::clock;

type Answer = Result<Json<Value>, ApiError>;
type Rules = Data<RuleFeature>;
type Name = Path<String>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Expected {
    version: Option<u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rollback {
    to: Option<u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Why {
    topic: Option<String>,
    payload: Option<String>,
    clientid: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Test {
    /// Without it, the stored rule.
    rule: Option<Definition>,
    messages: Vec<Value>,
}

pub(super) fn all(api: &mut ServiceConfig) {
    let only = method_not_allowed;
    let switch = |enabled| move |rules, name| enable(rules, name, enabled);
    let clear = |retry| move |rules, name| clear_aside(rules, name, retry);
    api.service(vec![
        web::resource("/api/v1/rules").get(list).default_service(only("GET")),
        web::resource("/api/v1/rules/{name}")
            .get(show)
            .put(put)
            .delete(remove)
            .default_service(only("GET, PUT, DELETE")),
        web::resource("/api/v1/rules/{name}/enable")
            .post(switch(true))
            .default_service(only("POST")),
        web::resource("/api/v1/rules/{name}/disable")
            .post(switch(false))
            .default_service(only("POST")),
        web::resource("/api/v1/rules/{name}/rollback").post(rollback).default_service(only("POST")),
        web::resource("/api/v1/rules/{name}/resume").post(resume).default_service(only("POST")),
        web::resource("/api/v1/rules/{name}/test").post(test).default_service(only("POST")),
        web::resource("/api/v1/rules/{name}/trace").get(trace).default_service(only("GET")),
        web::resource("/api/v1/rules/{name}/why").get(why).default_service(only("GET")),
        web::resource("/api/v1/rules/{name}/aside")
            .get(aside)
            .post(clear(true))
            .delete(clear(false))
            .default_service(only("GET, POST, DELETE")),
    ]);
}

async fn list(rules: Rules) -> Answer {
    Ok(Json(json!({ "rules": status(&rules, None).await? })))
}

async fn show(rules: Rules, name: Name) -> Answer {
    let history = rules.history(&name)?;
    let mut rule = status(&rules, Some(name.clone())).await?.pop().ok_or_else(|| unknown(&name))?;
    rule["versions"] = json!(history.versions);
    Ok(Json(rule))
}

async fn put(
    rules: Rules,
    name: Name,
    expected: Query<Expected>,
    caller: ReqData<Caller>,
    body: Body,
    bytes_max: Data<BodyMax>,
) -> Result<HttpResponse, ApiError> {
    let definition = parse(&error::body(body, **bytes_max)?, "rule")?;
    let advice = within(rules.put(&name, definition, expected.version, &caller.name)).await??;
    audited(rules, name, advice).await
}

async fn rollback(
    rules: Rules,
    name: Name,
    query: Query<Rollback>,
    caller: ReqData<Caller>,
) -> Result<HttpResponse, ApiError> {
    let history = rules.history(&name)?;
    let earlier = history.earlier(query.to).map_err(|why| ApiError::new(409, why))?;
    let advice = within(rules.put(&name, earlier, Some(history.version()), &caller.name)).await??;
    audited(rules, name, advice).await
}

async fn remove(rules: Rules, name: Name) -> Answer {
    within(rules.remove(&name)).await??;
    Ok(Json(json!({ "removed": *name })))
}

async fn enable(rules: Rules, name: Name, enabled: bool) -> Answer {
    within(rules.set_enabled(&name, enabled)).await??;
    rules.chosen(&name).await;
    show(rules, name).await
}

async fn resume(rules: Rules, name: Name) -> Answer {
    let rule = name.clone();
    settle(&rules, move |engine| engine.resume(&rule)).await?;
    show(rules, name).await
}

async fn test(rules: Rules, name: Name, body: Body, bytes_max: Data<BodyMax>) -> Answer {
    let Test { rule, messages } = parse(&error::body(body, **bytes_max)?, "test")?;
    let definition = match rule {
        Some(definition) => definition,
        None => rules.history(&name)?.definition().map_err(|why| ApiError::new(409, why))?,
    };
    let (program, messages) = (rules.compile(&name, definition).await?, samples(&messages)?);
    let trial = read(&rules, Engine::trial).await?;
    let answers = rules
        .blocking(move |shared| trial.run(&program, &messages, &mut NodeSurroundings::new(shared)));
    Ok(Json(json!({ "verdicts": answers.await.map_err(|why| ApiError::new(413, why))? })))
}

async fn trace(rules: Rules, name: Name) -> Answer {
    let rule = name.clone();
    let trace = read(&rules, move |engine| engine.trace(&rule)).await?;
    Ok(Json(json!({ "trace": trace.ok_or_else(|| unknown(&name))? })))
}

async fn why(rules: Rules, name: Name, query: Query<Why>) -> Answer {
    let Why { topic, payload, clientid } = query.into_inner();
    let given = (topic.is_some() || payload.is_some())
        .then(|| json!({ "topic": topic, "payload": payload, "clientid": clientid }));
    let (rule, message) = (name.clone(), samples(given.as_slice())?.pop());
    within(rules.opened()).await?.map_err(ApiError::unavailable)?;
    let answer = rules.blocking(move |shared| {
        shared.running.lock().engine.why(&rule, message, &mut NodeSurroundings::new(shared))
    });
    answer.await.map(Json).ok_or_else(|| unknown(&name))
}

async fn aside(rules: Rules, name: Name) -> Answer {
    let message = |kept: &KeptAside| {
        let mut json = kept.message.to_json();
        json["cause"] = kept.cause.as_str().into();
        json
    };
    Ok(Json(
        json!({ "messages": read_aside(&rules, &name).await?.iter().map(message).collect::<Value>() }),
    ))
}

async fn clear_aside(rules: Rules, name: Name, retry: bool) -> Answer {
    let kept = read_aside(&rules, &name).await?;
    let count = settle(&rules, move |engine| engine.clear_aside(&name, kept, retry)).await?;
    Ok(Json(if retry { json!({ "retried": count }) } else { json!({ "dropped": count }) }))
}

async fn read_aside(rules: &Rules, name: &str) -> Result<Vec<KeptAside>, ApiError> {
    rules.history(name)?;
    // The messages that the status counts are readable after the round.
    settle(rules, |_| ()).await?;
    let name = name.to_owned();
    rules
        .blocking(move |shared| kept_aside(&*shared.store, &name))
        .await
        .map_err(ApiError::unavailable)
}

async fn audited(
    rules: Rules,
    name: Name,
    advice: Option<String>,
) -> Result<HttpResponse, ApiError> {
    rules.chosen(&name).await;
    let Json(mut rule) = show(rules, name).await?;
    rule["advice"] = advice.into();
    let detail =
        format!("{} version {}", rule["name"].as_str().unwrap_or_default(), rule["version"]);
    let mut response = HttpResponse::Ok().json(rule);
    response.extensions_mut().insert(AuditDetail(detail));
    Ok(response)
}

async fn status(rules: &Rules, only: Option<String>) -> Result<Vec<Value>, ApiError> {
    let feeds = within(rules.feeds()).await?.map_err(ApiError::unavailable)?;
    read(rules, move |engine| engine.status(only.as_deref(), &feeds)).await
}

async fn read<T: Send + 'static>(
    rules: &Rules,
    read: impl FnOnce(&Engine) -> T + Send + 'static,
) -> Result<T, ApiError> {
    within(rules.opened()).await?.map_err(ApiError::unavailable)?;
    Ok(rules.briefly(|running| read(&running.engine)).await)
}

async fn settle<T: Send + 'static>(
    rules: &Rules,
    change: impl FnOnce(&mut Engine) -> T + Send + 'static,
) -> Result<T, ApiError> {
    within(rules.opened()).await?.map_err(ApiError::unavailable)?;
    within(rules.settle(change)).await?.map_err(ApiError::unavailable)
}

/// A message without a time has that of the one before it.
fn samples(messages: &[Value]) -> Result<Vec<Sample>, ApiError> {
    let mut wall_ms = clock::now().wall_ms;
    let sample = |(json, number)| {
        let sample = Sample::from_json(json, wall_ms).inspect(|sample| wall_ms = sample.wall_ms);
        sample.map_err(|why| ApiError::bad_request(format!("message {number}: {why}")))
    };
    messages.iter().zip(1..).map(sample).collect()
}

fn parse<T: DeserializeOwned>(body: &[u8], what: &str) -> Result<T, ApiError> {
    let body = outpost_shadow::json::without_bom(body);
    serde_json::from_slice(body)
        .map_err(|why| ApiError::bad_request(format!("the body is no {what}: {why}")))
}
