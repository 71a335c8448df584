//! The settings and the rules that a user would write for each part of the world.

use std::fmt::Write as _;
use std::net::SocketAddr;

use outpost_twin_core::disturbance::Disturbance;
use outpost_twin_core::names::{self, SINK, SITE};
use outpost_twin_core::part::Part;
use outpost_twin_core::plan::{Layout, Plan};
use outpost_twin_core::time::{MINUTE, Ms, SECOND};
use outpost_twin_core::world::{HOLD, PERIOD, SILENCE, WINDOW, World};
use serde_json::{Value, json};

use crate::plant;

/// The place where a rule runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    /// The node with the Modbus units.
    Plant,
    /// Each node with devices.
    Site,
    Cloud,
}

/// For each node that has devices.
pub fn access_and_watches(world: &World) -> String {
    let mut text = String::new();
    for (role, filter) in [("device", format!("{SITE}/#")), ("panel", "hw/#".to_owned())] {
        let rule = format!("effect = 'allow'\nwho = 'role:{role}'\nfilter = '{filter}'");
        let _ = writeln!(text, "[[security.acl]]\n{rule}");
    }
    let mut watch =
        |client: &str, key: &str| _ = writeln!(text, "[[watch]]\nclient = '{client}'\n{key}");
    // The counter rests between its windows.
    watch(names::COUNTER, "silent_after_s = 0");
    if world.has(Part::Alarms) {
        watch(names::DOOR, &format!("silent_after_s = {}", SILENCE / SECOND));
        for name in names::PRESSURES {
            watch(name, &format!("checks.dry = 'reported.v >= 1 HOLD {}s'", HOLD / SECOND));
        }
    }
    text
}

/// The default pause between two attempts is longer than the judge's delay after a fault.
pub fn sink(server: SocketAddr) -> String {
    format!(
        "[[sink]]\nname = '{SINK}'\nkind = 'webhook'\nurl = 'http://{server}/'\nbody = 'lines'\n\
         topics = ['{SITE}/dev/#', '{SITE}/out/#', '{}']\nretry_max_s = 5\n",
        names::ALARMS
    )
}

pub fn hardware(world: &World, gateway: SocketAddr) -> String {
    let mut text = String::new();
    let mut unit = |name: &str, id: u8, interval: Ms, registers: &[(&str, u16)]| {
        let _ = writeln!(
            text,
            "[[hardware.device]]\nname = '{name}'\ndriver = 'modbus'\nport = 'tcp://{gateway}'\n\
             address = {id}\ninterval_ms = {interval}"
        );
        if id == plant::METER {
            // A heartbeat would repeat a value, with the time of the heartbeat.
            text += "timestamps = true\nheartbeat_s = 0\n";
        }
        if id == plant::PUMP && is_pump_held(world) {
            text += "safe = { run = 0 }\n";
        }
        for (name, address) in registers {
            let access = match *name {
                "run" | "heater" => ", writable = true",
                // These registers count a pulse, and read as 0.
                "minute" | "day" | "by_poll" | "by_value" => ", write_only = true",
                _ => "",
            };
            let register = format!("{{ address = {address}{access} }}");
            let _ = writeln!(text, "settings.registers.{name} = {register}");
        }
    };
    if world.has(Part::Polls) {
        unit("meter", plant::METER, PERIOD, &[("second", 0)]);
    }
    if world.has(Part::WiredHolds) {
        unit("gauge", plant::GAUGE, PERIOD, &[("bar", 0), ("by_poll", 1), ("by_value", 2)]);
    }
    if world.has(Part::Ticks) {
        unit("doser", plant::DOSER, MINUTE, &[("minute", 0), ("day", 1)]);
    }
    if has_pump(world) {
        unit("valve", plant::VALVE, SECOND, &[("open", 0)]);
        unit("pump", plant::PUMP, SECOND, &[("demand", 0), ("run", 1)]);
        unit("tank", plant::TANK, SECOND, &[("level", 0)]);
    }
    if world.has(Part::Probe) {
        unit("boiler", plant::BOILER, SECOND, &[("temperature", 0), ("heater", 10)]);
    }
    if world.has(Part::Means) {
        unit("press", plant::PRESS, SECOND, &[("power", 0)]);
    }
    if world.has(Part::Relay) {
        unit("oven", plant::OVEN, SECOND, &[("temperature", 0)]);
        text +=
            "[[hardware.device]]\nname = 'fan'\ndriver = 'relay'\nboard = 'simulated'\nline = 17\n";
    }
    text
}

/// Each rule with its name, in the form of the HTTP API.
pub fn rules(world: &World, plan: &Plan) -> Vec<(&'static str, Value)> {
    let mut rules = Rules { plan, all: Vec::new() };
    let readings = |device| names::readings_of(device);
    let minutes = WINDOW / MINUTE;
    // Each topic of the ballast is a key, although one client sends all. Its windows have no result.
    let with_ballast = |sql| if plan.disturbance == Disturbance::Ballast { sql } else { "" };
    let filter = format!(", '{}'", names::ballast_of("+"));
    let [ballast, over, having] =
        [&filter, " OVER (PARTITION BY topic())", " HAVING max(n) > 0"].map(with_ballast);
    if world.has(Part::Polls) {
        let sql = r#"SELECT * FROM "$events/device_poll/meter""#;
        rules.report(names::RULE_POLLS, Place::Plant, sql);
        rules.report(names::RULE_VALUES, Place::Plant, "SELECT * FROM 'hw/meter/second'");
    }
    if world.has(Part::Windows) {
        let sql = format!(
            "SELECT count(*) AS readings, sum(v) AS total, min(n) AS oldest, max(n) AS newest, \
             window_end() AS ends FROM '{}'{ballast} \
             GROUP BY topic(3), TUMBLINGWINDOW(mi, {minutes}){having}",
            readings(names::COUNTER)
        );
        rules.report(names::RULES_OF_WINDOWS[0], Place::Site, &sql);
        rules.report(names::RULES_OF_WINDOWS[1], Place::Cloud, &sql);
    }
    if world.has(Part::Holds) {
        let held = format!("debounce(v < 1, {}){over}", HOLD / SECOND);
        let [inlet, outlet] = names::PRESSURES.map(readings);
        let sql = format!(
            "SELECT topic(3) AS device, n FROM '{inlet}', '{outlet}'{ballast} \
             WHERE {held} AND changed({held}){over}"
        );
        rules.report(names::RULE_HOLD, Place::Site, &sql);
    }
    if world.has(Part::WiredHolds) {
        let inputs = [("$events/device_poll/gauge", "values.bar"), ("hw/gauge/bar", "payload")];
        for ((rule, register), (topic, bar)) in names::WIRED_HOLDS.into_iter().zip(inputs) {
            let held = format!("debounce({bar} < 1, {})", HOLD / SECOND);
            let sql =
                format!(r#"SELECT 1 AS command FROM "{topic}" WHERE {held} AND changed({held})"#);
            rules.switch(rule, Place::Plant, register, &sql);
        }
    }
    if world.has(Part::Ticks) {
        let sql = |period| format!("SELECT 1 AS command FROM '$timer/{period}'");
        rules.switch(names::RULE_MINUTE, Place::Site, names::DOSE_MINUTE, &sql("1m"));
        rules.switch(names::RULE_DAY, Place::Site, names::DOSE_DAY, &sql("1d"));
    }
    if world.has(Part::Relay) {
        let sql = r#"SELECT CASE WHEN values.temperature > 80 THEN 'on' ELSE 'off' END AS command
            FROM "$events/device_poll/oven" WHERE changed(values.temperature > 80)"#;
        rules.switch(names::RULE_FAN, Place::Plant, names::FAN, sql);
    }
    if has_pump(world) && is_pump_held(world) {
        let sql = r#"SELECT VALUE CASE WHEN wired('valve/open') = 0 OR wired('tank/level') > 90 THEN 0
            WHEN wired('pump/demand') = 1 THEN 1 END FROM "$timer/1s""#;
        rules.add(names::RULE_START, Place::Plant, sql, &json!({"hold": {"output": names::PUMP}}));
    } else if has_pump(world) {
        let sql = r#"SELECT 1 AS command FROM "$events/device_poll/pump"
            WHERE values.demand = 1 AND shadow('site:valve').reported.open = 1"#;
        rules.switch(names::RULE_START, Place::Plant, names::PUMP, sql);
        let sql = r#"SELECT 0 AS command FROM "$events/device_poll/tank"
            WHERE values.level > 90 AND changed(values.level > 90)"#;
        rules.switch(names::RULE_STOP, Place::Plant, names::PUMP, sql);
    }
    if world.has(Part::Probe) {
        let sql = r#"SELECT CASE WHEN payload > 60 THEN 0 ELSE 1 END AS command
            FROM "hw/boiler/temperature""#;
        rules.switch(names::RULE_HEAT, Place::Plant, names::HEATER, sql);
    }
    if world.has(Part::Means) {
        let sql = format!(
            r#"SELECT avg(float(payload)) AS mean, window_end() AS ends FROM "hw/press/power"
            GROUP BY TUMBLINGWINDOW(mi, {minutes})"#
        );
        rules.report(names::RULE_MEAN, Place::Plant, &sql);
    }
    rules.all
}

struct Rules<'a> {
    plan: &'a Plan,
    all: Vec<(&'static str, Value)>,
}

impl Rules<'_> {
    /// A rule whose results go to the sink.
    fn report(&mut self, name: &'static str, place: Place, sql: &str) {
        self.add(name, place, sql, &json!({"publish": {"topic": names::results_of(name)}}));
    }

    /// A rule that writes its `command` to an output.
    fn switch(&mut self, name: &'static str, place: Place, output: &str, sql: &str) {
        let publish = json!({"topic": format!("hw/{output}/set"), "payload": "${command}"});
        self.add(name, place, sql, &json!({"publish": publish}));
    }

    fn add(&mut self, name: &'static str, place: Place, sql: &str, action: &Value) {
        let dialect = if sql.contains("FROM \"") { "emqx" } else { "aws" };
        let mut rule = json!({"sql": sql, "dialect": dialect, "actions": [action]});
        match (self.plan.layout, place) {
            (Layout::Leaf, Place::Plant | Place::Site) => rule["sites"] = json!([SITE]),
            (Layout::Members, Place::Plant) => rule["nodes"] = json!([SITE]),
            _ if self.plan.disturbance == Disturbance::Once => rule["once"] = json!(true),
            _ => {}
        }
        self.all.push((name, rule));
    }
}

/// Each second seed holds the pump. The others start and stop it with single commands.
fn is_pump_held(world: &World) -> bool {
    world.seed % 2 == 1
}

fn has_pump(world: &World) -> bool {
    world.has(Part::Interlock) || world.has(Part::Tank)
}
