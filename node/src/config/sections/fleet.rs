//! The keys of `[fleet]` and `[[watch]]`.

use serde_json::{Map, Value};

use crate::config::schema::Rule::Range;
use crate::config::schema::{choice, section};

const LOST_AFTER_S: u32 = 60;
const SITE_ALARM_AFTER_S: u32 = 300;

section! {
    /// The health of devices.
    pub struct Fleet {
        /// Seconds after which a steady device with a broken connection is lost. Lower: a reboot raises an alarm.
        pub lost_after_s: u32 = LOST_AFTER_S, if Range(1, 604_800);
        /// Seconds for which a leaf is away, or any node has a problem, before its alarm. Times with only short recoveries between them add up. Lower: a short outage of a mobile link raises an alarm. Left out: 300, or
        /// `fleet.lost_after_s` if that is below 60 or above 300.
        pub site_alarm_after_s: Option<u32> = None, if Range(1, 604_800);
        /// A device that has once held a connection for so many seconds is steady. Lower: devices that sleep without a
        /// DISCONNECT raise alarms.
        pub steady_after_s: u32 = 600, if Range(1, 604_800);
        /// The default limit of silence in seconds, for a device that has no configured, described or learned one. Lower: a device that
        /// reports once a day raises alarms.
        pub silent_after_s: u32 = 90_000, if Range(2, 31_622_400);
        /// The shortest limit of silence that the node learns, in seconds. Lower: a short pause of a fast sender raises an alarm.
        pub silent_after_s_min: u32 = 60, if Range(2, 604_800);
        /// A device is stuck when it has been reachable for so many seconds and has not applied a desired value.
        pub stuck_after_s: u32 = 900, if Range(1, 2_592_000);
        /// Calm seconds after which a device no longer counts as flapping. After dropouts that raised an alarm, the wait is 6 to 36 times as long.
        pub flapping_calm_s: u32 = 600, if Range(1, 604_800);
        /// Seconds until the event of a lasting failure is repeated. Each further wait is four times as long.
        pub repeat_after_s: u32 = 300, if Range(1, 604_800);
        /// Repeats of that event before the node gives up.
        pub repeats: u8 = 3, if Range(0, 8);
        /// Seconds from the last repeat to the event with `gave_up`. So many seconds of health reset the count of repeats.
        pub give_up_after_s: u32 = 3_600, if Range(1, 2_592_000);
        /// Devices whose health this node keeps, in about 330 bytes each. Further ones are served without a health
        /// (`outpost_fleet_refused_total`).
        pub watched_max: usize = 250_000, if Range(0, 10_000_000);
        /// Memory for the newest values of all devices, and for the learned intervals of their topics. Above it, checks read only the
        /// newest message, and a device has one interval for all topics (`outpost_fleet_values_left_out_total`). The times and
        /// qualities of the values may take twice as much again, at 28 bytes a value, and 56 more for a temperature or a humidity.
        /// Left out: an eighth of `limits.memory_bytes_max`, and at least 32 MiB.
        pub values_bytes_max: Option<usize> = None, if Range(0, 4_000_000_000);
        /// What becomes of devices that describe themselves for Home Assistant, or by Tasmota's discovery or Sparkplug.
        /// `list`: they are listed and raise no events. `alarm`: they raise events like any other device.
        pub discovery: Discovery = Discovery::Alarm;
        /// Whether this node gets the health of other nodes' devices. `auto`: if the node has `cluster.advertise` or no seeds,
        /// or another node has dialled it.
        pub overview: Overview = Overview::Auto;
    }
}

impl Fleet {
    /// In seconds. A configuration that asks for quick alarms about devices gets them about sites too.
    pub(crate) fn site_alarm_after(&self) -> u32 {
        let is_usual = (LOST_AFTER_S..SITE_ALARM_AFTER_S).contains(&self.lost_after_s);
        self.site_alarm_after_s.unwrap_or(if is_usual {
            SITE_ALARM_AFTER_S
        } else {
            self.lost_after_s
        })
    }
}

section! {
    /// Makes clients or topics devices, and sets limits and checks. It has one of `topic`, `preset`, `role`, `client` and
    /// `title`.
    pub struct Watch {
        /// A topic filter in which the level `{name}` names a sensor behind a gateway, such as `zigbee2mqtt/{name}`.
        pub topic: Option<String> = None;
        /// The topics, values, units and battery of a known program or make. Beside it, `topic` replaces its usual topics.
        pub preset: Option<WatchPreset> = None;
        /// The devices with this role. Each client id of a user or token with this role becomes a device.
        pub role: Option<String> = None;
        /// The devices with such a name, where `*` stands for any characters. Each such client id becomes a device.
        pub client: Option<String> = None;
        /// The devices with such a title, where `*` stands for any characters. They raise events also with
        /// `fleet.discovery = "list"`.
        pub title: Option<String> = None;
        /// The device is down after so many seconds without a message. 0: never. Left out: the limit is learned, or is the default.
        pub silent_after_s: Option<u32> = None;
        /// Conditions in rule SQL on `reported` and `desired`, such as `{ battery = "reported.battery >= 15" }`. The device is
        /// degraded while one is false. The newest values of its messages count as its `reported`. With `HOLD 10m` at its end, a
        /// condition must be false for ten minutes, and with `CLEAR 30m` after that, it must be true for 30 minutes to end the alarm.
        /// `"off"` turns off the device's own check of that name, such as `leak`. A check named `stuck.PATH` takes `"after 2h"`, and
        /// one named `impossible.PATH` takes `"outside 0 to 250"`.
        pub checks: Map<String, Value> = Map::new();
        /// The severities of the alarms of its devices, such as `{ cold = "critical", battery = "info" }`. A key is the name of a check
        /// or a cause, where `*` stands for any characters. Left out: `critical` for smoke, gas, carbon monoxide, leaks and safety, and
        /// otherwise `warning`.
        pub severity: Option<Map<String, Value>> = None;
    }
}

choice! {
    /// Whether a node gets the health of other nodes' devices.
    pub enum Overview {
        /// If other nodes can dial it.
        #[default]
        Auto = "auto",
        /// Always.
        Yes = "yes",
        /// Never.
        No = "no",
    }
}

choice! {
    /// What becomes of devices that describe themselves.
    pub enum Discovery {
        /// Descriptions are ordinary messages.
        Off = "off",
        /// The devices are listed, and raise no events.
        List = "list",
        /// The devices raise events.
        #[default]
        Alarm = "alarm",
    }
}

choice! {
    /// A program or make whose topics and payloads the node knows.
    pub enum WatchPreset {
        /// Zigbee2MQTT without Home Assistant's discovery.
        #[default]
        Zigbee2Mqtt = "zigbee2mqtt",
        /// Shelly, of any generation.
        Shelly = "shelly",
        /// ChirpStack 4, with JSON.
        ChirpStack = "chirpstack",
        /// The Things Stack.
        Ttn = "ttn",
    }
}
