//! The registrations of LwM2M devices, and requests to these devices.

use serde_json::Value;

routes! {
    "LwM2M";
    /// List the registrations at this node in the order of their endpoint names.
    ListRegistrations = GET "/api/v1/lwm2m" for Viewer {
        query: RegistrationPageQuery,
        answer: RegistrationPage,
    }
    /// Show a registration.
    ShowRegistration = GET "/api/v1/lwm2m/{endpoint}" for Viewer {
        answer: Registration,
        errors: [404],
    }
    // A Read costs the device's battery, and can reach objects with secrets.
    /// Read an object, an instance or a resource from a device at any node.
    ReadResource = POST "/api/v1/lwm2m/{endpoint}/read" for Operator {
        body: ReadRequest,
        answer: DeviceAnswer,
        errors: [404],
    }
    /// Write a resource of a device at any node.
    WriteResource = POST "/api/v1/lwm2m/{endpoint}/write" for Operator {
        body: WriteRequest,
        answer: DeviceAnswer,
        errors: [404],
    }
    /// Execute a resource of a device at any node.
    ExecuteResource = POST "/api/v1/lwm2m/{endpoint}/execute" for Operator {
        body: ExecuteRequest,
        answer: DeviceAnswer,
        errors: [404],
    }
}

requests! {
    pub struct ReadRequest {
        /// Like `/3`, `/3/0` or `/3/0/9`.
        pub path: String,
        /// Seconds to wait for the device, 1 to 240. Then the answer is 504, and the request expires. Left out: 30.
        pub wait_s: Option<u32>,
    }

    pub struct WriteRequest {
        /// Like `/1/0/1`.
        pub path: String,
        /// A string is converted to the resource's type. Opaque bytes are base64.
        pub value: Value,
        /// For a resource without a definition, like `integer` or `boolean`.
        #[serde(rename = "type")]
        pub value_type: Option<String>,
        /// As for a Read.
        pub wait_s: Option<u32>,
    }

    pub struct ExecuteRequest {
        /// Like `/3/0/4`.
        pub path: String,
        /// Like `0='on'`.
        pub arguments: Option<String>,
        /// As for a Read.
        pub wait_s: Option<u32>,
    }
}

queries! {
    pub struct RegistrationPageQuery {
        /// `next` of the page before.
        pub after: Option<String>,
    }
}

answers! {
    /// The outcome of a request to a device. The status is 200 also when the device has refused.
    pub struct DeviceAnswer {
        /// The CoAP code, like `2.05`. A code from `4.00` on is a failure.
        pub code: String,
        /// Like `content` or `not_found`.
        pub code_name: String,
        /// The cause of a failure, if it is known.
        pub reason: Option<String>,
        /// The result of a Read.
        pub values: Vec<ResourceValue>,
    }

    pub struct ResourceValue {
        pub path: String,
        pub value: Value,
    }

    pub struct RegistrationPage {
        pub devices: Vec<Registration>,
        /// `after` for the next page. Null: this page is the last one.
        pub next: Option<String>,
    }

    pub struct Registration {
        pub endpoint: String,
        pub listener: String,
        /// The device's IP address and port.
        pub address: String,
        /// The DTLS identity.
        pub user: Option<String>,
        /// The version of LwM2M.
        pub version: String,
        pub lifetime_s: u32,
        pub queue_mode: bool,
        pub expires_in_s: u64,
        pub awake: bool,
        /// Objects and instances, like `/3/0`.
        pub objects: Vec<String>,
        /// The content formats that the device has announced, like 110 for SenML JSON.
        pub formats: Vec<u16>,
        /// The paths that the node observes.
        pub observed: Vec<String>,
        /// Desired values that are not written yet.
        pub writes_waiting: u64,
        pub commands_waiting: u64,
        pub bytes_last_day: u64,
    }
}
