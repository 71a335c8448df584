//! The registrations of LwM2M devices.

routes! {
    "LwM2M";
    /// List the registrations at this node in the order of their endpoint names.
    ListRegistrations = GET "/api/v1/lwm2m" {
        query: RegistrationPageQuery,
        answer: RegistrationPage,
    }
    /// Show a registration.
    ShowRegistration = GET "/api/v1/lwm2m/{endpoint}" {
        answer: Registration,
        errors: [404],
    }
}

queries! {
    pub struct RegistrationPageQuery {
        /// `next` of the page before.
        pub after: Option<String>,
    }
}

answers! {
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
        /// The paths that the node observes.
        pub observed: Vec<String>,
        /// Desired values that are not written yet.
        pub writes_waiting: u64,
        pub commands_waiting: u64,
        pub bytes_last_day: u64,
    }
}
