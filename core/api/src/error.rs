//! The answer of a request that failed.

answers! {
    /// The body of every error. AWS IoT has the same form.
    pub struct ErrorAnswer {
        /// The HTTP status.
        pub code: u16,
        pub message: String,
        /// The path of the local token, in a 401 for a program on the node's machine.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub token_file: Option<String>,
        /// For a shadow: seconds since 1970.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub timestamp: Option<u64>,
        /// For a shadow: the token of the request.
        #[serde(rename = "clientToken", skip_serializing_if = "Option::is_none")]
        pub client_token: Option<String>,
        /// For a shadow: the place of a mistake in the JSON.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub detail: Option<String>,
    }
}
