//! The list of sites, and the page of one.

use serde_json::json;

use super::{assert_accessible, signed_in, visit};
use crate::support::http;
use crate::support::leaves::Fleet;

#[e2e]
async fn sites_are_listed_the_worst_first_and_a_page_shows_what_one_runs() {
    let fleet = Fleet::start().await;
    let _site = fleet.leaf_with("site-9", json!({ "labels": { "region": "north" } }), |_| {}).await;
    let hub = fleet.hub.http();
    http::post(hub, "/api/v1/leaves/site-1", "{}").await;
    let actions = [json!({ "sink": "archive" })];
    let rule =
        json!({ "sql": "SELECT t FROM 'a'", "dialect": "aws", "sites": ["*"], "actions": actions });
    assert_eq!(http::ask(hub, "PUT", "/api/v1/rules/hot", &rule.to_string()).await.0, 200);
    crate::clusters::sites::reaches(hub, "site-9", "failing").await;
    let browser = signed_in(hub).await;
    visit(&browser, "sites").await;
    browser.shows("h2", "2 sites").await;
    browser.shows("tbody tr:first-child", "site-9").await;
    assert_accessible(&browser);
    visit(&browser, "sites?name=site-9").await;
    browser.shows("code", "cmd/site-9/#").await;
    browser.shows("td", "no [[sink]] named").await;
    assert_accessible(&browser);
}
