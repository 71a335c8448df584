//! Devices by name, whatever they speak, with their health.

use std::collections::BTreeMap;

use serde_json::Value;

use super::devices::{DeviceInfo, Removal};
use crate::AnyFile;

routes! {
    "Health of devices";
    /// List the devices with their health, the worst first.
    /// A node, a bus or a gateway is in the list while it is not ok.
    ListThings = GET "/api/v1/things" for Viewer {
        query: ThingsQuery,
        answer: ThingPage,
        errors: [501],
    }
    /// Download the devices as CSV for a spreadsheet.
    ExportThings = GET "/api/v1/things.csv" for Viewer {
        query: ThingsExport,
        answer: AnyFile,
        errors: [501],
    }
    /// List the failures and recoveries of all devices within the last day, and older failures that last. The newest first.
    ListAlarms = GET "/api/v1/alarms" for Viewer {
        query: AlarmsQuery,
        answer: Alarms,
    }
    /// List the alarms that have ended in the last 90 days, the last end first.
    ListEndedAlarms = GET "/api/v1/alarms/ended" for Viewer {
        query: EndedAlarmsQuery,
        answer: EndedAlarms,
    }
    /// Acknowledge the open alarms of devices, until each alarm ends or gets worse.
    AcknowledgeThings = POST "/api/v1/things/acknowledge" for Operator {
        body: ThingAcknowledgement,
        answer: ThingsChanged,
        errors: [404, 409, 501],
    }
    /// List the watches of the configuration file, and the stored ones.
    ListWatches = GET "/api/v1/watches" for Viewer {
        answer: Watches,
    }
    /// Store a watch for all members, or for this leaf.
    PutWatch = PUT "/api/v1/watches/{name}" for Admin {
        headers: ["If-None-Match"],
        body: WatchDefinition,
        answer: Watches,
        errors: [409, 412],
    }
    /// Remove a stored watch.
    RemoveWatch = DELETE "/api/v1/watches/{name}" for Admin {
        answer: Removal,
        errors: [404],
    }
    /// Name the owner of retained descriptions that this node has not seen being published.
    AdoptDescriptions = POST "/api/v1/descriptions/adopt" for Admin {
        body: Adoption,
        answer: Adopted,
        errors: [409],
    }
    /// Show a device or a parent: its verdict, the remedy, and what has happened.
    ShowThing = GET "/api/v1/things/{name}" for Viewer {
        answer: ThingDetail,
        errors: [404],
    }
    /// Show a device whose name a proxy would change in a path.
    GetThing = GET "/api/v1/thing" for Viewer {
        query: ThingQuery,
        answer: ThingDetail,
        errors: [404],
    }
    /// Pause the alarms of devices or of single checks. The pause of a site includes its devices.
    PauseThings = POST "/api/v1/things/pause" for Operator {
        body: ThingPause,
        answer: ThingsChanged,
        errors: [404, 409, 501],
    }
    /// End the pause of devices.
    ResumeThings = POST "/api/v1/things/resume" for Operator {
        body: ThingResume,
        answer: ThingsChanged,
        errors: [404, 409, 501],
    }
    /// Set or remove labels of devices.
    LabelThings = POST "/api/v1/things/label" for Operator {
        body: ThingLabels,
        answer: ThingsChanged,
        errors: [404, 409, 501],
    }
    /// Make client ids devices, or set the limit of silence of devices.
    WatchThings = POST "/api/v1/things/watch" for Operator {
        body: ThingWatch,
        answer: ThingsChanged,
        errors: [409, 501],
    }
    /// Drop the labels, the pause, the limit and all that was learned about devices.
    ForgetThings = POST "/api/v1/things/forget" for Operator {
        body: ThingSelection,
        answer: ThingsChanged,
        errors: [404, 409, 501],
    }
}

queries! {
    pub struct ThingsQuery {
        /// A condition in rule SQL, such as `health <> 'ok' AND reported.battery < 20`.
        #[serde(rename = "where")]
        pub condition: Option<String>,
        /// Words, in any case. Each is a part of the name, of the title or of a label's value.
        pub search: Option<String>,
        /// Only the devices of this node, bus or gateway.
        pub parent: Option<String>,
        /// `health`, `title`, `last_message`, `node` or `firmware`. A leading `-` reverses the order. Left out: `health`.
        pub sort: Option<String>,
        /// Show an unreachable parent in place of its devices.
        pub fold: Option<bool>,
        /// `next` of the page before.
        pub after: Option<String>,
        /// Rows on the page. Left out: 100.
        #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 1000))]
        pub limit: Option<usize>,
    }

    pub struct ThingsExport {
        /// A condition in rule SQL.
        #[serde(rename = "where")]
        pub condition: Option<String>,
        pub search: Option<String>,
        pub parent: Option<String>,
        pub sort: Option<String>,
    }

    pub struct AlarmsQuery {
        /// Only the alarms of the device with this name or title.
        pub name: Option<String>,
        /// Only the alarms of this site or member, and of its devices.
        pub site: Option<String>,
    }

    pub struct EndedAlarmsQuery {
        /// Only the alarms of the device with this name or title.
        pub name: Option<String>,
        /// Only the alarms of this site or member, and of its devices.
        pub site: Option<String>,
        /// `next` of the page before.
        pub after: Option<String>,
        /// Events on the page, each of which has ended the alarms of one device. Left out: 100.
        #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 200))]
        pub limit: Option<usize>,
    }

    pub struct ThingQuery {
        pub name: String,
    }
}

requests! {
    /// Either `names` or `where`.
    pub struct ThingSelection {
        pub names: Option<Vec<String>>,
        /// A condition in rule SQL.
        #[serde(rename = "where")]
        pub condition: Option<String>,
    }

    pub struct ThingPause {
        pub names: Option<Vec<String>>,
        /// A condition in rule SQL, in place of `names`.
        #[serde(rename = "where")]
        pub condition: Option<String>,
        /// Only these checks. Left out: all alarms but those of the checks `smoke`, `gas`, `carbon_monoxide` and `leak`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub checks: Option<Vec<String>>,
        /// Left out: until the devices are resumed.
        pub for_s: Option<u64>,
        pub reason: Option<String>,
    }

    pub struct ThingResume {
        pub names: Option<Vec<String>>,
        /// A condition in rule SQL, in place of `names`.
        #[serde(rename = "where")]
        pub condition: Option<String>,
        /// Only the pauses of these checks. Left out: all pauses.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub checks: Option<Vec<String>>,
    }

    pub struct ThingAcknowledgement {
        pub names: Option<Vec<String>>,
        /// A condition in rule SQL, in place of `names`.
        #[serde(rename = "where")]
        pub condition: Option<String>,
        /// Only the alarm with this name. Left out: all open alarms.
        pub alarm: Option<String>,
    }

    pub struct ThingLabels {
        pub names: Option<Vec<String>>,
        /// A condition in rule SQL, in place of `names`.
        #[serde(rename = "where")]
        pub condition: Option<String>,
        /// Null removes a label. Other labels stay.
        pub labels: BTreeMap<String, Option<String>>,
    }

    pub struct ThingWatch {
        pub names: Option<Vec<String>>,
        /// A condition in rule SQL, in place of `names`.
        #[serde(rename = "where")]
        pub condition: Option<String>,
        /// The device is down after so many seconds without a message. 0: never. Left out: the limit is learned.
        pub silent_after_s: Option<u32>,
    }

    /// The keys of a `[[watch]]` in the configuration.
    pub struct WatchDefinition {
        pub topic: Option<String>,
        /// `zigbee2mqtt`, `shelly`, `chirpstack` or `ttn`.
        pub preset: Option<String>,
        pub role: Option<String>,
        pub client: Option<String>,
        pub title: Option<String>,
        pub silent_after_s: Option<u32>,
        /// A condition in rule SQL for each name.
        #[serde(default)]
        pub checks: BTreeMap<String, String>,
        /// `critical`, `warning` or `info` for the name of a check or of a cause.
        pub severity: Option<BTreeMap<String, String>>,
    }

    pub struct Adoption {
        /// A topic filter, such as `homeassistant/#`.
        pub filter: String,
        /// A user or a device, `anonymous`, or `$bridge/NAME`.
        pub login: String,
    }
}

answers! {
    pub struct ThingPage {
        /// The node that answers.
        pub node: String,
        /// That node's date, against which the times of the devices have their ages.
        pub now_ms: Option<u64>,
        /// No trusted clock has confirmed that date, so all times may be wrong.
        pub time_uncertain: bool,
        /// All devices.
        pub total: u64,
        /// The devices that the query selects.
        pub matched: u64,
        /// All devices by their health.
        pub counts: HealthCounts,
        /// The devices that count as `ok`, although their death would not be noticed.
        pub unsupervised: u64,
        /// The nodes, buses and gateways that are `down`. They are not among `counts`.
        pub parents_down: u64,
        /// The devices whose health has changed in the last hour.
        pub new_this_hour: HealthCounts,
        /// The nodes that judge devices.
        pub nodes: Vec<String>,
        /// The nodes, buses and gateways whose outage makes devices unknown.
        pub unreachable: Vec<String>,
        /// Sentences about descriptions that this node has refused, or whose owner it does not know.
        pub notes: Vec<String>,
        pub things: Vec<Thing>,
        /// `after` for the next page. Null: this page is the last one.
        pub next: Option<String>,
    }

    pub struct HealthCounts {
        pub down: u64,
        pub degraded: u64,
        pub unknown: u64,
        pub ok: u64,
        pub paused: u64,
    }

    /// Times are milliseconds since 1970.
    pub struct Thing {
        pub name: String,
        /// The name that the device has given itself. It may change, and need not be unique.
        pub title: Option<String>,
        /// `device`, or one of the parents `node`, `bus` and `gateway`.
        pub kind: String,
        /// `mqtt`, `mqtt-sn`, `coap`, `lwm2m`, `heartbeat`, `http`, `hardware`, `shadow`, or `topic` behind a gateway.
        pub protocol: Option<String>,
        /// `down`, `degraded`, `unknown`, `ok` or `paused`.
        pub health: String,
        /// Such as `lost`, `silent`, `flapping` or `stuck`. Null for `ok`.
        pub cause: Option<String>,
        /// The cause as a sentence.
        pub text: String,
        pub since_ms: u64,
        pub last_message_ms: Option<u64>,
        pub connected: bool,
        /// The node that judges the device.
        pub node: Option<String>,
        pub parent: Option<String>,
        /// The last known health, while a parent is unreachable.
        pub was: Option<String>,
        /// The devices that this row stands for.
        pub folded: u64,
        /// The repeats of its alarm.
        pub attempt: u8,
        pub gave_up: bool,
        pub paused_until_ms: Option<u64>,
        /// The names of the checks that are paused singly. `blind_spots` has the end and the reason of each pause.
        pub paused_checks: Vec<String>,
        pub roles: Vec<String>,
        pub labels: BTreeMap<String, String>,
        pub firmware: Option<String>,
        /// Its death would not be noticed. A limit of silence changes that.
        pub unsupervised: bool,
        /// A sentence for each kind of failure that would not be noticed, such as that of a check without values.
        pub blind_spots: Vec<String>,
        /// The names of the checks that fail.
        pub checks: Vec<String>,
        /// The worst health in each of the last 48 half hours: `o` ok, `d` degraded, `x` down, `u` none of these.
        pub day: String,
        /// The number or flag that says most about the device.
        pub value: Option<ThingValue>,
    }

    pub struct ThingValue {
        /// The dotted path below `reported`.
        pub name: String,
        /// The last good value, or null. A described measurement that has expired or keeps failing is `unavailable`.
        pub value: Value,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub title: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub unit: Option<String>,
        /// `good`, `stale` or `failed`. Only a good value is current.
        pub quality: String,
        /// When the last good value came, in milliseconds since 1970. Null: the time is unknown.
        pub time_ms: Option<u64>,
        /// Why the value is not good.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub cause: Option<String>,
        /// The last good value, where `value` is `unavailable`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub last_value: Option<Value>,
        /// The last good state of a described flag, by its `payload_on`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub on: Option<bool>,
        /// That state in the words of its class, such as `closed`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub state: Option<String>,
    }

    pub struct ThingReading {
        #[serde(flatten)]
        pub value: ThingValue,
        /// The value is about the device itself, as its signal is.
        pub diagnostic: bool,
        /// For a described value: the topic filter and the field of its series in the history.
        pub topic: Option<String>,
        pub field: Option<String>,
    }

    pub struct Alarms {
        pub alarms: Vec<AlarmEntry>,
        /// Further alarms are left out.
        pub more: bool,
        /// The number of open alarms, with those that are left out.
        pub open: u64,
    }

    pub struct EndedAlarms {
        pub alarms: Vec<AlarmEntry>,
        /// `after` for the next page. Null: this page is the last one.
        pub next: Option<String>,
        /// The members that have not answered. The alarms that they have ended are missing.
        pub missing: Vec<String>,
    }

    pub struct AlarmEntry {
        pub name: String,
        pub title: Option<String>,
        pub node: Option<String>,
        /// This failure still lasts.
        pub open: bool,
        /// The name of the check, or else the cause.
        pub alarm: String,
        /// `critical`, `warning` or `info`.
        pub severity: String,
        /// The site or member at which the device is.
        pub site: String,
        pub labels: BTreeMap<String, String>,
        pub began_ms: u64,
        pub ended_ms: Option<u64>,
        pub acknowledged_by: Option<String>,
        pub acknowledged_ms: Option<u64>,
        #[serde(flatten)]
        pub event: ThingEvent,
    }

    pub struct Watches {
        pub watches: Vec<WatchEntry>,
        /// `fleet.discovery` at this node: `off`, `list` or `alarm`.
        pub discovery: String,
        /// The devices that have described themselves to this node.
        pub described: u64,
    }

    pub struct WatchEntry {
        /// Null for a watch of the configuration file.
        pub name: Option<String>,
        pub watch: WatchDefinition,
        /// The devices that it applies to.
        pub devices: u64,
    }

    pub struct Adopted {
        /// Descriptions that have this owner now. A device may have many.
        pub adopted: u64,
        pub refused: u64,
        /// The topic and the reason of the first refusals.
        pub reasons: Vec<String>,
    }

    pub struct ThingDetail {
        #[serde(flatten)]
        pub thing: Thing,
        /// The date of the node that judges the device, against which the other times have their ages.
        pub now_ms: Option<u64>,
        /// No trusted clock has confirmed that date, so all times may be wrong.
        pub time_uncertain: bool,
        /// The health as a whole sentence.
        pub verdict: String,
        /// The next step for an operator. Empty for `ok`.
        pub remedy: String,
        pub next_attempt_ms: Option<u64>,
        /// The last packet of any kind, also a ping.
        pub last_seen_ms: Option<u64>,
        /// The usual time between two messages.
        pub pace_s: Option<f64>,
        pub silent_after_s: Option<u64>,
        /// The origin of that limit: `configured`, `described`, `learned`, `heartbeat`, `driver` or `default`.
        pub limit: String,
        /// The device has once held a connection for long, so a broken one counts.
        pub steady: bool,
        /// Connections that have ended in the last ten minutes.
        pub breaks: u32,
        pub parent_health: Option<String>,
        pub parent_title: Option<String>,
        pub children: u32,
        /// The first children whose alarm has been repeated in vain.
        pub given_up: Vec<String>,
        /// The client ids of its connections.
        pub client_ids: Vec<String>,
        /// The topic filter of a sensor behind a gateway.
        pub topic: Option<String>,
        pub credential: Option<DeviceInfo>,
        pub has_shadow: bool,
        /// The desired values of its classic shadow that it has not applied.
        pub waiting: Vec<WaitingValue>,
        pub waiting_since_ms: Option<u64>,
        /// The newest values of its messages, the measurements first.
        pub readings: Vec<ThingReading>,
        pub facts: Vec<ThingFact>,
        /// The last changes of its health, and the repeats of its alarms. The newest first.
        pub events: Vec<ThingEvent>,
    }

    pub struct WaitingValue {
        pub key: String,
        pub desired: Value,
        pub reported: Value,
    }

    pub struct ThingFact {
        pub name: String,
        pub text: String,
    }

    pub struct ThingEvent {
        pub at_ms: u64,
        pub time_uncertain: bool,
        pub health: String,
        pub was: String,
        pub cause: Option<String>,
        pub text: String,
        pub attempt: u8,
        pub gave_up: bool,
    }

    pub struct ThingsChanged {
        pub changed: u64,
        /// The first hundred of these devices.
        pub names: Vec<String>,
    }
}

list_field!(ThingPage.things);

impl Thing {
    /// The headings of [`Thing::cells`].
    pub const COLUMNS: [&str; 14] = [
        "name",
        "kind",
        "health",
        "cause",
        "text",
        "since",
        "last_message",
        "node",
        "parent",
        "protocol",
        "firmware",
        "roles",
        "labels",
        "title",
    ];

    /// Its row in a spreadsheet. `time` writes a time.
    pub fn cells(&self, time: fn(u64) -> String) -> [String; 14] {
        let labels: Vec<_> =
            self.labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
        let optional = |text: &Option<String>| text.clone().unwrap_or_default();
        [
            self.name.clone(),
            self.kind.clone(),
            self.health.clone(),
            optional(&self.cause),
            self.text.clone(),
            time(self.since_ms),
            optional(&self.last_message_ms.map(time)),
            optional(&self.node),
            optional(&self.parent),
            optional(&self.protocol),
            optional(&self.firmware),
            self.roles.join(" "),
            labels.join(" "),
            optional(&self.title),
        ]
    }
}
