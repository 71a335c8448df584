//! The console says what `status` says, and who has given an answer.

use serde_json::json;

use super::{assert_accessible, signed_in, visit};
use crate::shadows::fleet::take_away;
use crate::sinks::site::Site;
use crate::support::api::{Caller, add_key, run};
use crate::support::browser::Browser;
use crate::support::client::{Client, Options};
use crate::support::http;
use crate::support::leaves::Fleet;

#[e2e]
async fn an_absent_site_and_the_open_alarms_stand_on_the_first_page() {
    let fleet = Fleet::start().await;
    let hub = fleet.hub.http();
    let site = fleet.leaf("north").await;
    let watch = json!({ "topic": "sensors/{name}", "checks": { "dry": "reported.leak = false" } });
    assert_eq!(http::ask(hub, "PUT", "/api/v1/watches/all", &watch.to_string()).await.0, 200);
    let browser = signed_in(hub).await;
    visit(&browser, "access?name=pump&topic=north/level&site=north").await;
    browser.shows("main", "This is the answer of the site north").await;

    let gateway = Client::connect(fleet.hub.mqtt(), Options::v5("gateway")).await;
    for room in ["cellar", "attic"] {
        gateway.publish(&format!("sensors/{room}"), r#"{"leak":true}"#, 1).await;
    }
    let _stopped = Box::pin(take_away(hub, site)).await;
    browser.shows("main", "The site north does not answer").await;
    visit(&browser, "devices").await;
    browser.shows(".condition", "1 site away").await;
    browser.shows("main .banner", "1 site away: north").await;
    let counts_alike = async || {
        let listed = run(hub, "fleet alarms --json").await.stdout.lines().count();
        listed >= 2 && browser.text().contains(&format!("{listed} open alarms"))
    };
    crate::support::until("the page has the alarms of the command", counts_alike).await;
    assert_accessible(&browser);

    visit(&browser, "cluster").await;
    browser.shows("[aria-label=problems] td", "site north").await;
    visit(&browser, "sites?site=nor").await;
    browser.shows("tbody", "north").await;
    visit(&browser, "topics?filter=a/%23/b").await;
    browser.shows(".card:has(form) .banner.bad", "").await;
}

#[e2e]
async fn a_viewer_sees_the_numbers_of_a_device_and_neither_its_messages_nor_its_commands() {
    let site =
        Site::with_sections("history.topics = ['#']\n[[watch]]\ntopic = 'dev/{name}/data'").await;
    let lock = Client::connect(site.mqtt, Options::v5("gateway")).await;
    lock.publish("dev/lock/data", r#"{"battery":81}"#, 1).await;
    lock.publish("dev/lock/set", r#"{"pin":4711}"#, 1).await;
    let key = add_key(site.http, "wall --role viewer").await;
    let viewer = Caller::bearer(site.http, &key);
    let status = async |path| viewer.status("GET", &format!("/api/v1/history/{path}")).await;
    for refused in
        ["messages?device=lock", "last", "series?device=lock&topic=%23", "fields?topic=%23"]
    {
        assert_eq!(status(refused).await, 403, "{refused}");
    }
    assert_eq!(status("fields").await, 400);
    let fields = viewer.ask("GET", "/api/v1/history/fields?device=lock", "").await.body.to_string();
    assert!(fields.contains("battery") && !fields.contains("pin"), "{fields}");

    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("wall.key");
    std::fs::write(&file, key).expect("written");
    let link = run(site.http, &format!("console --print --token-file {}", file.display())).await;
    let browser = Browser::start().await;
    browser.open(link.stdout.trim_end());
    browser.shows(".account", "viewer").await;
    visit(&browser, "device?name=lock").await;
    browser.shows(".panel", "battery").await;
    assert!(!browser.text().contains("CSV"));
}
