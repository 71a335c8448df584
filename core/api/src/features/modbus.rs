//! Single Modbus requests on the port of a hardware device.

routes! {
    "Modbus";
    /// Read registers or bits of any unit on the port of a Modbus device.
    ReadRegisters = GET "/api/v1/hardware/{name}/registers" for Operator {
        query: RegisterReadQuery,
        answer: RegistersRead,
        errors: [404, 409],
    }
    // Such a write passes neither the access rules of topics nor the limits of a register.
    /// Write registers or a coil of any unit on the port of a Modbus device. Limits of declared registers do not apply.
    WriteRegisters = POST "/api/v1/hardware/{name}/registers" for Admin {
        query: RegisterWriteQuery,
        answer: RegistersWritten,
        errors: [404, 409, 502],
    }
}

queries! {
    pub struct RegisterReadQuery {
        /// The member or site that has the device. Left out: this node.
        pub node: Option<String>,
        /// The unit id. Left out: that of the device.
        pub unit: Option<u8>,
        /// `holding`, `input`, `coil` or `discrete`. Left out: `holding`.
        pub table: Option<String>,
        /// The first address, counted from 0.
        pub address: u16,
        /// Up to 125 registers or 2000 bits. Left out: 1.
        pub count: Option<u16>,
        /// Milliseconds for the response, from 10 to 5000. Left out: those of the device.
        pub timeout_ms: Option<u32>,
    }

    pub struct RegisterWriteQuery {
        /// The unit id. Left out: that of the device.
        pub unit: Option<u8>,
        /// `holding` or `coil`. Left out: `holding`.
        pub table: Option<String>,
        /// The first address, counted from 0.
        pub address: u16,
        /// Up to 123 numbers from 0 to 65535, separated by commas. A coil takes 0 or 1.
        pub values: String,
        /// Writes a single value with function 15 or 16 instead of 5 or 6.
        #[serde(default)]
        pub multiple: bool,
        /// Milliseconds for the response, from 10 to 5000. Left out: those of the device.
        pub timeout_ms: Option<u32>,
    }
}

choices! {
    pub enum ModbusFailure {
        #[default]
        Timeout,
        Garbled,
        Ambiguous,
        Closed,
        Exception,
    }
}

answers! {
    pub struct RegistersRead {
        pub unit: u8,
        /// A number for each register, or 0 or 1 for each bit. Empty after a failure.
        pub values: Vec<u16>,
        /// Null when the unit has sent values.
        pub failure: Option<ModbusFailure>,
        /// The code of a Modbus exception.
        pub exception: Option<u8>,
        /// The failure in words.
        pub cause: Option<String>,
    }

    pub struct RegistersWritten {
        /// The unit that has confirmed the write.
        pub unit: u8,
    }
}
