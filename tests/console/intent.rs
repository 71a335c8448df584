//! The console does only what the user meant: a second click, Enter, Back and a reload act on nothing else, and lose no typed work.

use std::net::SocketAddr;

use serde_json::{Value, json};

use super::{assert_accessible, signed_in, visit};
use crate::support::browser::{Browser, ENTER};
use crate::support::http;
use crate::support::node::TestNode;

const RULE: &str = "/api/v1/rules/hot";
const FIRST: &str = "SELECT t FROM 'plant/+'";
const EDITED: &str = "SELECT t AS mine FROM 'plant/+'";

#[e2e]
async fn the_second_click_of_a_double_click_does_nothing() {
    let (node, browser) = with_open_rule().await;
    let clicks = "window.clicks = []; addEventListener('click', (it) => clicks.push(it.detail))";
    browser.run(clicks);
    browser.shows("button", "Disable").await;
    browser.click("Disable", 1);
    browser.shows("button", "Enable").await;
    browser.click("Enable", 2);
    assert_eq!(browser.run("return clicks"), json!([1]), "no control has got the second click");
    assert_eq!(rule(node.http()).await["enabled"], false);
    browser.click("Enable", 1);
    browser.shows("button", "Disable").await;
    node.stop().await;
}

#[e2e]
async fn enter_in_a_test_message_tests_the_rule_and_saves_nothing() {
    let (node, browser) = with_open_rule().await;
    browser.type_into("SQL", EDITED).await;
    browser.run("document.querySelector('[name=source]').focus()");
    browser.keys("A");
    browser.type_into("Topic", "plant/7").await;
    browser.type_into("Payload", &format!(r#"{{"t":1}}{ENTER}"#)).await;
    browser.shows("[aria-label=results] td", r#"{"mine":1}"#).await;
    assert_eq!(rule(node.http()).await["version"], 1);
    node.stop().await;
}

#[e2e]
async fn the_draft_of_a_rule_outlasts_back_a_reload_and_the_edit_of_another_person() {
    let (node, browser) = with_open_rule().await;
    browser.type_into("SQL", EDITED).await;
    browser.run("history.back()");
    browser.shows("[data-view=devices]", "").await;
    browser.run("history.forward()");
    has_sql(&browser, EDITED).await;
    browser.run("window.isOld = true; location.reload()");
    browser.until("!window.isOld").await;
    has_sql(&browser, EDITED).await;

    store(node.http(), "SELECT t AS theirs FROM 'plant/+'").await;
    browser.shows(".banner", "the rule now has version 2").await;
    assert_accessible(&browser);
    browser.press("Save").await;
    browser.shows(".notice .bad", "").await;
    assert_eq!(rule(node.http()).await["version"], 2);
    browser.press("Keep them").await;
    browser.press("Save").await;
    browser.shows(".notice", "Version 3 of hot is in force").await;
    assert_eq!(rule(node.http()).await["rule"]["sql"], EDITED);

    browser.type_into("SQL", "a slip").await;
    browser.press("Discard").await;
    has_sql(&browser, EDITED).await;
    node.stop().await;
}

#[e2e]
async fn typed_values_stay_with_their_device_and_their_dialog() {
    let node = TestNode::start().await;
    for thing in ["lamp", "pump"] {
        let path = format!("/things/{thing}/shadow");
        http::post(node.http(), &path, r#"{"state":{"reported":{"n":1}}}"#).await;
    }
    let browser = signed_in(node.http()).await;
    let typed = |name| format!("document.querySelector('[name={name}]')?.value");
    visit(&browser, "shadows?thing=lamp").await;
    browser.type_into("Desired values", "light.level=40").await;
    browser.press("pump").await;
    browser.shows("h2", "merges of pump").await;
    assert_eq!(browser.run(&format!("return {}", typed("desired"))), "");
    browser.press("lamp").await;
    browser.until(&format!("{} == 'light.level=40'", typed("desired"))).await;
    browser.click("Update", 1);
    browser.shows(".notice", "of lamp is on disk").await;
    let shadow = http::get(node.http(), "/things/lamp/shadow").await.1;
    assert_eq!(shadow["state"]["desired"], json!({ "light": { "level": 40 } }));

    visit(&browser, "watches").await;
    browser.press("Add a watch").await;
    browser.type_into("Checks", "dry: reported.leak = false").await;
    visit(&browser, "alarms").await;
    visit(&browser, "watches").await;
    browser.press("Add a watch").await;
    browser.until(&format!("{}?.startsWith('dry')", typed("checks"))).await;
    browser.press("Close").await;
    browser.press("Add a watch").await;
    browser.until(&format!("{} === ''", typed("checks"))).await;
    assert_eq!(browser.errors(), [""; 0]);
    node.stop().await;
}

async fn with_open_rule() -> (TestNode, Browser) {
    let node = TestNode::start().await;
    store(node.http(), FIRST).await;
    let browser = signed_in(node.http()).await;
    visit(&browser, "rules?name=hot").await;
    has_sql(&browser, FIRST).await;
    (node, browser)
}

async fn store(api: SocketAddr, sql: &str) {
    let rule = json!({ "sql": sql, "actions": [{ "publish": { "topic": "alarm" } }] });
    assert_eq!(http::ask(api, "PUT", RULE, &rule.to_string()).await.0, 200);
}

async fn rule(api: SocketAddr) -> Value {
    http::get(api, RULE).await.1
}

async fn has_sql(browser: &Browser, sql: &str) {
    browser.until(&format!("document.querySelector('[name=sql]')?.value == {}", json!(sql))).await;
}
