//! Rules in a cluster.

use serde_json::json;

use super::{add, listener, next_json, put, reaches, status};
use crate::clusters::messages::{Site, linked};
use crate::support::{http, until};

#[e2e]
async fn a_rule_reaches_all_nodes_fires_once_and_reads_shadows_while_the_cloud_is_away() {
    let site = Site::new();
    let cloud = site.start_behind_a_relay("cloud", &[]).await;
    let edge = site.start("edge", &[&cloud]).await;
    linked(&[&cloud, &edge]).await;
    let sql = "SELECT temp FROM 'plant/+' WHERE temp > shadow(topic(2)).desired.limit";
    add(cloud.http(), "hot", sql, "alarm").await;
    let everything =
        json!({ "sql": "SELECT temp FROM 'plant/+'", "nodes": ["cloud"], "cluster": true });
    assert_eq!(put(edge.http(), "all", &everything).await.0, 200);
    http::post(cloud.http(), "/things/p7/shadow", r#"{"state":{"desired":{"limit":30}}}"#).await;
    reaches(edge.http(), "hot", "/state", "running").await;
    reaches(edge.http(), "all", "/state", "elsewhere").await;
    until("the shadow is at the edge", async || {
        http::get(edge.http(), "/things/p7/shadow").await.0 == 200
    })
    .await;
    let mut client = listener(edge.mqtt(), "alarm").await;
    until("the cloud's rule reads the edge", async || {
        client.publish("plant/p7", r#"{"temp":0}"#, 1).await;
        status(cloud.http(), "all").await["counts"]["fired"].as_u64() > Some(0)
    })
    .await;

    cloud.set_cut(true);
    for temp in [29, 31] {
        client.publish("plant/p7", &json!({ "temp": temp }).to_string(), 1).await;
    }
    assert_eq!(next_json(&mut client).await, json!({ "temp": 31 }));
    add(edge.http(), "hot", "SELECT temp FROM 'plant/+' WHERE temp > 99", "alarm").await;
    cloud.set_cut(false);
    reaches(cloud.http(), "hot", "/version", 2).await;
    until("the cloud has the edge's messages", async || {
        let trace = http::get(cloud.http(), "/api/v1/rules/all/trace").await.1;
        trace.to_string().contains(r#"temp\":31"#)
    })
    .await;
    let counts = &status(cloud.http(), "hot").await["counts"];
    assert_eq!([&counts["fired"], &counts["filtered"]], [0, 0], "only the accepting node runs it");

    http::post(cloud.http(), "/api/v1/rules/hot/rollback", "").await;
    reaches(edge.http(), "hot", "/rule/sql", sql).await;
    http::ask(cloud.http(), "DELETE", "/api/v1/rules/hot", "").await;
    reaches(edge.http(), "hot", "/code", 404).await;
}
