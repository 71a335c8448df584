//! The one list of everything that needs attention.

routes! {
    "Problems";
    /// Lists the problems of this node, of the other members, of the sites and of the devices, the most serious first.
    /// The node queries the other members during the request. A leaf lists only its own problems and devices.
    ListProblems = GET "/api/v1/problems" for Viewer {
        answer: ProblemList,
    }
}

choices! {
    /// `error`: a part does not work. `warning`: data is lost, waits or is at risk. `notice`: all works, and something is worth a look.
    #[derive(PartialOrd, Ord)]
    pub enum ProblemLevel {
        #[default]
        Notice,
        Warning,
        Error,
    }
}

answers! {
    pub struct ProblemList {
        /// The name of the node that answers.
        pub node: String,
        pub problems: Vec<ListedProblem>,
    }

    /// Its JSON form is also part of the wire between nodes.
    #[derive(Eq)]
    pub struct ListedProblem {
        /// The member that has found the problem. Left out when that is the node that answers.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub member: Option<String>,
        pub level: ProblemLevel,
        /// The kind of problem, such as `disk`, `queues`, `peers` or `leaves`.
        pub subject: String,
        /// The place, such as `bridge cloud` or `site site-7`. It stays the same while the problem lasts.
        pub part: String,
        pub cause: String,
        /// The start, by the clock of the node that has the problem. Null when it is unknown.
        pub since_wall_ms: Option<u64>,
        /// The entry tells of something that has happened, such as a loss, and ends by itself. Other entries end with their cause.
        pub past: bool,
        /// A command or a step that helps.
        pub remedy: String,
    }
}
