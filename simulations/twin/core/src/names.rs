//! The names of devices, rules and registers, which the installation and the judge share.

/// The node with the devices. Topics and devices begin with this name, so that they are in the share of a leaf.
pub const SITE: &str = "site";
pub const SINK: &str = "archive";

pub const PRESSURES: [&str; 2] = ["site-inlet", "site-outlet"];
pub const DOOR: &str = "site-door";
pub const MOTE: &str = "site-mote";
pub const COUNTER: &str = "site-counter";
pub const PLUG: &str = "site-plug";
pub const LAMP: &str = "site-lamp";
pub const MOTOR: &str = "site-motor";
pub const PANEL: &str = "site-panel";
/// A target of the job, a target that is never switched on, and a device that is added after the job.
pub const WORKERS: [&str; 3] = ["site-worker", "site-shelved", "site-latecomer"];
/// The gateway that publishes the other keys of a run with ballast.
pub const BALLAST: &str = "site-ballast";

pub const RULE_POLLS: &str = "copy-polls";
pub const RULE_VALUES: &str = "copy-values";
/// The same window at the site and in the cloud.
pub const RULES_OF_WINDOWS: [&str; 2] = ["count-at-site", "count-in-cloud"];
pub const RULE_HOLD: &str = "dry-run";
/// The same hold time on the records of polls and on the published value, each with the register that it writes.
pub const WIRED_HOLDS: [(&str, &str); 2] =
    [("trip-by-poll", "gauge/by_poll"), ("trip-by-value", "gauge/by_value")];
pub const RULE_MINUTE: &str = "dose-each-minute";
pub const RULE_DAY: &str = "dose-each-day";
pub const RULE_FAN: &str = "cool-oven";
pub const RULE_START: &str = "start-pump";
pub const RULE_STOP: &str = "stop-pump";
pub const RULE_HEAT: &str = "heat-boiler";
pub const RULE_MEAN: &str = "mean-power";

/// Each read of the meter, whose register holds the true second.
pub const METER: &str = "meter/second";
pub const DOSE_MINUTE: &str = "doser/minute";
pub const DOSE_DAY: &str = "doser/day";
pub const FAN: &str = "fan/state";
pub const PUMP: &str = "pump/run";
pub const OVERFLOW: &str = "tank/overflow";
pub const HEATER: &str = "boiler/heater";

pub const ALARMS: &str = "$events/device_alarm";

pub fn readings_of(device: &str) -> String {
    format!("{SITE}/dev/{device}/data")
}

pub fn presence_of(device: &str) -> String {
    format!("{SITE}/dev/{device}/status")
}

/// The sink does not take these topics.
pub fn ballast_of(key: &str) -> String {
    format!("{SITE}/ballast/{key}")
}

pub fn results_of(rule: &str) -> String {
    format!("{SITE}/out/{rule}")
}
