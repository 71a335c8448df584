//! The history of chosen topics. Topics travel in the query, because proxies change paths.
//!
//! A time is a span before now (`90s`, `15m`, `6h`, `7d`), a date such as `2026-01-31T12:00:00Z`, or milliseconds since 1970.

use crate::AnyFile;

routes! {
    "History";
    /// Show the chosen topics and the size of this node's history.
    ShowHistory = GET "/api/v1/history" for Viewer {
        answer: HistoryStatus,
    }
    /// List the recorded messages of all nodes.
    /// The list can be the `messages` of a rule's test.
    ListRecorded = GET "/api/v1/history/messages" for Operator {
        query: RecordedQuery,
        answer: RecordedMessages,
        errors: [404],
    }
    /// Download the recorded messages as CSV for a spreadsheet.
    ExportRecorded = GET "/api/v1/history/csv" for Operator {
        query: ExportQuery,
        answer: AnyFile,
        errors: [404],
    }
    /// Plot the numbers in the recorded messages.
    /// A viewer names a device, and no topic.
    PlotHistory = GET "/api/v1/history/series" for Viewer {
        query: PlotQuery,
        answer: HistoryPlot,
        errors: [404],
    }
    /// List the fields that can be plotted.
    /// A viewer names a device, and no topic.
    ListHistoryFields = GET "/api/v1/history/fields" for Viewer {
        query: HistoryFieldsQuery,
        answer: HistoryFields,
        errors: [404],
    }
    /// Plot one series for each of several devices.
    PlotDevices = GET "/api/v1/history/overview" for Viewer {
        query: HistoryOverviewQuery,
        answer: HistoryOverview,
        errors: [404],
    }
    /// List the last message of each recorded topic.
    ListLastValues = GET "/api/v1/history/last" for Operator {
        query: LastValuesQuery,
        answer: LastValues,
        errors: [404],
    }
}

queries! {
    pub struct RecordedQuery {
        /// A topic filter. Left out: all recorded topics.
        pub topic: Option<String>,
        /// Only the messages that this device has sent, or whose topic has its name as a level.
        pub device: Option<String>,
        /// Like `6h`, `2026-01-31T12:00:00Z`, or milliseconds since 1970. Left out: a day before `until`.
        pub since: Option<String>,
        /// Left out: now.
        pub until: Option<String>,
        /// Ask only this node. Left out: all nodes.
        pub node: Option<String>,
        /// The `next` of the page before.
        pub after: Option<String>,
        /// Left out: 100. A page with long payloads has fewer messages.
        #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 10000))]
        pub limit: Option<usize>,
        /// `oldest` or `newest`: the first message. Left out: `oldest`.
        pub order: Option<String>,
    }

    pub struct ExportQuery {
        /// A topic filter. Left out: all recorded topics.
        pub topic: Option<String>,
        pub device: Option<String>,
        /// Like `6h`. Left out: a day before `until`.
        pub since: Option<String>,
        pub until: Option<String>,
        pub node: Option<String>,
        /// The columns, like `motor.temp`. Left out: the fields of the first messages.
        #[serde(default)]
        pub field: Vec<String>,
    }

    pub struct PlotQuery {
        /// A topic filter. Left out: all recorded topics.
        pub topic: Option<String>,
        pub device: Option<String>,
        /// Like `6h`. Left out: a day before `until`.
        pub since: Option<String>,
        pub until: Option<String>,
        pub node: Option<String>,
        /// Like `motor.temp` or `reported.speed`. Left out: all fields with numbers.
        #[serde(default)]
        pub field: Vec<String>,
        /// The steps into which the time is divided. Left out: 300.
        #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 1000))]
        pub points: Option<usize>,
    }

    pub struct HistoryFieldsQuery {
        /// A topic filter. Left out: all recorded topics.
        pub topic: Option<String>,
        pub device: Option<String>,
        /// Like `6h`. Left out: a day before `until`.
        pub since: Option<String>,
        pub until: Option<String>,
        pub node: Option<String>,
    }

    pub struct HistoryOverviewQuery {
        /// Up to 100 names.
        pub device: Vec<String>,
        /// Like `6h`. Left out: a day before `until`.
        pub since: Option<String>,
        pub until: Option<String>,
        pub node: Option<String>,
        /// Left out: 24.
        #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 120))]
        pub points: Option<usize>,
    }

    pub struct LastValuesQuery {
        /// A topic filter. Left out: all recorded topics.
        pub topic: Option<String>,
        pub device: Option<String>,
        pub node: Option<String>,
        /// The `next` of the page before.
        pub after: Option<String>,
        /// Left out: 100.
        #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 10000))]
        pub limit: Option<usize>,
    }
}

answers! {
    pub struct HistoryStatus {
        /// The filters of `history.topics`.
        pub topics: Vec<String>,
        pub bytes: u64,
        /// The size at which the oldest files are deleted.
        #[serde(rename = "bytes_max")]
        pub limit_bytes: u64,
        pub files: u64,
        /// The time back to which messages are kept, in milliseconds since 1970.
        pub oldest_ms: Option<u64>,
        pub messages_days: u32,
        pub summaries_days: u32,
        /// The reason why nothing is written now.
        pub problem: Option<String>,
    }

    /// The time and the nodes that an answer covers, and what it lacks.
    pub struct HistoryCoverage {
        pub since_ms: u64,
        pub until_ms: u64,
        /// The nodes that had data.
        pub nodes: Vec<String>,
        /// The nodes that did not answer. Their data is missing.
        pub unanswered: Vec<String>,
        pub gaps: Vec<HistoryGap>,
        /// The reason for an empty answer, or for one that may be incomplete.
        pub note: Option<String>,
    }

    /// A time in which the history of a node lacks messages, of any topic.
    pub struct HistoryGap {
        pub since_ms: u64,
        pub until_ms: u64,
        pub node: String,
        /// `overload`, `too_large`, `disk_full`, `write_failed`, `damaged`, `crash` or `unsummarized`.
        pub cause: String,
        /// 0 for the last three causes, whose messages cannot be counted.
        pub messages: u64,
    }

    pub struct RecordedMessages {
        pub messages: Vec<RecordedMessage>,
        /// `after` for the next page. Null: this page is the last one.
        pub next: Option<String>,
        #[serde(flatten)]
        pub coverage: HistoryCoverage,
    }

    pub struct RecordedMessage {
        /// The time of acceptance, in milliseconds since 1970.
        pub timestamp: u64,
        /// Present if no trusted clock has confirmed the time.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub time_uncertain: Option<bool>,
        pub topic: String,
        /// Empty for a message of the node itself, or over HTTP.
        pub clientid: String,
        pub username: Option<String>,
        pub qos: u8,
        pub retain: bool,
        /// The payload, if it is UTF-8.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub payload: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub payload_hex: Option<String>,
        /// The node that accepted the message.
        pub node: String,
    }

    pub struct HistoryPlot {
        /// The time of one point.
        pub step_ms: u64,
        pub series: Vec<Series>,
        /// At least so many further series are left out.
        pub more: u64,
        #[serde(flatten)]
        pub coverage: HistoryCoverage,
    }

    pub struct Series {
        #[serde(flatten)]
        pub about: PlottedField,
        /// Runs of points, with a gap between two runs. A point is `[time_ms, min, mean, max]`. A `held` series and a
        /// flag have the last value of the step in place of the mean, and so has a step whose mean is unknown.
        #[cfg_attr(feature = "openapi", schema(value_type = Vec<Vec<Vec<f64>>>))]
        pub lines: Vec<Vec<(u64, f64, f64, f64)>>,
    }

    pub struct PlottedField {
        pub topic: String,
        /// A dotted path. A payload that is a single number has the field `value`.
        pub field: String,
        /// `number`, or `flag` for true and false, on and off, which count as 1 and 0.
        pub kind: String,
        /// The points are only the changes, and each holds until the next one, as for a shadow or the flag of a client.
        pub held: bool,
        pub count: u64,
        pub min: f64,
        /// Weighted by time for a wired value, a shadow and a flag. Absent if the times of their values are not known.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub mean: Option<f64>,
        pub max: f64,
        pub last: f64,
        pub last_ms: u64,
    }

    pub struct HistoryFields {
        pub fields: Vec<PlottedField>,
        /// At least so many further fields are left out.
        pub more: u64,
        #[serde(flatten)]
        pub coverage: HistoryCoverage,
    }

    pub struct HistoryOverview {
        pub step_ms: u64,
        pub devices: Vec<DevicePlot>,
        #[serde(flatten)]
        pub coverage: HistoryCoverage,
    }

    pub struct DevicePlot {
        pub device: String,
        /// Null: the device has nothing to plot.
        pub series: Option<Series>,
    }

    pub struct LastValues {
        /// In the order of their topics.
        pub values: Vec<LastValue>,
        /// `after` for the next page. Null: this page is the last one.
        pub next: Option<String>,
        /// The nodes that had data.
        pub nodes: Vec<String>,
        /// The nodes that did not answer.
        pub unanswered: Vec<String>,
        /// The reason for an empty answer, or for one that may be incomplete.
        pub note: Option<String>,
    }

    pub struct LastValue {
        pub topic: String,
        /// Milliseconds since 1970.
        pub timestamp: u64,
        /// The payload, if it is UTF-8.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub payload: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub payload_hex: Option<String>,
        /// The size of the whole payload.
        pub bytes: u64,
        pub truncated: bool,
        pub node: String,
    }
}

impl HistoryCoverage {
    /// A sentence for each node that did not answer, and for each gap. `time` writes a time.
    pub fn shortcomings(&self, time: fn(u64) -> String) -> Vec<String> {
        let silent = |node| format!("node {node} did not answer, so its messages are missing");
        let gap = |HistoryGap { since_ms, until_ms, node, cause, messages }: &HistoryGap| {
            let count = if *messages == 0 { String::new() } else { format!("{messages} ") };
            let since = time(*since_ms);
            let until = time(*until_ms);
            let lacks = if cause == "crash" { "may lack" } else { "lacks" };
            format!("node {node} {lacks} {count}messages between {since} and {until} ({cause})")
        };
        self.unanswered.iter().map(silent).chain(self.gaps.iter().map(gap)).collect()
    }
}
