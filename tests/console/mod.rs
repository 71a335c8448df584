//! The console in a real Chromium, and its streams over plain sockets.

mod alarms;
mod deltas;
mod devices;
mod entities;
mod hostile;
mod intent;
mod lab;
mod provider;
mod rollouts;
mod rules;
pub mod sessions;
mod sites;
pub mod streams;
mod truth;
mod values;
mod views;
mod work;

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::support::api::run;
use crate::support::browser::Browser;
use crate::support::http;
use crate::support::tools::axe_core;

async fn link(api: SocketAddr) -> String {
    let done = run(api, "console --print").await;
    assert_eq!(done.code, Some(0), "{done:?}");
    done.stdout.trim_end().to_owned()
}

async fn signed_in(api: SocketAddr) -> Browser {
    let browser = Browser::start().await;
    browser.open(&link(api).await);
    browser.shows("[data-view=devices]", "").await;
    browser
}

/// Opens a view by its name, such as `clients?top=500`.
async fn visit(browser: &Browser, route: &str) {
    let view = route.split('?').next().expect("a name");
    let path = match view {
        "devices" | "rules" => view.to_owned(),
        "topics" => "data".to_owned(),
        "rollouts" => "updates".to_owned(),
        "cluster" => "nodes".to_owned(),
        "clients" => "diagnose".to_owned(),
        "people" => "settings".to_owned(),
        "plots" => "data/plots".to_owned(),
        "sites" => "nodes/sites".to_owned(),
        "entities" | "sinks" | "bridges" => format!("rules/{view}"),
        "ways" | "trace" | "actors" => format!("diagnose/{view}"),
        "keys" | "access" | "config" | "audit" => format!("settings/{view}"),
        _ => format!("devices/{view}"),
    };
    browser.run(&format!("location.hash = {}", json!(route.replacen(view, &path, 1))));
    browser.shows(&format!("[data-view={view}]"), "").await;
}

async fn stats(api: SocketAddr) -> Value {
    http::get(api, "/api/v1/stats").await.1
}

/// Checks the open page against WCAG 2.2 AA, dark on a phone and light on a desktop.
fn assert_accessible(browser: &Browser) {
    if browser.run("return 'axe' in window") == false {
        browser.run(&axe_core());
    }
    for (scheme, width) in [("dark", 320), ("light", 1400)] {
        browser.emulate(scheme, width);
        let found = browser.run(include_str!("violations.js"));
        assert_eq!(found, json!([]), "{scheme}: {}", browser.run("return location.hash"));
    }
    assert_eq!(browser.errors(), [""; 0]);
}
