//! Entities at a leaf, and requests across its link.

use std::time::Duration;

use outpost::{AskError, Kind, Node};
use serde_json::json;

use super::{Counter, LIMIT, Order, file_of};
use crate::support::leaves::{Fleet, cluster};
use crate::support::relay::Front;
use crate::support::{http, until};

const AT_SITE: Kind<Counter> = Kind::keyed("pump", "cmd/site-7/{key}");
const IN_CLOUD: Kind<Counter> = Kind::keyed("twin", "site-7/{key}");

#[e2e]
async fn requests_cross_the_link_both_ways_and_the_site_decides_alone_in_a_cut() {
    let front = Front::bind().await;
    let fleet = Fleet::start_with(|config| cluster(config).advertise = Some(front.addr())).await;
    let relay = front.relay_to(fleet.hub.config.cluster.as_ref().unwrap().bind);
    let config = fleet.paste(&fleet.add("site-7", json!({})).await, "gateway").await.unwrap();
    let hub_config = fleet.hub.stop().await.0;
    let cloud =
        Node::builder().file(file_of(&hub_config)).entities(IN_CLOUD).start().await.unwrap();
    let site = Node::builder().file(file_of(&config)).entities(AT_SITE).start().await.unwrap();
    let status = async || http::get(site.http_address().unwrap(), "/api/v1/cluster").await.1;
    until("the link", async || status().await["members"][0]["linked"] == true).await;

    assert_eq!(site.client().ask(IN_CLOUD, "a", &Order::Add(1), LIMIT).await, Ok(1));
    assert_eq!(cloud.client().ask(AT_SITE, "a", &Order::Add(2), LIMIT).await, Ok(2));
    let rejected = Err(AskError::Rejected("not today".into()));
    assert_eq!(cloud.client().ask(AT_SITE, "a", &Order::Reject, LIMIT).await, rejected);

    relay.set_cut(true);
    let late = cloud.client().ask(AT_SITE, "a", &Order::Add(100), Duration::from_secs(1));
    let waiting = cloud.client().ask(AT_SITE, "a", &Order::Age, 2 * LIMIT);
    let cut = async {
        assert_eq!(late.await, Err(AskError::OutcomeUnknown));
        assert_eq!(site.client().ask(AT_SITE, "a", &Order::Add(3), LIMIT).await, Ok(5));
        until("the site misses the hub", async || status().await["members"][0]["linked"] == false)
            .await;
        relay.set_cut(false);
    };
    let (age_ms, ()) = tokio::join!(waiting, cut);
    assert!(age_ms.clone().is_ok_and(|ms| ms >= 1_000), "{age_ms:?}");
    assert_eq!(cloud.client().ask(AT_SITE, "a", &Order::Add(0), LIMIT).await, Ok(5));
    site.stop().await;
    cloud.stop().await;
}
