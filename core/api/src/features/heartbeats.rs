//! Heartbeats of devices, and the status that follows from them.

use serde_json::Value;

routes! {
    "Heartbeats";
    /// Report that a device is online.
    /// A JSON object in the body updates the device's shadow. It is a whole shadow request, or the content of `reported`.
    SendHeartbeat = PUT "/api/v1/devices/{name}/heartbeat" for Operator, devices {
        body: Value,
        body_optional: true,
        status: [204],
        errors: [404, 409, 415],
    }
    /// Follow the status of all devices over a WebSocket.
    /// The first message is like `{"type":"snapshot","seq":7,"devices":[{"id":"lamp","status":"online","since_ms":0}]}`.
    /// Each further one is like `{"type":"change","seq":8,"id":"lamp","status":"offline","since_ms":0}`.
    WatchDeviceStatus = GET "/ws/status" for Viewer {
        query: WatchDeviceStatusQuery,
        status: [101],
    }
}

queries! {
    pub struct WatchDeviceStatusQuery {
        /// `seq` of the last message that the reader has. The node then sends the later changes instead of a snapshot.
        pub since: Option<u64>,
    }
}

answers! {
    /// The status of a device in a snapshot.
    pub struct DevicePresence {
        pub id: String,
        /// `online` or `offline`.
        pub status: String,
        /// The begin of this status, in milliseconds since 1970.
        pub since_ms: u64,
    }

    pub struct DevicePresenceChange {
        /// `change`.
        #[serde(rename = "type")]
        pub kind: String,
        pub seq: u64,
        #[serde(flatten)]
        pub device: DevicePresence,
    }
}
