//! Sessions of the console, API keys, people and access rules.

routes! {
    "Access";
    /// Shows the caller.
    GetSession = GET "/api/v1/session" for Viewer, devices {
        answer: Caller,
    }
    /// Signs in with a password or with the code of a link, and sets a cookie.
    SignIn = POST "/api/v1/session" for Anyone {
        body: Credentials,
        answer: Caller,
    }
    /// Signs out.
    SignOut = DELETE "/api/v1/session" for Anyone {
        answer: SignedOut,
    }
    /// Names the provider of OpenID Connect, for the sign-in page.
    GetProvider = GET "/api/v1/session/provider" for Anyone {
        answer: SignInProvider,
    }
    /// Begins a sign-in at the provider, and sets a cookie that binds the sign-in to this browser.
    BeginProviderSignIn = POST "/api/v1/session/provider" for Anyone {
        answer: ProviderPage,
        errors: [404],
    }
    /// Signs in with the code from the provider, and sets the cookie of a session.
    FinishProviderSignIn = PUT "/api/v1/session/provider" for Anyone {
        body: ProviderCode,
        answer: Caller,
        errors: [404],
    }
    /// Makes a code that signs in once, with the role of the caller's token.
    CreateLink = POST "/api/v1/session/link" for Viewer {
        answer: SignInLink,
    }
    /// Lists the API keys.
    ListKeys = GET "/api/v1/keys" for Admin {
        answer: ApiKeys,
    }
    /// Makes an API key for all nodes of the cluster.
    AddKey = POST "/api/v1/keys" for Admin {
        query: AddKeyQuery,
        answer: NewApiKey,
        errors: [409],
    }
    /// Revokes an API key.
    RemoveKey = DELETE "/api/v1/keys" for Admin {
        query: KeyQuery,
        answer: KeyRemoved,
        errors: [404],
    }
    /// Shows people, roles, access rules and token issuers, without any credentials.
    GetAccess = GET "/api/v1/access" for Admin {
        answer: AccessOverview,
    }
    /// Adds a person for all nodes of the cluster.
    AddPerson = POST "/api/v1/people" for Admin {
        body: NewPerson,
        answer: AccessChanged,
        errors: [409],
    }
    /// Replaces the API role and the roles of a stored person.
    SetPersonRights = PUT "/api/v1/people" for Admin {
        query: PersonQuery,
        body: PersonRights,
        answer: AccessChanged,
        errors: [404, 409],
    }
    /// Removes a stored person like a device, and revokes the API keys that the person has made.
    RemovePerson = DELETE "/api/v1/people" for Admin {
        query: PersonQuery,
        answer: AccessChanged,
        errors: [404, 409],
    }
    /// Changes the password of a stored person or of a user of the configuration.
    /// Sessions and connections with the old password end.
    SetPassword = POST "/api/v1/people/password" for Admin {
        query: PersonQuery,
        body: NewPassword,
        answer: AccessChanged,
        errors: [404, 409],
    }
    /// Adds an access rule for all nodes of the cluster.
    AddAccessRule = POST "/api/v1/access/rules" for Admin {
        query: AddAccessRuleQuery,
        body: NewAccessRule,
        answer: AccessChanged,
        errors: [409],
    }
    /// Removes a stored access rule.
    RemoveAccessRule = DELETE "/api/v1/access/rules" for Admin {
        query: RemoveAccessRuleQuery,
        answer: AccessChanged,
        errors: [404, 409],
    }
}

queries! {
    pub struct AddKeyQuery {
        #[cfg_attr(feature = "openapi", schema(pattern = "^[A-Za-z0-9_-]{1,64}$"))]
        pub name: String,
        pub role: ApiRole,
        /// Left out: 90 days. 0: the key does not expire.
        pub expires_in_s: Option<u32>,
    }

    pub struct PersonQuery {
        pub name: String,
    }

    pub struct AddAccessRuleQuery {
        /// Add the first rule of a node that has allowed everything so far.
        #[serde(default)]
        pub force: bool,
    }

    pub struct RemoveAccessRuleQuery {
        /// The `id` of the rule in `/api/v1/access`.
        pub id: String,
        /// Remove the last rule of a node that then allows everything.
        #[serde(default)]
        pub force: bool,
    }

    pub struct KeyQuery {
        pub name: String,
    }
}

requests! {
    /// Either `name` and `password`, or `code`.
    pub struct Credentials {
        pub name: Option<String>,
        pub password: Option<String>,
        pub code: Option<String>,
    }

    /// The parameters with which the provider has sent the browser back.
    pub struct ProviderCode {
        pub code: String,
        pub state: String,
        pub iss: Option<String>,
    }

    pub struct NewPerson {
        pub name: String,
        /// At least 8 characters.
        pub password: String,
        /// Left out: the person cannot use the API or the console.
        pub api_role: Option<ApiRole>,
        /// Roles for access rules. Left out: none.
        pub roles: Option<Vec<String>>,
    }

    pub struct PersonRights {
        /// Left out: the person cannot use the API or the console.
        pub api_role: Option<ApiRole>,
        /// Roles for access rules.
        pub roles: Vec<String>,
    }

    pub struct NewPassword {
        /// At least 8 characters.
        pub password: String,
    }

    /// The fields of `[[security.acl]]`.
    pub struct NewAccessRule {
        pub effect: RuleEffect,
        /// `everyone`, `anonymous`, `user:NAME`, `client:ID` or `role:NAME`.
        pub who: String,
        pub access: RuleAccess,
        /// A topic filter. `%c` stands for the client id, `%u` for the user name.
        pub filter: String,
        /// Left out: 0.
        pub priority: Option<u8>,
    }
}

choices! {
    pub enum ApiRole {
        #[default]
        Viewer,
        Operator,
        Admin,
    }

    pub enum RuleEffect {
        Allow,
        #[default]
        Deny,
    }

    pub enum RuleAccess {
        #[default]
        Read,
        Write,
        Readwrite,
    }
}

answers! {
    pub struct Caller {
        pub name: String,
        /// The kind of the credentials.
        pub how: String,
        /// Null for a device.
        pub role: Option<ApiRole>,
    }

    pub struct SignInProvider {
        /// `security.oidc.label`. Null: the node has no provider.
        pub label: Option<String>,
    }

    pub struct ProviderPage {
        /// The browser goes there next.
        pub url: String,
    }

    pub struct SignedOut {
        /// False when there was no session.
        pub signed_out: bool,
    }

    pub struct SignInLink {
        pub code: String,
        pub expires_in_s: u64,
        /// `listen.http.public_url`.
        pub public_url: Option<String>,
    }

    pub struct ApiKeys {
        pub keys: Vec<ApiKey>,
    }

    pub struct ApiKey {
        pub name: String,
        pub role: ApiRole,
        pub created_wall_ms: u64,
        pub created_by: String,
        /// Null: never.
        pub expires_wall_ms: Option<u64>,
        pub expired: bool,
        /// Present while the key has less than `role`, because of its maker. It gives the reason.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub limit: Option<String>,
    }

    pub struct NewApiKey {
        #[serde(flatten)]
        pub about: ApiKey,
        /// The bearer token. It is shown only here.
        pub key: String,
    }

    pub struct KeyRemoved {
        /// The name of the key.
        pub removed: String,
    }

    pub struct AccessChanged {
        /// The name of the person, or the id of the rule.
        pub changed: String,
        /// Roles that no access rule names, or that look like a typing error.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub warnings: Vec<String>,
    }

    pub struct AccessOverview {
        /// No access rule applies.
        pub open: bool,
        /// Whether clients without a login are admitted.
        pub anonymous: bool,
        pub people: Vec<Person>,
        pub roles: Vec<AccessRole>,
        pub rules: Vec<AccessRule>,
        pub issuers: Vec<TokenIssuer>,
    }

    pub struct Person {
        pub name: String,
        pub api_role: Option<ApiRole>,
        pub roles: Vec<String>,
        pub client_ids: Option<Vec<String>>,
        /// `config`, `store` or `dynsec`.
        pub source: String,
    }

    pub struct AccessRole {
        pub name: String,
        pub mount_point: Option<String>,
        pub people: Vec<String>,
        /// `config` or `dynsec`.
        pub source: String,
    }

    pub struct AccessRule {
        /// The place in the configuration, from 1. Stored rules follow. Null for a rule of dynsec.
        pub number: Option<usize>,
        /// Present for a stored rule.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub id: Option<String>,
        /// `allow` or `deny`.
        pub effect: String,
        pub who: String,
        pub access: String,
        pub filter: String,
        /// Present when it is not 0.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub priority: Option<u8>,
        /// `config`, `store` or `dynsec`, and at a leaf also `hub`.
        pub source: String,
    }

    pub struct TokenIssuer {
        pub issuer: String,
        pub audience: String,
        pub roles: Vec<String>,
    }
}
