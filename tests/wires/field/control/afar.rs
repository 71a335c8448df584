//! Wired devices at members and sites.

use serde_json::json;

use super::unit::{LEVEL, OPEN, RUN, Unit};
use super::{FILL, SAFE, add, holder, lists, put, sender};
use crate::clusters::site_care::add_sections;
use crate::rules::reaches;
use crate::support::api::run;
use crate::support::client::{Client, Options};
use crate::support::leaves::{Fleet, Stopped};
use crate::support::until;

#[e2e]
async fn one_command_reaches_one_unit_if_two_members_use_one_name() {
    let units = [Unit::start().await, Unit::start().await];
    let fleet = Fleet::start().await;
    let mut members = Vec::new();
    for (name, unit) in ["north", "south"].into_iter().zip(&units) {
        let mut config = fleet.member_config(name);
        add_sections(&mut config, &unit.device(""));
        members.push(Stopped(config).start().await);
    }
    lists(members[0].http(), "topics of plc", "south has a device on hw/plc too").await;
    lists(members[1].http(), "topics of plc", "north has a device on hw/plc too").await;
    let mut third = Client::connect(fleet.hub.mqtt(), Options::v5("third")).await;
    for (number, member) in members.iter().enumerate() {
        let client = Client::connect(member.mqtt(), Options::v5(&format!("panel-{number}"))).await;
        client.publish("hw/plc/run/set", &(number + 1).to_string(), 1).await;
        units[number].runs(number as u16 + 1).await;
    }
    third.publish("hw/plc/run/set", "7", 1).await;
    for member in &members {
        lists(member.http(), "output plc/run", "has a device with the same topics").await;
    }
    assert_eq!(units.each_ref().map(|unit| unit.state().writes.clone()), [[1], [2]]);
    third.subscribe("hw/plc/run", 1).await;
    third.subscribe("end", 1).await;
    third.expect_only_own("end").await;
}

#[e2e]
async fn a_site_is_commissioned_from_the_cloud() {
    let unit = Unit::start().await;
    unit.set(OPEN, 1);
    unit.set(LEVEL, 17);
    let fleet = Fleet::start().await;
    let _site = fleet.leaf_with("hall", json!({}), |it| add_sections(it, &unit.device(SAFE))).await;
    let api = fleet.hub.http();
    let at_site = |sql: &str| {
        let mut rule = holder(sql);
        rule["sites"] = json!(["hall"]);
        rule
    };
    let shows = async |line: &str, words: &str| {
        until(words, async || run(api, line).await.stdout.contains(words)).await;
    };
    shows("modbus read plc 10 --type u16 --site hall", "17").await;
    let refused = put(api, "fill", &at_site(&FILL.replace("open", "shut"))).await;
    assert!(refused.1.to_string().contains("at hall, it cannot read plc/shut"), "{refused:?}");
    add(api, "fill", &at_site(FILL)).await;
    shows("hardware ls --site hall", "plc/run 1, held by fill").await;
    unit.set(RUN, 0);
    shows("hardware ls --site hall", "plc/run 0, is in hand").await;
    shows("hardware auto plc/run --site hall", "follows its rule again").await;
    unit.runs(1).await;
}

#[e2e]
async fn the_rules_of_a_site_see_its_hub_go_and_return() {
    let unit = Unit::start().await;
    let fleet = Fleet::start().await;
    let site = fleet.leaf_with("hall", json!({}), |it| add_sections(it, &unit.device(""))).await;
    for (rule, value) in [("node_down", 1), ("node_up", 2)] {
        let sql = format!(r#"SELECT {value} AS v FROM "$events/{rule}" WHERE name = 'cloud-1'"#);
        add(site.http(), rule, &sender(&sql, "hw/plc/run/set")).await;
    }
    let _fleet = Box::pin(fleet.without_hub(unit.runs(1))).await;
    unit.runs(2).await;
    reaches(site.http(), "node_down", "/counts/fired", 1).await;
}
