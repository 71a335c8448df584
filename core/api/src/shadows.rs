//! Device shadows. The routes of one shadow are those of the AWS IoT data plane.

use std::collections::BTreeMap;

use serde_json::Value;

routes! {
    "Shadows";
    /// Returns a shadow.
    GetShadow = GET "/things/{thing}/shadow" for Viewer, devices, loopback {
        query: GetShadowQuery,
        answer: Shadow,
        errors: [404],
        tolerant: true,
    }
    /// Merges values into a shadow.
    /// The answer repeats the changes once they are on disk. A `version` that is not the present one gets 409.
    UpdateShadow = POST "/things/{thing}/shadow" for Operator, devices, loopback {
        query: ShadowQuery,
        body: ShadowUpdate,
        answer: Shadow,
        errors: [409, 415, 500],
    }
    /// Deletes a shadow.
    /// A body is read like the payload of a delete over MQTT.
    DeleteShadow = DELETE "/things/{thing}/shadow" for Operator, devices, loopback {
        query: ShadowQuery,
        body: ShadowDelete,
        body_optional: true,
        answer: ShadowDeleted,
        errors: [404, 409, 415, 500],
    }
    /// Lists the named shadows of a thing.
    ListNamedShadows = GET "/api/things/shadow/ListNamedShadowsForThing/{thing}" for Viewer, loopback {
        query: NamedShadowsQuery,
        answer: NamedShadows,
        tolerant: true,
    }
    /// Sends the delta of a shadow to its device again.
    ResendDelta = POST "/api/v1/shadow/resend" for Operator {
        query: ResendDeltaQuery,
        answer: DeltaResent,
        errors: [404],
    }
    /// Lists the shadows of all things.
    ListShadows = GET "/api/v1/shadows" for Viewer, loopback {
        query: ShadowsQuery,
        answer: ShadowList,
    }
    /// Makes this node the home of a shadow.
    MoveShadow = POST "/api/v1/shadows/home" for Operator, loopback {
        query: MoveShadowQuery,
        answer: ShadowHome,
        errors: [404],
    }
    /// Shows the history of a shadow on this node, the newest entry first.
    GetShadowHistory = GET "/api/v1/shadow/history" for Viewer, loopback {
        query: HistoryQuery,
        answer: ShadowHistory,
    }
    /// Shows the origin of the values of a shadow.
    ExplainShadow = GET "/api/v1/shadow/why" for Viewer, loopback {
        query: ExplainShadowQuery,
        answer: ShadowExplanation,
    }
}

queries! {
    pub struct ShadowQuery {
        /// A named shadow. Left out: the classic one.
        pub name: Option<String>,
    }

    #[serde(deny_unknown_fields)]
    pub struct GetShadowQuery {
        /// A named shadow. Left out: the classic one.
        pub name: Option<String>,
        /// `nordic`, for the shadow `lwm2m`.
        pub form: Option<String>,
    }

    #[serde(deny_unknown_fields, rename_all = "camelCase")]
    pub struct NamedShadowsQuery {
        /// Left out: 25.
        #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 100))]
        pub page_size: Option<usize>,
        pub next_token: Option<String>,
    }

    pub struct ShadowsQuery {
        /// Only things with this prefix.
        #[serde(default)]
        pub prefix: String,
        /// From the `next` of the previous page.
        pub after_thing: Option<String>,
        /// From the `next` of the previous page.
        pub after_name: Option<String>,
        /// Left out: 100.
        #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 1000))]
        pub limit: Option<usize>,
    }

    pub struct MoveShadowQuery {
        pub thing: String,
        pub name: Option<String>,
        /// Do not ask the old home, which is permanently gone.
        #[serde(default)]
        pub gone: bool,
    }

    pub struct HistoryQuery {
        pub thing: String,
        pub name: Option<String>,
        /// The number of entries.
        #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 1000))]
        pub limit: Option<usize>,
    }

    pub struct ResendDeltaQuery {
        pub thing: String,
        pub name: Option<String>,
    }

    pub struct ExplainShadowQuery {
        pub thing: String,
        pub name: Option<String>,
        /// `desired` or `reported` and the keys below it, separated by dots. Left out: all values.
        #[serde(default)]
        pub path: String,
        /// The number of values. Left out: 100.
        #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 1000))]
        pub limit: Option<usize>,
    }
}

// The shadow service parses these bodies itself, because MQTT has the same ones.
foreign! {
    #[serde(rename_all = "camelCase")]
    pub struct ShadowUpdate {
        /// Null clears both sections.
        #[cfg_attr(feature = "openapi", schema(required))]
        pub state: Option<ShadowSections>,
        /// Only if the shadow has this version.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub version: Option<u64>,
        /// Repeated in the answer.
        #[cfg_attr(feature = "openapi", schema(max_length = 64))]
        #[serde(skip_serializing_if = "Option::is_none")]
        pub client_token: Option<String>,
    }

    /// Objects are merged, and null deletes a key.
    #[serde(deny_unknown_fields)]
    pub struct ShadowSections {
        #[serde(skip_serializing_if = "Option::is_none")]
        pub desired: Option<BTreeMap<String, Value>>,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub reported: Option<BTreeMap<String, Value>>,
        /// Ignored, so that a program may send back a shadow that it has read.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub delta: Option<Value>,
    }

    #[serde(rename_all = "camelCase")]
    pub struct ShadowDelete {
        /// Only if the shadow has this version.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub version: Option<u64>,
        /// Repeated in the answer.
        #[cfg_attr(feature = "openapi", schema(max_length = 64))]
        #[serde(skip_serializing_if = "Option::is_none")]
        pub client_token: Option<String>,
    }
}

answers! {
    pub struct DeltaResent {
        /// False: there is no delta, because the device reports all that is desired.
        pub sent: bool,
    }

    #[serde(rename_all = "camelCase")]
    pub struct Shadow {
        /// The sections `desired`, `reported` and `delta`.
        pub state: Value,
        /// A timestamp for each value.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub metadata: Option<Value>,
        pub version: u64,
        /// Seconds since 1970.
        pub timestamp: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub client_token: Option<String>,
    }

    #[serde(rename_all = "camelCase")]
    pub struct ShadowDeleted {
        pub version: u64,
        /// Seconds since 1970.
        pub timestamp: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub client_token: Option<String>,
    }

    #[serde(rename_all = "camelCase")]
    pub struct NamedShadows {
        pub results: Vec<String>,
        /// Seconds since 1970.
        pub timestamp: u64,
        #[serde(skip_serializing_if = "Option::is_none")]
        pub next_token: Option<String>,
    }

    pub struct ShadowList {
        pub shadows: Vec<ListedShadow>,
        /// The `after_thing` and `after_name` of the next page.
        pub next: Option<ShadowName>,
    }

    pub struct ListedShadow {
        pub thing: String,
        /// Null for the classic shadow.
        pub name: Option<String>,
        pub version: u64,
    }

    pub struct ShadowName {
        pub thing: String,
        pub name: Option<String>,
    }

    pub struct ShadowHome {
        /// The id of the present home. An agreement of the old home may still be on its way.
        pub home: String,
        /// Whether versions count one by one.
        pub sure: bool,
    }

    pub struct ShadowHistory {
        pub history: Vec<HistoryEntry>,
    }

    pub struct HistoryEntry {
        pub thing: String,
        pub name: Option<String>,
        pub at_ms: u64,
        /// The resulting version.
        pub version: u64,
        /// `written`, `written_apart` (the home was unreachable), `deleted`, `merged`, or `kept` (a change from a peer
        /// was older and had no effect).
        pub what: String,
        /// The requesting client, if known.
        pub client: Option<String>,
        /// The peer that forwarded the write or sent the merged change.
        pub from: Option<String>,
        pub changes: Vec<ShadowChange>,
        /// The number of changes that are not listed.
        pub left_out: usize,
    }

    pub struct ShadowChange {
        /// `desired` or `reported` and the keys below it.
        pub path: Vec<String>,
        /// The new value as JSON text. Null: it was removed.
        pub value: Option<String>,
        pub written_ms: u64,
        /// The node that accepted the write.
        pub node: String,
        /// The replaced value as JSON text. For `kept`, the value that lost.
        pub replaced: Option<String>,
        /// Both values were written concurrently.
        pub conflict: bool,
    }

    pub struct ShadowExplanation {
        pub why: Vec<ValueOrigin>,
    }

    pub struct ValueOrigin {
        /// `desired` or `reported` and the keys below it.
        pub path: Vec<String>,
        /// JSON text. Null: the value was deleted.
        pub value: Option<String>,
        pub written_ms: u64,
        /// The node that accepted the write.
        pub node: String,
        /// The values that have lost against this one, because neither write had seen the other. They are the same at every
        /// node, and stay until the key is written again.
        pub rivals: Vec<RivalValue>,
        /// The newest first.
        pub history: Vec<HistoryEntry>,
    }

    pub struct RivalValue {
        /// Differs from the path of the value that holds when one of the two writes made an object there.
        pub path: Vec<String>,
        /// JSON text.
        pub value: String,
        pub written_ms: u64,
        /// The node that accepted the write.
        pub node: String,
    }
}
