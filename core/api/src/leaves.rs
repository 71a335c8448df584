//! Leaves: sites that link to one hub and hold only their share.

use std::collections::BTreeMap;

routes! {
    "Leaves";
    /// Show the share of a leaf.
    /// A leaf answers only for itself.
    ShowLeaf = GET "/api/v1/leaves/{name}" for Viewer {
        answer: LeafInfo,
        errors: [404],
    }
    /// Add a leaf, and make the join command that sets up its gateway.
    /// A member with this name stays a member until it runs the join command.
    AddLeaf = POST "/api/v1/leaves/{name}" for Admin {
        body: LeafChange,
        body_optional: true,
        answer: LeafChanged,
        errors: [409],
    }
    /// Change the share, the labels, the metering or the hub of a leaf.
    /// Another hub takes effect at once, unless the answer has a join command.
    SetLeaf = PUT "/api/v1/leaves/{name}" for Admin {
        body: LeafChange,
        answer: LeafChanged,
        errors: [404, 409],
    }
    /// Remove a leaf, and revoke its certificates.
    RemoveLeaf = DELETE "/api/v1/leaves/{name}" for Admin {
        query: RemoveLeafQuery,
        answer: LeafRemoved,
        errors: [404, 409],
    }
    /// Make a new join command for a leaf.
    /// The gateway that runs the join command replaces the present gateway, whose certificates are revoked at that moment.
    NewLeafLine = POST "/api/v1/leaves/{name}/line" for Admin {
        body: NewLine,
        body_optional: true,
        answer: LeafChanged,
        errors: [404, 409],
    }
    /// Assign a device to a site.
    /// The key, the shadows and the updates of the device then go to that site, and no longer to its former one.
    AssignDevice = PUT "/api/v1/leaves/{name}/devices/{device}" for Admin {
        answer: DeviceAssigned,
        errors: [404, 409],
    }
    /// Assign many devices to a site.
    /// The site keeps its other devices. A refusal changes nothing.
    AssignDevices = POST "/api/v1/leaves/{name}/devices" for Admin {
        body: DevicesToAssign,
        answer: DevicesAssigned,
        errors: [404, 409],
    }
    /// List the enrolments.
    ListEnrolments = GET "/api/v1/enrolments" for Viewer {
        answer: Enrolments,
    }
    /// Make a join command with which many gateways add themselves as leaves.
    /// Their names begin with `name` and a hyphen. A name that has an enrolment is refused, unless the body has `replace`.
    AddEnrolment = POST "/api/v1/enrolments/{name}" for Admin {
        body: NewEnrolment,
        answer: EnrolmentAdded,
        errors: [409],
    }
    /// Revoke the join command of an enrolment.
    /// The leaves that have used the join command stay.
    RevokeEnrolment = DELETE "/api/v1/enrolments/{name}" for Admin {
        answer: EnrolmentInfo,
        errors: [404],
    }
}

queries! {
    pub struct RemoveLeafQuery {
        /// Cut off a gateway that is linked, and drop the messages that wait for the leaf.
        #[serde(default)]
        pub force: bool,
    }
}

requests! {
    /// A field that is left out keeps its value, or gets its default for a new leaf.
    pub struct LeafChange {
        /// The member that the leaf links to. Default: the asked node.
        pub hub: Option<String>,
        /// Filters of the topics that go to the hub. Default: `NAME/#`.
        pub up: Option<Vec<String>>,
        /// Filters of the topics that the leaf may subscribe to. Default: `cmd/NAME/#` and `all/#`.
        pub down: Option<Vec<String>>,
        /// Names of things, with an optional final `*`. `!` before a name excepts that name. Default: `NAME-*` and `NAME:*`.
        pub things: Option<Vec<String>>,
        /// Labels to set. Null removes a label.
        #[serde(default)]
        pub labels: BTreeMap<String, Option<String>>,
        /// Only for a new leaf: its gateway puts `NAME/` before the topics of devices, and the default of `down` has `NAME/#` too.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub alike: bool,
        /// Seconds for which readings wait at the leaf and travel together, at most 1,800. Default: 0, so that each goes at once.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub gather_s: Option<u32>,
        /// Filters of the topics that never wait, as the cloud has them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub urgent: Option<Vec<String>>,
        /// Bytes of the leaf's link in a month. A higher forecast is a problem. Default: 0, for no budget.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub budget_bytes: Option<u64>,
        /// Take effect at once, although members are away or messages wait. Those messages may be lost.
        #[serde(default)]
        pub force: bool,
        /// The hub's `host:port` in the join command. Default: its advertised address.
        pub at: Option<String>,
        /// Hours for which the join command is valid, at most 168. Default: 24.
        pub valid_h: Option<u32>,
        /// The same time in seconds, in place of `valid_h`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub valid_s: Option<u32>,
    }

    pub struct DevicesToAssign {
        /// Their names, as the cloud lists them.
        pub devices: Vec<String>,
    }

    pub struct NewEnrolment {
        /// Gateways that may use the join command.
        pub count: u32,
        /// Hours for which the join command is valid, at most 8,784. Default: 720.
        pub valid_h: Option<u32>,
        /// The same time in seconds, in place of `valid_h`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub valid_s: Option<u32>,
        /// The `host:port` in the join command. Default: the advertised address of the asked node.
        pub at: Option<String>,
        /// The labels of each new leaf.
        #[serde(default)]
        pub labels: BTreeMap<String, String>,
        /// Each gateway puts the name of its leaf before the topics of devices.
        #[serde(default)]
        pub alike: bool,
        /// Replace an enrolment of this name, whose join command is then no longer valid.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub replace: bool,
    }

    pub struct NewLine {
        /// The hub's `host:port` in the join command. Default: its advertised address.
        pub at: Option<String>,
        /// Hours for which the join command is valid, at most 168. Default: 24.
        pub valid_h: Option<u32>,
        /// The same time in seconds, in place of `valid_h`.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        pub valid_s: Option<u32>,
    }
}

answers! {
    pub struct LeafInfo {
        pub name: String,
        pub hub: String,
        pub up: Vec<String>,
        pub down: Vec<String>,
        pub things: Vec<String>,
        /// Further entries of `things`. The status of a cluster lists the first 64, and `/api/v1/leaves/{name}` lists all.
        #[serde(default)]
        pub things_left_out: usize,
        pub labels: BTreeMap<String, String>,
        pub added_wall_ms: u64,
        /// The gateway puts `NAME/` before the topics of devices.
        #[serde(default)]
        pub alike: bool,
        /// Seconds for which readings wait at the leaf and travel together.
        #[serde(default)]
        pub gather_s: u32,
        /// Filters of the topics that never wait.
        #[serde(default)]
        pub urgent: Vec<String>,
        /// Bytes of the leaf's link in a month. 0: no budget.
        #[serde(default)]
        pub budget_bytes: u64,
        /// The node is a member until it runs its join command.
        pub is_member: bool,
        /// The hub that the node gets when it runs its join command.
        pub next_hub: Option<String>,
        /// Null unless the asked node is the hub.
        pub linked: Option<bool>,
        /// Frames outside the share that the hub has dropped since its start. Null unless the asked node is the hub.
        pub outside_share: Option<u64>,
    }

    pub struct LeafChanged {
        pub leaf: LeafInfo,
        /// The command for the gateway. It holds a secret, and works once.
        pub line: Option<String>,
        pub line_until_wall_ms: Option<u64>,
        pub warnings: Vec<String>,
    }

    pub struct DeviceAssigned {
        /// Its name from now on. The name changes when one of the two sites was added with `alike`.
        pub device: String,
        /// Null for a device that was in no share.
        pub from: Option<String>,
        pub to: String,
        pub warnings: Vec<String>,
    }

    pub struct DevicesAssigned {
        /// The number of different names in the request.
        pub assigned: usize,
        /// The number of devices that each other site has given up.
        pub from: BTreeMap<String, usize>,
        pub to: String,
        /// The new names by the former ones. A name changes when one of the two sites was added with `alike`.
        pub renamed: BTreeMap<String, String>,
        pub warnings: Vec<String>,
    }

    pub struct EnrolmentInfo {
        /// The names of its leaves begin with this and a hyphen.
        pub name: String,
        pub count: u32,
        /// Gateways that have used the join command.
        pub used: u32,
        pub until_wall_ms: u64,
        pub labels: BTreeMap<String, String>,
        pub alike: bool,
    }

    pub struct Enrolments {
        pub enrolments: Vec<EnrolmentInfo>,
    }

    pub struct EnrolmentAdded {
        pub enrolment: EnrolmentInfo,
        /// The command for each gateway. It holds a secret.
        pub line: String,
        pub warnings: Vec<String>,
    }

    pub struct LeafRemoved {
        pub removed: String,
        pub warnings: Vec<String>,
    }

    /// The leaves whose hub is this node.
    pub struct LeafTally {
        pub all: usize,
        pub linked: usize,
    }
}
