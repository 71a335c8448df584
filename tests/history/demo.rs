//! `outpost dev --demo`, up to the faults that show within some seconds.

use serde_json::json;

use super::get;
use crate::support::outpost::Dev;
use crate::support::{http, until};

#[e2e]
async fn the_plant_has_faults_values_and_a_lamp() {
    let data = tempfile::tempdir().expect("a folder");
    let dev = Dev::start_with(data.path(), &["--demo"]).await;
    let shows = async |name: &str, cause: Option<&str>| {
        let has_cause = async || {
            let thing = get(dev.http, &format!("things/{name}")).await;
            thing["name"] == name && thing["cause"].as_str() == cause
        };
        until(&format!("{name} has the cause {cause:?}"), has_cause).await;
    };
    for (name, cause) in [
        ("spare-09", "never_seen"),
        ("mixer", "paused"),
        ("valve-03", "update_failed"),
        ("scale-04", "quarantined"),
        ("pump-07", "stuck"),
    ] {
        shows(name, Some(cause)).await;
    }
    http::post(dev.http, "/api/v1/shadow/resend?thing=pump-07", "").await;
    shows("pump-07", None).await;

    http::post(dev.http, "/things/lamp/shadow", r#"{"state":{"desired":{"on":true}}}"#).await;
    until("the lamp's plot shows that it is on", async || {
        let plot = get(dev.http, "history/series?device=lamp&field=power&field=reported.on").await;
        plot["series"][0]["last"].as_f64() > Some(8.0) && plot["series"][1]["last"] == json!(1.0)
    })
    .await;
    assert_eq!(dev.process.err.with("the demo cannot"), [""; 0]);
}
