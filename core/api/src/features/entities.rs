//! The kinds of entities of embedding programs. A member passes a request on to the member that runs the kind.

use super::devices::Removal;

routes! {
    "Entities";
    /// List the kinds of entities, and where each one runs.
    ListKinds = GET "/api/v1/entities" for Viewer {
        answer: KindList,
    }
    /// Delete the state and the waiting messages of a kind that no program has any more, at each linked member.
    RemoveKind = DELETE "/api/v1/entities/{kind}" for Admin {
        answer: Removal,
        errors: [404, 409],
    }
    /// Read the state and the reminders of one key.
    GetEntity = GET "/api/v1/entities/{kind}/key" for Operator {
        query: EntityKey,
        answer: Entity,
        errors: [404, 409],
    }
    /// Delete the state and the reminders of one key. Its parked messages start it anew.
    RemoveEntity = DELETE "/api/v1/entities/{kind}/key" for Admin {
        query: EntityKey,
        answer: EntityCount,
        errors: [404, 409],
    }
    /// List the keys of this node's copy that another state has replaced, although that state lacks some of its messages.
    ListDropped = GET "/api/v1/entities/{kind}/dropped" for Operator {
        query: DroppedPage,
        answer: DroppedList,
        errors: [404],
    }
    /// List the first keys with a failure, and the oldest messages that are set aside.
    ListParked = GET "/api/v1/entities/{kind}/parked" for Operator {
        answer: ParkedList,
        errors: [404, 409],
    }
    /// Delete the messages that are set aside.
    DiscardAside = DELETE "/api/v1/entities/{kind}/parked" for Operator {
        query: EntitySelection,
        answer: EntityCount,
        errors: [404, 409],
    }
    /// Try parked messages, failing reminders and the messages that are set aside again.
    RetryParked = POST "/api/v1/entities/{kind}/parked/retry" for Operator {
        query: EntitySelection,
        answer: EntityCount,
        errors: [404, 409],
    }
}

queries! {
    pub struct EntityKey {
        /// Left out for a singleton.
        pub key: Option<String>,
    }

    pub struct DroppedPage {
        /// The `next` of the page before.
        pub after: Option<String>,
        /// 1 to 32. Left out: 32.
        pub limit: Option<usize>,
    }

    pub struct EntitySelection {
        /// Left out: all keys.
        pub key: Option<String>,
    }
}

answers! {
    pub struct KindList {
        pub kinds: Vec<KindStatus>,
    }

    /// A kind as this node sees it.
    pub struct KindStatus {
        pub name: String,
        /// Like `dev/{key}/data`. Empty for a kind that no program has any more.
        pub topic: String,
        /// `running`, `waiting` for a runner, `paused` or `removed`.
        pub state: String,
        /// The reason why the kind does not run.
        pub cause: Option<String>,
        pub runner: Option<String>,
        /// Messages of this node that are not handled yet, or whose effect a keeper still lacks.
        pub queued: u64,
        /// Null while no reachable node has the state.
        pub figures: Option<KindFigures>,
    }

    pub struct KindFigures {
        /// Rises with each start and each takeover.
        pub epoch: u64,
        /// The nodes with a copy of the state.
        pub keepers: Vec<String>,
        pub keys: u64,
        /// Keys with a parked message or a failing reminder.
        pub failing_keys: u64,
        pub parked: u64,
        pub set_aside: u64,
    }

    pub struct Entity {
        pub key: String,
        /// The node whose copy this is.
        pub node: String,
        /// Null before the first step has succeeded, and in a list.
        pub state: serde_json::Value,
        pub reminders: Vec<EntityReminder>,
        /// Messages that wait behind a failure.
        pub parked: u64,
        /// The reason why a message is parked, or a reminder fails.
        pub cause: Option<String>,
        pub failures: u32,
    }

    pub struct DroppedList {
        /// In the order of their keys.
        pub entities: Vec<Entity>,
        /// The `after` of the next page, which may be empty.
        pub next: Option<String>,
    }

    pub struct EntityReminder {
        pub name: String,
        /// Null: the reminder has ended the process, and waits for a retry.
        pub due_in_ms: Option<u64>,
        pub period_ms: Option<u64>,
    }

    /// Each list has its first 100 entries.
    pub struct ParkedList {
        pub failing_keys: u64,
        pub keys: Vec<Entity>,
        pub set_aside: u64,
        pub messages: Vec<AsideEntityMessage>,
    }

    pub struct AsideEntityMessage {
        pub topic: String,
        /// The first 1,000 bytes, as text.
        pub payload: String,
        pub age_ms: u64,
        pub cause: String,
    }

    pub struct EntityCount {
        /// The messages, reminders or keys that the request has met.
        pub count: u64,
    }
}
