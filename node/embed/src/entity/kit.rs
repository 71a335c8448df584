//! Entities without a node: the node's engine over rows in memory, in virtual time.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use outpost_entities::{
    Engine, Guard, Letter, Mail, Moment, Output, Program, read_key, read_troubles,
};
use outpost_keyed::{Change, MemoryRows, Rows as _, encode};
use outpost_model::node_time::whole_ms;
use outpost_model::topic::pattern_matches;
use outpost_node::features::entities::message_of;
use serde::Serialize;

use super::ask::{read_reply, request};
use super::code::read_state;
use super::{AskError, Entity, Kind};
use crate::Message;
use crate::message::to_json;

/// The virtual time at which a kit begins. Messages may be older than that.
const START_MS: u64 = 1 << 40;

/// Turns without any passing time, after which the kit takes the entities for an endless loop.
const TURNS: u32 = 1_000_000;

const IN_MEMORY: &str = "rows in memory can be read";

/// Runs entities in a test, without a node, a runtime or a clock. Each call returns when all entities are at rest.
///
/// The kit runs the code of a node, so states are stored and read again, failures are parked, and reminders fire in their order. Its
/// methods panic at a mistake of the test, such as an unknown kind. [`Step`](crate::Step) has an example with a reminder.
///
/// ```
/// # use outpost::{BoxError, Entity, Kind, Step, TestKit};
/// #[derive(Default, serde::Serialize, serde::Deserialize)]
/// struct Doses(u32);
///
/// impl Entity for Doses {
///     type Message = ();
///     type Reply = ();
///
///     fn handle(&mut self, (): (), step: &mut Step) -> Result<(), BoxError> {
///         self.0 += 1;
///         step.send("doser/total", &self.0);
///         Ok(())
///     }
/// }
///
/// const DOSES: Kind<Doses> = Kind::singleton("doses", "dose");
///
/// let mut kit = TestKit::new().add(DOSES);
/// kit.tell(DOSES, "", &());
/// kit.take_over();
/// assert_eq!(kit.state(DOSES, "").unwrap().0, 1);
/// assert_eq!(kit.published("doser/#").len(), 2, "the state is exact, and the output repeats");
/// ```
#[derive(Default)]
pub struct TestKit {
    kinds: BTreeMap<&'static str, Running>,
    passed_ms: u64,
    /// Runs before the present one.
    restarts: u64,
    requests: u64,
    published: Vec<Message>,
}

struct Running {
    program: Program,
    rows: MemoryRows,
    engine: Engine,
    mailbox: VecDeque<Waiting>,
    /// The rows as they were before the last commit, and the message of that commit.
    undo: (Vec<Change>, Option<Waiting>),
}

struct Waiting {
    body: Vec<u8>,
    accepted_ms: u64,
    is_repeat: bool,
}

impl TestKit {
    /// A kit without kinds.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a kind, and starts a singleton. A kind of the same name is replaced and leaves its state, as in a new version of the program.
    #[must_use]
    #[expect(clippy::should_implement_trait, reason = "nothing is summed")]
    pub fn add<E: Entity>(mut self, kind: Kind<E>) -> Self {
        let program = kind.program().unwrap_or_else(|why| panic!("{why}"));
        let rows = self.kinds.remove(kind.name()).map_or_default(|before| before.rows);
        let engine = Engine::open(&rows).expect(IN_MEMORY);
        let new = Running { program, rows, engine, mailbox: VecDeque::new(), undo: <_>::default() };
        self.kinds.insert(kind.name(), new);
        self.settle();
        self
    }

    /// Publishes a message, as a device does. Each kind whose topic matches gets it.
    pub fn publish(&mut self, topic: &str, payload: impl Into<Bytes>) {
        self.publish_aged(topic, payload, Duration::ZERO);
    }

    /// Like [`Self::publish`], for a message that has waited so long, for example in a cut.
    pub fn publish_aged(&mut self, topic: &str, payload: impl Into<Bytes>, age: Duration) {
        let letter =
            Letter { topic: topic.into(), payload: payload.into().into(), ..Letter::default() };
        self.route(&letter, whole_ms(age));
        self.settle();
    }

    /// Like [`Client::tell`](crate::Client::tell).
    pub fn tell<E: Entity<Message: Serialize>>(
        &mut self,
        to: Kind<E>,
        key: &str,
        message: &E::Message,
    ) {
        self.running(to);
        let topic = to.topic_of(key).unwrap_or_else(|why| panic!("{why}"));
        self.publish(&topic, to_json(message).unwrap_or_else(|why| panic!("{why}")));
    }

    /// Like [`Client::ask`](crate::Client::ask).
    pub fn ask<E: Entity<Message: Serialize>>(
        &mut self,
        to: Kind<E>,
        key: &str,
        message: &E::Message,
    ) -> Result<E::Reply, AskError> {
        self.running(to);
        self.requests += 1;
        let response_topic = format!("reply/kit/{}", self.requests);
        let letter = letter_of(&Message::of_local(request(to, key, message)?));
        self.route(&Letter { response_topic: Some(response_topic.clone()), ..letter }, 0);
        self.settle();
        read_reply::<E>(self.published(&response_topic).first().ok_or(AskError::OutcomeUnknown)?)
    }

    /// The stored state of a key. `None`: no step of that key has succeeded, or the key is deleted.
    pub fn state<E: Entity>(&self, kind: Kind<E>, key: &str) -> Option<E> {
        let view = read_key(&self.running(kind).rows, key, self.now_ms()).expect(IN_MEMORY)?;
        Some(read_state(&view.state?).unwrap_or_else(|why| panic!("{why:?}")))
    }

    /// The cause of each key with a parked message or a failing reminder, and then of each message that is set aside.
    pub fn failures<E: Entity>(&self, kind: Kind<E>) -> Vec<String> {
        let all =
            read_troubles(&self.running(kind).rows, usize::MAX, self.now_ms()).expect(IN_MEMORY);
        let of_keys = all.keys.into_iter().filter_map(|key| key.cause);
        of_keys.chain(all.aside.into_iter().map(|aside| aside.cause)).collect()
    }

    /// Takes the messages that the entities have published on this filter, in their order.
    pub fn published(&mut self, filter: &str) -> Vec<Message> {
        self.published.extract_if(.., |message| pattern_matches(filter, message.topic())).collect()
    }

    /// Lets time pass. Each reminder and each retry comes at its time.
    pub fn advance(&mut self, time: Duration) {
        let end_ms = self.now_ms().saturating_add(whole_ms(time));
        while self.now_ms() < end_ms {
            let due = self.kinds.values().filter_map(|kind| kind.engine.due_ms());
            self.passed_ms = due.fold(end_ms, u64::min) - START_MS;
            self.settle();
        }
    }

    /// Kills the process and starts it again. Only what is stored remains.
    pub fn crash(&mut self) {
        self.stop_for(Duration::ZERO);
    }

    /// Like [`Self::crash`], with a time in which no node runs. The reminders of that time fire late, each once.
    pub fn stop_for(&mut self, time: Duration) {
        self.passed_ms += whole_ms(time);
        self.restarts += 1;
        for kind in self.kinds.values_mut() {
            kind.engine = Engine::open(&kind.rows).expect(IN_MEMORY);
        }
        self.settle();
    }

    /// The runner dies before the other keepers have the last commit of each kind. Another member takes over, and handles that message or
    /// reminder again. So its outputs come twice, and another entity gets its `tell` twice.
    pub fn take_over(&mut self) {
        for kind in self.kinds.values_mut() {
            let (rows, message) = std::mem::take(&mut kind.undo);
            kind.rows.apply(rows);
            kind.mailbox.extend(message.map(|message| Waiting { is_repeat: true, ..message }));
        }
        self.crash();
    }

    fn now_ms(&self) -> u64 {
        START_MS + self.passed_ms
    }

    fn running<E: Entity>(&self, kind: Kind<E>) -> &Running {
        let name = kind.name();
        self.kinds
            .get(name)
            .unwrap_or_else(|| panic!("the kit has no kind {name:?}; `add` it first"))
    }

    fn route(&mut self, letter: &Letter, age_ms: u64) {
        let accepted_ms = self.now_ms().saturating_sub(age_ms);
        for kind in
            self.kinds.values_mut().filter(|it| it.program.pattern.key_of(&letter.topic).is_some())
        {
            kind.mailbox.push_back(Waiting { body: encode(letter), accepted_ms, is_repeat: false });
        }
    }

    fn settle(&mut self) {
        let moment = Moment { now_ms: self.now_ms(), epoch: self.restarts + 1 };
        for _ in 0..TURNS {
            let is_busy = |kind: &&mut Running| {
                !kind.mailbox.is_empty()
                    || kind.engine.due_ms().is_some_and(|it| it <= moment.now_ms)
            };
            let Some(kind) = self.kinds.values_mut().find(is_busy) else { return };
            for output in kind.turn(moment) {
                let age_ms = output.age_ms;
                let message = Message::of_local(message_of(output));
                self.route(&letter_of(&message), age_ms);
                self.published.push(message);
            }
        }
        panic!("the entities still send each other messages after {TURNS} steps");
    }
}

impl Running {
    /// One message, or else the work that is due.
    fn turn(&mut self, moment: Moment) -> Vec<Output> {
        let mut guard = Guard::default();
        let turn = self.engine.begin_turn((&self.program, &mut guard), &self.rows, moment);
        let mut turn = turn.expect(IN_MEMORY);
        let message = self.mailbox.pop_front();
        match &message {
            Some(Waiting { body, accepted_ms, is_repeat }) => {
                let mail =
                    Mail { body, source: 0, accepted_ms: *accepted_ms, is_repeat: *is_repeat };
                assert!(turn.handle(mail).expect(IN_MEMORY), "an empty turn takes a message");
            }
            None => turn.fire_due().expect(IN_MEMORY),
        }
        let work = turn.finish();
        if message.is_some() || !work.changes.is_empty() {
            let before = |Change { key, .. }: &Change| Change {
                key: key.clone(),
                value: self.rows.get(key).expect(IN_MEMORY).map(Vec::from),
            };
            self.undo = (work.changes.iter().map(before).collect(), message);
        }
        self.rows.apply(work.changes);
        work.outputs
    }
}

fn letter_of(message: &Message) -> Letter {
    Letter {
        topic: message.topic().to_owned(),
        payload: message.payload().to_vec(),
        user: message.user_properties().map(|(name, value)| (name.into(), value.into())).collect(),
        ..Letter::default()
    }
}
