//! An administrator adds, edits and rolls back a rule.

use super::{assert_accessible, signed_in, visit};
use crate::support::client::{Client, Options};
use crate::support::node::TestNode;

#[e2e]
async fn a_rule_is_added_edited_and_rolled_back() {
    let node = TestNode::start().await;
    let mut panel = Client::connect(node.mqtt(), Options::v5("panel")).await;
    panel.subscribe("alarm/#", 1).await;
    let browser = signed_in(node.http()).await;
    visit(&browser, "rules").await;
    browser.type_into("Name", "hot").await;
    browser.type_into("SQL", "SELECT t FROM").await;
    browser.press("Add").await;
    browser.shows("body", "line 1, column").await;
    browser.type_into("SQL", "SELECT t FROM 'plant/+'").await;
    browser.press("Add").await;
    browser.shows("h2", "Rule hot").await;

    let hostile = r#"{"t":"<img src=x id=injected>"}"#;
    panel.publish("plant/7", hostile, 1).await;
    assert_eq!(panel.next_text().await, ("alarm/7".into(), hostile.into()));
    browser.shows("td", "<img src=x").await;
    assert_eq!(browser.run("return document.querySelector('#injected') === null"), true);
    assert_accessible(&browser);

    browser.type_into("SQL", "SELECT t AS u FROM 'plant/+'").await;
    browser.press("Save").await;
    browser.press("Roll back to 1").await;
    browser.shows("button", "Roll back to 2").await;
    browser.until("document.querySelector('textarea').value.startsWith('SELECT t FROM')").await;
    panel.publish("plant/7", r#"{"t":1}"#, 1).await;
    assert_eq!(panel.next_text().await.1, r#"{"t":1}"#);

    visit(&browser, "clients").await;
    browser.shows("h2", "1 of 1 client").await;
    assert!(!browser.text().contains("$feed/"), "a rule is no absent client");
    node.stop().await;
}
