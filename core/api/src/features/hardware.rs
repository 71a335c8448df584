//! Pins, sensors and field devices.

use serde_json::Value;

routes! {
    "Hardware";
    /// List the hardware devices of this node with their values.
    ListHardware = GET "/api/v1/hardware" for Viewer {
        answer: HardwareList,
    }
    /// List the hardware devices of any node.
    ListNodeHardware = GET "/api/v1/cluster/hardware" for Viewer {
        query: NodeHardwareQuery,
        answer: HardwareList,
        errors: [404],
    }
    /// End the pause or quarantine of a hardware device of any node.
    RetryNodeHardware = POST "/api/v1/cluster/hardware/retry" for Operator {
        query: RetryNodeHardwareQuery,
        answer: HardwareRetried,
        errors: [404],
    }
    /// Give an output that is in hand back to the rule that holds it.
    AutoOutput = POST "/api/v1/cluster/hardware/auto" for Operator {
        query: AutoOutputQuery,
        answer: OutputGivenBack,
        errors: [404],
    }
    /// End the pause or quarantine of a hardware device.
    RetryHardware = POST "/api/v1/hardware/{name}/retry" for Operator {
        answer: HardwareRetried,
        errors: [404],
    }
}

queries! {
    pub struct NodeHardwareQuery {
        pub node: String,
    }

    pub struct RetryNodeHardwareQuery {
        pub node: String,
        /// The name of the device on that node.
        pub name: String,
    }

    pub struct AutoOutputQuery {
        /// Left out: this node.
        pub node: Option<String>,
        /// Such as `pump/run`.
        pub output: String,
    }
}

answers! {
    pub struct HardwareList {
        pub devices: Vec<HardwareDevice>,
    }

    pub struct HardwareDevice {
        pub name: String,
        pub driver: String,
        pub port: String,
        /// The I2C address or the Modbus unit id, as configured.
        pub address: Option<u8>,
        /// Such as `running`, `paused` or `quarantined`.
        pub state: String,
        /// The reason why the device is not running.
        pub cause: Option<String>,
        pub restarts: u64,
        pub resources: Vec<HardwareResource>,
    }

    pub struct HardwareResource {
        pub name: String,
        /// The type of the value.
        #[serde(rename = "type")]
        pub value_type: String,
        /// The last published value, or null.
        pub value: Value,
        /// Empty for none.
        pub unit: String,
        pub writable: bool,
        pub topic: String,
        /// The reason why the resource has no value, such as a register that the unit rejects.
        pub error: Option<String>,
        /// The time of the last reading, in milliseconds since 1970.
        pub read_ms: Option<u64>,
        /// The rule that holds the output.
        pub holder: Option<String>,
        /// The value of that rule, or the safe one.
        pub wanted: Option<Value>,
        /// The reason why the node leaves a held output alone.
        pub hand: Option<String>,
        /// The trouble with the hold, or with the last command.
        pub problem: Option<String>,
    }

    pub struct OutputGivenBack {
        /// False: its rule has had it already.
        pub was_in_hand: bool,
    }

    pub struct HardwareRetried {
        /// False: the device had no pause that can end, and no failed command.
        pub retried: bool,
    }
}
