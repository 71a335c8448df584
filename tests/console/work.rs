//! The day's work beside devices: people, keys, access rules, tests of rules, dead letters, clients of other nodes.

use outpost_node::config::{Board, Device};
use serde_json::json;

use super::{assert_accessible, signed_in, visit};
use crate::clusters::messages::{self, linked};
use crate::sinks::site::Site;
use crate::sinks::webhook::Hook;
use crate::support::api::Caller;
use crate::support::browser::{ENTER, TAB};
use crate::support::client::{Client, Options};
use crate::support::node::TestNode;
use crate::support::{http, until};

#[e2e]
async fn an_administrator_adds_a_person_a_key_and_a_rule_and_changes_a_password() {
    let node = TestNode::start().await;
    let browser = signed_in(node.http()).await;
    let visitor = Caller::anonymous(node.http());
    visit(&browser, "people").await;
    browser.press("Add person").await;
    browser.type_into("Name", &format!("ann{TAB}first one{TAB}o{TAB}ops")).await;
    assert_accessible(&browser);
    browser.keys(&ENTER.to_string());
    browser.shows("tr:has(.badge)", "annoperatorops").await;
    browser.shows("button:focus", "Add person").await;
    browser.press("Change password").await;
    browser.type_into("New password", &format!("second one{TAB}second on{ENTER}")).await;
    browser.shows("dialog [role=alert]", "differ").await;
    browser.keys(&format!("e{ENTER}"));
    browser.shows(".notice", "The password of ann is changed").await;
    assert_eq!(visitor.sign_in("ann", "first one").await.status, 401);
    assert_eq!(visitor.sign_in("ann", "second one").await.body["role"], "operator");

    visit(&browser, "keys").await;
    browser.press("Add API key").await;
    browser.type_into("Name", &format!("grafana{ENTER}")).await;
    browser.shows("dialog pre", "opk_grafana").await;
    let key = browser.run("return document.querySelector('pre').textContent");
    let script = Caller::bearer(node.http(), key.as_str().expect("a key"));
    assert_eq!(script.ask("GET", "/api/v1/session", "").await.body["role"], "viewer");
    browser.press("Close").await;
    browser.shows("#root:not(:has(pre)) td", "grafana").await;

    visit(&browser, "access").await;
    browser.run("window.confirm = (question) => (window.asked = question)");
    browser.type_into("Subject", &format!("role:ops{TAB}{TAB}plant/#{ENTER}")).await;
    browser.shows("[aria-label=rules] td", "plant/#").await;
    browser.until("asked.includes('the first rule')").await;
    let ann = Client::connect(node.mqtt(), Options::v5("a").login("ann", "second one")).await;
    ann.publish("plant/7", "1", 1).await;
    assert!(ann.try_publish("office/7", "1", 1).await.is_err());
    browser.type_into("Subject", &format!("role:devise{TAB}{TAB}dev/#{ENTER}")).await;
    browser.shows(".notice", "did you mean \"device\"?").await;
    node.stop().await;
}

#[e2e]
async fn a_rule_is_tested_against_the_history_and_dead_letters_are_sent_again() {
    let hook = Hook::new().await;
    let site = Site::start(&format!("{}\n[history]\ntopics = ['#']", hook.sink_keys())).await;
    let messages = [
        ("plant/1", r#"{"t":70}"#),
        ("plant/2", r#"{"t":95,"bad":"<img src=x>"}"#),
        ("plant/3", r#"{"t":20}"#),
        ("office/1", r#"{"t":99}"#),
    ];
    site.publish(&messages.map(|(topic, payload)| (topic, payload.as_bytes()))).await;
    let browser = signed_in(site.http).await;
    visit(&browser, "rules").await;
    browser.type_into("SQL", "SELECT t AS hot FROM 'plant/+' WHERE t > 80").await;
    browser.press("Test").await;
    browser.shows("[role=status]", "Tested 3 messages: 2 filtered, 1 fired").await;
    browser.shows("[aria-label=results] tbody tr:only-child", r#"{"hot":95}publish alarm/2"#).await;
    assert_eq!(http::get(site.http, "/api/v1/rules").await.1["rules"], json!([]));

    visit(&browser, "sinks").await;
    browser.shows("[aria-label='dead letters'] tr:has(code)", "<img src=x>").await;
    assert_accessible(&browser);
    hook.mend();
    browser.press("Retry all").await;
    browser.shows("article", "Dead lettersnone").await;
    until("the server has it", async || {
        hook.requests().iter().any(|it| it["status"] == 200 && it["body"] == messages[1].1)
    })
    .await;
}

#[e2e]
async fn a_client_and_a_lamp_of_another_node_are_steered() {
    let site = messages::Site::new();
    let near = site.start("near", &[]).await;
    let mut far = site.config("far", &[&near]);
    let name = "lamp".into();
    let driver = "led".into();
    far.hardware.device =
        vec![Device { name, driver, board: Board::Simulated, ..Device::default() }];
    let far = messages::start(far).await;
    linked(&[&near, &far]).await;
    let pump = Client::connect(far.mqtt(), Options::v5("pump").kept(60)).await;
    let browser = signed_in(near.http()).await;
    visit(&browser, "clients?node=far&id=pump").await;
    browser.press("Disconnect").await;
    browser.confirm();
    pump.ended().await;
    browser.shows(".facts", "away").await;
    visit(&browser, "device?name=far:lamp").await;
    browser.shows(".control", "is off").await;
    browser.press_labelled("state", "").await;
    browser.shows(".control:has([aria-checked=true])", "is on").await;

    let entries =
        "return [...document.querySelectorAll('.sections a')].map(it => it.firstChild.data)";
    let seven = ["Devices", "Data", "Rules", "Updates", "Nodes", "Diagnose", "Settings"];
    assert_eq!(browser.run(entries), json!(seven));
    near.stop().await;
    far.stop().await;
}
