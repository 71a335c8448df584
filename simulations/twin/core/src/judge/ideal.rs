//! For tests: the record of a node that does everything right, and at once.

use serde_json::{Value, json};

use crate::names;
use crate::record::{Record, Row, Sent, Signal};
use crate::time::{MINUTE, Ms, SECOND};
use crate::world::{HOLD, PERIOD, Role, SILENCE, WINDOW, WORK_AT, World, cycle};

pub fn ideal(world: &World) -> Record {
    let mut record = Record::default();
    for device in &world.devices {
        for (at, value) in world.readings(device) {
            let payload = json!({"n": at / SECOND, "v": value});
            record.rows.push(row(world, at, names::readings_of(device.name), payload));
            record.sent.push(Sent { device: device.name, at, is_acknowledged: true });
        }
    }
    record.exports = vec![record.rows.clone(); 2];
    record.rows.push(row(world, 0, names::presence_of(names::LAMP), json!("online")));
    record.rows.extend(results(world));
    record.rows.extend(waits(world));
    record.signals = signals(world);
    record
}

pub fn row(world: &World, at: Ms, topic: String, payload: Value) -> Row {
    let id = format!("{at} {topic} {payload}");
    Row { arrived: at, id, topic, payload, date: world.date(at), is_uncertain: false }
}

pub fn alarm(world: &World, device: &str, at: Ms, state: &str) -> Row {
    let was = if state == "ok" { "down" } else { "ok" };
    let date = world.date(at);
    let event =
        json!({"device": device, "state": state, "was": was, "since": date, "timestamp": date});
    row(world, at, names::ALARMS.to_owned(), event)
}

fn results(world: &World) -> Vec<Row> {
    let mut rows = Vec::new();
    let mut add = |at, rule, payload| rows.push(row(world, at, names::results_of(rule), payload));
    for at in world.span().every(PERIOD) {
        let date = world.date(at);
        add(at, names::RULE_POLLS, json!({"values": {"second": at / SECOND}, "timestamp": date}));
        add(at, names::RULE_VALUES, json!({"value": at / SECOND, "time_ms": date}));
    }
    for end in world.span().every(WINDOW).map(|start| start + WINDOW) {
        add(end, names::RULE_MEAN, json!({"mean": 19.9, "ends": world.date(end)}));
        let readings = world.with_role(Role::Counter).flat_map(|counter| world.readings(counter));
        let inside = readings.filter(|(at, _)| (end - WINDOW..end).contains(at));
        let values: Vec<_> = inside.map(|(_, value)| value).collect();
        let window = json!({
            "readings": values.len(),
            "total": values.iter().sum::<i64>(),
            "oldest": values.first(),
            "newest": values.last(),
            "ends": world.date(end),
        });
        names::RULES_OF_WINDOWS.into_iter().for_each(|rule| add(end, rule, window.clone()));
    }
    rows
}

/// Stops and alarms.
fn waits(world: &World) -> Vec<Row> {
    let mut rows = Vec::new();
    for device in &world.devices {
        let is_sensor = matches!(device.role, Role::Pressure | Role::Door);
        for episode in device.episodes.iter().filter(|it| is_sensor && it.length() > HOLD) {
            let first = device.next_turn(episode.from);
            rows.push(alarm(world, device.name, first + SILENCE - PERIOD, "down"));
            rows.push(alarm(world, device.name, device.next_turn(episode.until), "ok"));
            let at = device.next_turn(first + HOLD);
            let stop = json!({"device": device.name, "n": at / SECOND});
            rows.push(row(world, at, names::results_of(names::RULE_HOLD), stop));
        }
        let death = device.dies.filter(|at| *at > 0);
        rows.extend(death.map(|at| alarm(world, device.name, at + MINUTE, "down")));
    }
    rows
}

fn signals(world: &World) -> Vec<Signal> {
    let mut signals = Vec::new();
    let mut add = |at, name, value| signals.push(Signal { at, name, value });
    world.span().every(PERIOD).for_each(|at| add(at, names::METER, at / SECOND));
    world.span().every(MINUTE).for_each(|at| add(at, names::DOSE_MINUTE, 1));
    add(world.midnight, names::DOSE_DAY, 1);
    for episode in world.gauge_episodes().iter().filter(|it| it.length() > HOLD) {
        names::WIRED_HOLDS.iter().for_each(|(_, register)| add(episode.from + HOLD, register, 1));
    }
    for hot in world.in_each_cycle(cycle::OVEN_HOT) {
        add(hot.from, names::FAN, 1);
        add(hot.until, names::FAN, 0);
    }
    world.in_each_cycle(cycle::DEMAND).for_each(|demand| add(demand.from, names::PUMP, 1));
    add(0, names::HEATER, 1);
    world.orders().iter().for_each(|order| add(order.at, names::MOTOR, order.speed));
    add(WORK_AT, names::WORKERS[0], 1);
    signals
}
