//! `/api/v1/rules`: edits, shows, tests and explains rules.

use std::sync::Arc;

use actix_web::HttpResponse;
use actix_web::web::{self, Data, Path, Query, ReqData, ServiceConfig};
use outpost_api::Paging;
use outpost_api::features::devices::Removal;
use outpost_api::features::rules::{
    AsideDropped, AsideMessages, AsidePage, AsideRetried, ChangedRule, DropAside, ExplainRule,
    ExplainRuleQuery, ListAside, ListRules, PutRule, PutRuleQuery, RemoveRule, RetryAside,
    RollBackRuleQuery, RuleDetails, RuleList, RuleMessage, RuleStatus, RuleTrace, RuleVerdicts,
    RuleVersion, ShowRule, TestRule, TraceRule,
};
use outpost_rule_engine::{
    ASIDE_PAGE_MAX, AsideRange, Definition, Engine, KeptAside, Sample, Version,
};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::{Value, json};

use super::RuleFeature;
use super::edit::unknown;
use super::surroundings::NodeSurroundings;
use crate::http::error::{self, ApiError, Body, BodyMax, method_not_allowed, within};
use crate::http::intent::{self, Intent};
use crate::http::typed::answer;
use crate::http::{AuditDetail, Caller};
use crate::system::clock;

type Answer = Result<HttpResponse, ApiError>;
type Rules = Data<RuleFeature>;
type Name = Path<String>;

/// A `RuleTest` whose messages stay text, as their payloads may be large.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Test {
    rule: Option<Definition>,
    #[serde(rename = "messages")]
    _messages: Vec<IgnoredAny>,
}

pub(super) fn all(api: &mut ServiceConfig) {
    let only = method_not_allowed;
    let switch = |enabled| move |rules, name| enable(rules, name, enabled);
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
            .post(retry_aside)
            .delete(drop_aside)
            .default_service(only("GET, POST, DELETE")),
    ]);
}

async fn list(rules: Rules) -> Answer {
    Ok(answer::<ListRules>(&RuleList { rules: status(&rules, None).await? }))
}

async fn show(rules: Rules, name: Name) -> Answer {
    Ok(answer::<ShowRule>(&details(&rules, &name).await?))
}

async fn put(
    rules: Rules,
    name: Name,
    expected: Query<PutRuleQuery>,
    intent: Intent,
    caller: ReqData<Caller>,
    body: Body,
    bytes_max: Data<BodyMax>,
) -> Answer {
    let definition = parse(&error::body(body, **bytes_max)?, "rule")?;
    if intent == Intent::Create && rules.history(&name).is_ok() {
        return Err(intent::exists("rule", &name));
    }
    // Version 0 also refuses a rule that is added meanwhile.
    let expected = if intent == Intent::Create { Some(0) } else { expected.version };
    let advice = within(rules.put(&name, definition, expected, &caller.name)).await??;
    audited(rules, name, advice).await
}

async fn rollback(
    rules: Rules,
    name: Name,
    query: Query<RollBackRuleQuery>,
    caller: ReqData<Caller>,
) -> Answer {
    let history = rules.history(&name)?;
    let earlier = history.earlier(query.to).map_err(|why| ApiError::new(409, why))?;
    let advice = within(rules.put(&name, earlier, Some(history.version()), &caller.name)).await??;
    audited(rules, name, advice).await
}

async fn remove(rules: Rules, name: Name) -> Answer {
    within(rules.remove(&name)).await??;
    Ok(answer::<RemoveRule>(&Removal { removed: name.into_inner() }))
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
    let body = error::body(body, **bytes_max)?;
    let Test { rule, .. } = parse(&body, "test")?;
    let definition = match rule {
        Some(definition) => definition,
        None => rules.history(&name)?.definition().map_err(|why| ApiError::new(409, why))?,
    };
    let program = rules.compile(&name, definition).await?;
    let text = String::from_utf8_lossy(outpost_shadow::json::without_bom(&body));
    let mut messages =
        Sample::all_of(&text, clock::now().wall_ms).map_err(ApiError::bad_request)?;
    rules.mark_wired(&mut messages).await;
    let trial = read(&rules, Engine::trial).await?;
    let answers = rules
        .blocking(move |shared| trial.run(&program, &messages, &mut NodeSurroundings::new(shared)));
    let verdicts = answers.await.map_err(|why| ApiError::new(413, why))?;
    Ok(answer::<TestRule>(&RuleVerdicts { verdicts }))
}

async fn trace(rules: Rules, name: Name) -> Answer {
    let rule = name.clone();
    let trace = read(&rules, move |engine| engine.trace(&rule)).await?;
    Ok(answer::<TraceRule>(&RuleTrace { trace: trace.ok_or_else(|| unknown(&name))? }))
}

async fn why(rules: Rules, name: Name, query: Query<ExplainRuleQuery>) -> Answer {
    let ExplainRuleQuery { topic, payload, clientid } = query.into_inner();
    let given = (topic.is_some() || payload.is_some())
        .then(|| json!({ "topic": topic, "payload": payload, "clientid": clientid }));
    let rule = name.clone();
    let mut message = given.map(|json| sample(&json)).transpose()?;
    rules.mark_wired(message.as_mut_slice()).await;
    within(rules.opened()).await?;
    let explanation = rules.blocking(move |shared| {
        shared.running.lock().engine.why(&rule, message, &mut NodeSurroundings::new(shared))
    });
    Ok(answer::<ExplainRule>(&explanation.await.ok_or_else(|| unknown(&name))?))
}

async fn aside(rules: Rules, name: Name, page: Query<AsidePage>) -> Answer {
    let paging = Paging::new(None, page.limit.or(Some(ASIDE_PAGE_MAX)), ASIDE_PAGE_MAX);
    let limit = paging.map_err(ApiError::bad_request)?.limit;
    let after = page.after.as_deref().map_or(Ok(0), str::parse);
    let after =
        after.map_err(|_| ApiError::bad_request("after takes the `next` of the page before"))?;
    let mut range = readable_aside(&rules, &name).await?;
    range.after = range.after.max(after);
    let read = rules.blocking(move |shared| range.read(&*shared.store, &name, limit));
    let (kept, next) = read.await.map_err(ApiError::unavailable)?;
    let message = |kept: KeptAside| RuleMessage { cause: Some(kept.cause), ..kept.message.shown() };
    let messages = kept.into_iter().map(message).collect();
    Ok(answer::<ListAside>(&AsideMessages { messages, next: next.map(|seq| seq.to_string()) }))
}

async fn retry_aside(rules: Rules, name: Name) -> Answer {
    Ok(answer::<RetryAside>(&AsideRetried { retried: clear_aside(rules, name, true).await? }))
}

async fn drop_aside(rules: Rules, name: Name) -> Answer {
    Ok(answer::<DropAside>(&AsideDropped { dropped: clear_aside(rules, name, false).await? }))
}

/// Takes a round for each page. A retried message that fails again gets a higher number, and so stays.
async fn clear_aside(rules: Rules, name: Name, retry: bool) -> Result<u64, ApiError> {
    let upto = readable_aside(&rules, &name).await?.upto;
    let mut count = 0;
    loop {
        let rule = name.clone();
        let store = Arc::clone(&rules.0.store);
        let cleared = settle(&rules, move |engine| engine.clear_aside(&rule, upto, retry, &*store));
        match cleared.await?.map_err(ApiError::unavailable)? {
            0 => return Ok(count),
            page => count += page,
        }
    }
}

async fn readable_aside(rules: &Rules, name: &str) -> Result<AsideRange, ApiError> {
    rules.history(name)?;
    let name = name.to_owned();
    // The messages that the status counts are readable after the round.
    let range = settle(rules, move |engine| engine.aside_range(&name)).await?;
    // With `durability = "memory"` the round does not wait for that.
    let synced = within(rules.blocking(|shared| shared.store.sync_unless_stalled())).await?;
    synced.map(|_| range).map_err(ApiError::unavailable)
}

async fn audited(
    rules: Rules,
    name: Name,
    (advice, warnings): (Option<String>, Vec<String>),
) -> Answer {
    rules.chosen(&name).await;
    let details = details(&rules, &name).await?;
    let detail = format!("{} version {}", details.status.name, details.status.version);
    let mut response = answer::<PutRule>(&ChangedRule { details, advice, warnings });
    response.extensions_mut().insert(AuditDetail(detail));
    Ok(response)
}

async fn details(rules: &Rules, name: &str) -> Result<RuleDetails, ApiError> {
    let shown = |Version { version, changed_ms, changed_by, mut rule, each_node }| {
        if let Some(members) = rule.as_object_mut().filter(|_| each_node) {
            members.insert("each_node".to_owned(), true.into());
        }
        RuleVersion { version, changed_ms, changed_by, rule }
    };
    let versions = rules.history(name)?.versions.into_iter().map(shown).collect();
    let status = status(rules, Some(name.to_owned())).await?.pop().ok_or_else(|| unknown(name))?;
    Ok(RuleDetails { status, versions })
}

async fn status(rules: &Rules, only: Option<String>) -> Result<Vec<RuleStatus>, ApiError> {
    let feeds = within(rules.feeds()).await?.map_err(ApiError::unavailable)?;
    read(rules, move |engine| engine.status(only.as_deref(), &feeds)).await
}

async fn read<T: Send + 'static>(
    rules: &Rules,
    read: impl FnOnce(&Engine) -> T + Send + 'static,
) -> Result<T, ApiError> {
    within(rules.opened()).await?;
    Ok(rules.briefly(|running| read(&running.engine)).await)
}

async fn settle<T: Send + 'static>(
    rules: &Rules,
    change: impl FnOnce(&mut Engine) -> T + Send + 'static,
) -> Result<T, ApiError> {
    within(rules.opened()).await?;
    within(rules.settle(change)).await?.map_err(ApiError::unavailable)
}

fn sample(json: &Value) -> Result<Sample, ApiError> {
    Sample::from_json(&json.to_string(), clock::now().wall_ms).map_err(ApiError::bad_request)
}

fn parse<T: DeserializeOwned>(body: &[u8], what: &str) -> Result<T, ApiError> {
    let body = outpost_shadow::json::without_bom(body);
    outpost_json::parse(body).map_err(|why| unreadable(what, &why))
}

fn unreadable(what: &str, why: &serde_json::Error) -> ApiError {
    ApiError::bad_request(format!("the body is no {what}: {why}"))
}
